package validate

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"quorate/jepsen/history"
	quoratev1 "quorate/proto/quorate/v1"
)

// EnoughDownloads is how many downloads have to end with all their bytes.
const EnoughDownloads = 20

// origins is check 11.
func origins() check {
	return check{
		name: "origins", needs: []string{"origin"},
		claim: "All bytes of a download, through fail-overs and resumptions, are those of the one version that it was told.",
		judge: func(r *record, v *Verdict) {
			s := &shelf{written: map[string][]fileVersion{}, reach: map[string][]string{}, seen: map[string]int{}}
			if err := s.learn(r, v); err != nil {
				v.Undecided = append(v.Undecided, "the history can't be read: "+err.Error())
				return
			}
			for i := range r.Ops {
				if op := &r.Ops[i]; op.Resource == "origin" && op.Kind == "read" && len(op.Output) > 0 {
					if err := s.judge(op, v); err != nil {
						v.problem(op.Call, op.Return, []int{op.ID}, "%s read %s: %v", op.Client, op.Key, err)
					}
				}
			}
			if n := s.seen[completed]; n < EnoughDownloads {
				v.Undecided = append(v.Undecided, fmt.Sprintf("%d downloads were completed, fewer than %d", n, EnoughDownloads))
			}
			for _, what := range []string{overGRPC, overHTTP, resumed, failedOver, relayed, damaged, readAtTheEnd} {
				if s.seen[what] == 0 {
					v.Undecided = append(v.Undecided, "it never happened that "+what)
				}
			}
		},
	}
}

// What has to happen in a run for the check to mean something.
const (
	completed    = "a download was completed"
	overGRPC     = "bytes were read over gRPC"
	overHTTP     = "bytes were read over HTTP"
	resumed      = "a download was resumed at another member"
	failedOver   = "a read went on after an attempt had failed"
	relayed      = "a member served an origin that it does not reach"
	damaged      = "a member met a damaged chunk"
	readAtTheEnd = "a file was read at the end"
)

// fileVersion is a version that was written to all replicas. Each of its bytes has its number,
// modulo 256, as a stamp.
type fileVersion struct {
	Path                  string
	Number                int
	Size                  int64
	Modified, From, Until time.Time
	InPlace               bool
}

// filePart is one request of a download: what the member said that it sends, and the stamps that came.
type filePart struct {
	Member, Version, Origin string
	HTTP                    bool
	Offset, Size            int64
	Modified                time.Time
	Attempts                int
	Runs                    []struct {
		Stamp byte
		Bytes int64
	}
}

// shelf is what a history says of origins and their files.
type shelf struct {
	// written has the versions of each path in their order, and reach the members of each origin.
	written map[string][]fileVersion
	reach   map[string][]string
	seen    map[string]int
}

func (s *shelf) learn(r *record, v *Verdict) (err error) {
	for _, m := range r.Marks {
		if m.Kind == "note" && m.Text == "file_written" {
			var w fileVersion
			err = errors.Join(err, json.Unmarshal(m.Data, &w))
			s.written[w.Path] = append(s.written[w.Path], w)
		}
	}
	for _, op := range r.Of("origin") {
		switch op.Kind {
		case "register":
			request := &quoratev1.RegisterOriginRequest{}
			err = errors.Join(err, decode(op.Input, request))
			s.reach[op.Key] = request.GetOrigin().GetMembers()
		case "health":
			answer := &quoratev1.GetOriginHealthResponse{}
			v.answered(&op, answer)
			for _, m := range answer.GetMembers() {
				s.count(damaged, m.GetCorruptChunks() > 0)
			}
		}
	}
	return err
}

func (s *shelf) count(what string, happened bool) {
	if happened {
		s.seen[what]++
	}
}

// judge returns what is wrong with a download. The bytes of one that failed count too.
func (s *shelf) judge(op *history.Op, v *Verdict) error {
	var asked struct{ Offset, Length int64 }
	var got struct{ Parts []filePart }
	if err := errors.Join(json.Unmarshal(op.Input, &asked), json.Unmarshal(op.Output, &got)); err != nil {
		return err
	}
	parts := slices.DeleteFunc(got.Parts, func(p filePart) bool { return len(p.Runs) == 0 })
	if len(parts) == 0 {
		if op.Outcome == history.OK {
			return errors.New("it succeeded without a byte")
		}
		return nil
	}
	v.Checked++
	first, at := parts[0], asked.Offset
	stamps := s.stampsOf(op.Key, first)
	if len(stamps) == 0 {
		return fmt.Errorf("%s told of %d bytes from %v, which nobody wrote", first.Member, first.Size, first.Modified)
	}
	for _, p := range parts {
		for _, run := range p.Runs {
			if !slices.Contains(stamps, run.Stamp) {
				return fmt.Errorf("%s sent %d bytes at %d with the stamp %d; the version %q has %v", p.Member, run.Bytes, at, run.Stamp, first.Version, stamps)
			}
			at += run.Bytes
		}
		s.count(overGRPC, !p.HTTP)
		s.count(overHTTP, p.HTTP)
		s.count(resumed, p.Member != first.Member)
		s.count(failedOver, p.Attempts > 1)
		s.count(relayed, len(s.reach[p.Origin]) > 0 && !slices.Contains(s.reach[p.Origin], p.Member))
	}
	end := first.Size
	if asked.Length > 0 {
		end = min(end, asked.Offset+asked.Length)
	}
	if at > end || op.Outcome == history.OK && at < end {
		return fmt.Errorf("the bytes end at %d, and not at %d", at, end)
	}
	s.count(completed, op.Outcome == history.OK)
	if all := s.written[op.Key]; op.Client == "final" {
		s.count(readAtTheEnd, true)
		if last := all[len(all)-1]; !slices.Equal(stamps, []byte{byte(last.Number)}) {
			return fmt.Errorf("a fresh read at the end has the stamps %v, and all origins have version %d", stamps, last.Number)
		}
	}
	return nil
}

// stampsOf returns the stamps that an origin really held under the size and mtime that a member
// told: that of one version or, while one was written in place, that and the one before. HTTP tells
// whole seconds, and the clock of files lags by a tick.
func (s *shelf) stampsOf(path string, told filePart) (stamps []byte) {
	const tick = 100 * time.Millisecond
	unit := time.Nanosecond
	if told.HTTP {
		unit = time.Second
	}
	for _, w := range s.written[path] {
		switch {
		case w.Size != told.Size:
		case w.Modified.Truncate(unit).Equal(told.Modified):
			stamps = append(stamps, byte(w.Number))
		case w.InPlace && !told.Modified.Before(w.From.Add(-tick).Truncate(unit)) && !told.Modified.After(w.Until):
			stamps = append(stamps, byte(w.Number-1), byte(w.Number))
		}
	}
	return stamps
}
