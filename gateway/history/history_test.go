package history

import (
	"bytes"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/space"
	"quorate/opcua/wire"
	"quorate/testkit"
)

var (
	level = space.StringKey(3, "Level")
	epoch = time.Date(1999, 1, 1, 0, 0, 0, 0, time.UTC) // Before a bubble's clock.
)

func second(n int) time.Time { return epoch.Add(time.Duration(n) * time.Second) }

func valueAt(n int, v any) *ua.DataValue {
	return &ua.DataValue{Value: ua.MustVariant(v), SourceTimestamp: second(n), ServerTimestamp: second(n).Add(time.Millisecond)}
}

func open(t testing.TB, dir string, memory, disk int64) *Store {
	s, err := Open(Config{Dir: dir, Duration: time.Hour, MemoryBytes: memory, DiskBytes: disk, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return s
}

// pages returns values, or their statuses, with "|" between pages.
func pages(t *testing.T, s *Store, node space.Key, d ua.ReadRawModifiedDetails) string {
	var words []string
	for point := []byte(nil); len(words) < 100_000; words = append(words, "|") {
		page, status := s.Read(t.Context(), node, &d, point, MaxPageValues)
		if status != ua.StatusOK {
			words = append(words, wire.StatusName(status))
		}
		for _, dv := range page.Values {
			if dv.Status != ua.StatusOK {
				words = append(words, wire.StatusName(dv.Status))
			} else {
				words = append(words, fmt.Sprintf("%.10v", fmt.Sprint(dv.Value.Value())))
			}
		}
		if point = page.Next; point == nil {
			break
		}
	}
	return strings.Join(words, " ")
}

func all(t *testing.T, s *Store, node space.Key) string {
	return pages(t, s, node, ua.ReadRawModifiedDetails{StartTime: epoch, EndTime: epoch.AddDate(10, 0, 0)})
}

func TestRangesDirectionsBoundsAndPages(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		s := open(t, t.TempDir(), 1<<20, 1<<20)
		for _, n := range []int{2, 4, 8, 6, 10} { // Each but the last in a segment of its own.
			time.Sleep(sealInterval + time.Second)
			s.Add(level, valueAt(n, int32(-1)))
			s.Add(level, valueAt(n, int32(n)))
		}
		for _, c := range []struct {
			start, end int // 0 is none
			most       uint32
			bounds     bool
			want       string
		}{
			{2, 8, 0, false, "2 4 6"},
			{8, 2, 0, false, "8 6 4"},
			{1, 11, 2, false, "2 4 | 6 8 | 10"},
			{11, 1, 2, false, "10 8 | 6 4 | 2"},
			{5, 0, 2, false, "6 8 | 10"},
			{0, 8, 3, false, "8 6 4 | 2"},
			{4, 4, 0, false, "4"},
			{5, 5, 0, false, "GoodNoData"},
			{3, 7, 0, true, "2 4 6 8"},
			{4, 8, 0, true, "4 6 8"},
			{7, 3, 1, true, "8 | 6 | 4 | 2"},
			{1, 11, 3, true, "BadBoundNotFound 2 4 | 6 8 10 | BadBoundNotFound"},
			{5, 0, 0, false, "BadHistoryOperationInvalid"},
		} {
			d := ua.ReadRawModifiedDetails{NumValuesPerNode: c.most, ReturnBounds: c.bounds}
			if c.start > 0 {
				d.StartTime = second(c.start)
			}
			if c.end > 0 {
				d.EndTime = second(c.end)
			}
			if got := pages(t, s, level, d); got != c.want {
				t.Errorf("%+v: got %s", c, got)
			}
		}
		page, _ := s.Read(t.Context(), level, &ua.ReadRawModifiedDetails{StartTime: second(4), EndTime: second(3)}, nil, 1)
		if got, want := page.Values[0], valueAt(4, 0.0); !got.SourceTimestamp.Equal(want.SourceTimestamp) || !got.ServerTimestamp.Equal(want.ServerTimestamp) {
			t.Errorf("timestamps: %+v", got)
		}
	})
}

func TestQualityIsKeptInTheOrderOfItsChanges(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		s := open(t, "", 1<<20, 0)
		s.Add(level, valueAt(1, "a"))
		s.Add(level, &ua.DataValue{Status: ua.StatusBadNoCommunication, ServerTimestamp: second(5)})
		s.Add(level, valueAt(1, "a"))
		kept := s.Keeps(level)
		s.Add(level, nil)
		if got := all(t, s, level); got != "a BadNoCommunication a BadNoData" || !kept || s.Keeps(level) {
			t.Errorf("got %s; kept: %v, then %v", got, kept, s.Keeps(level))
		}
		time.Sleep(sealInterval + time.Second)
		s.Add(level, &ua.DataValue{Value: ua.MustVariant("a"), SourceTimestamp: second(1), ServerTimestamp: time.Now()})
		if got := all(t, s, level); !strings.HasSuffix(got, "BadNoData a") {
			t.Errorf("monitored again: %s", got)
		}
	})
}

func TestLimitsOfValuesAndPages(t *testing.T) {
	s := open(t, "", 64<<20, 0)
	for n := range MaxPageValues + 1 {
		s.Add(level, valueAt(n, true))
	}
	if got := all(t, s, level); !strings.HasSuffix(got, "true | true") || strings.Count(got, "|") != 1 {
		t.Errorf("pages end with %s", got[len(got)-30:])
	}
	large := space.NumericKey(3, 1)
	for n := range 17 {
		s.Add(large, valueAt(n, strings.Repeat("x", MaxValueBytes-5)))
	}
	s.Add(large, valueAt(17, make([]float64, MaxValueBytes/8)))
	if got := all(t, s, large); got != strings.Repeat("xxxxxxxxxx ", 16)+"| xxxxxxxxxx BadEncodingLimitsExceeded" {
		t.Errorf("got %s", got)
	}
}

func filesOf(t *testing.T, dir string) (paths []string, size int64) {
	paths, _ = filepath.Glob(filepath.Join(dir, "*"+suffix))
	for _, path := range paths {
		info, err := os.Stat(path)
		if err != nil {
			t.Fatal(err)
		}
		size += info.Size()
	}
	return paths, size
}

func TestTheOldestGoBySizeAndByAge(t *testing.T) {
	for name, disk := range map[string]int64{"disk": 16 << 10, "memory": 0, "no folder": 16 << 10} {
		t.Run(name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				dir := t.TempDir()
				if name == "no folder" {
					dir = filepath.Join(os.DevNull, "history")
				}
				s := open(t, dir, 4<<10, disk)
				for n := range 5000 {
					s.Add(level, valueAt(n, int32(n)))
					synctest.Wait()
				}
				got := strings.Fields(all(t, s, level))
				least, most := 50, 300 // A record has 14 bytes.
				if name == "disk" {
					least, most = 1000, 1300
				}
				if _, size := filesOf(t, dir); len(got) < least || len(got) > most || got[0] != fmt.Sprint(5000-len(got)) || size > disk {
					t.Errorf("%d values from %s on, %d bytes in files", len(got), got[0], size)
				}
				time.Sleep(time.Hour + 3*sealInterval)
				if paths, _ := filesOf(t, dir); all(t, s, level) != "GoodNoData" || len(paths) > 0 {
					t.Errorf("after the duration there are %v", paths)
				}
			})
		})
	}
}

func TestValuesDoNotWaitForSealing(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		s := open(t, "", 1<<10, 0)
		s.mu.RLock()
		for n := range 100 {
			s.Add(level, valueAt(n, int32(n)))
		}
		s.mu.RUnlock()
		synctest.Wait()
		s.Add(level, valueAt(100, int32(100)))
		if got := all(t, s, level); s.Dropped() == 0 || !strings.HasSuffix(got, fmt.Sprint(99-s.Dropped(), " BadDataLost 100")) {
			t.Errorf("%d dropped, and kept %s", s.Dropped(), got)
		}
	})
}

func TestFilesOutliveARestartAndATornOneIsLeftOut(t *testing.T) {
	dir := t.TempDir()
	nodes := []space.Key{level, space.NumericKey(3, 7), space.NumericKey(4, 7)}
	for n := range 5 {
		s := open(t, dir, 1<<20, 1<<20)
		for i, node := range nodes {
			s.Add(node, valueAt(n, int32(10*i+n)))
		}
		s.Close()
	}
	paths, _ := filesOf(t, dir)
	for i, damage := range []func([]byte) []byte{
		func(b []byte) []byte { return b[:headerSize+entrySize+3] },
		func([]byte) []byte { return nil },
		func(b []byte) []byte { return bytes.ReplaceAll(b, []byte{6, 13, 0, 0, 0}, []byte{6, 14, 0, 0, 0}) },
	} {
		data, err := os.ReadFile(paths[i+1])
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(paths[i+1], damage(data), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	s := open(t, dir, 1<<20, 1<<20)
	read := func(node space.Key) string { return all(t, s, node) }
	if got := []string{read(nodes[0]), read(nodes[1]), read(nodes[2])}; !slices.Equal(got, []string{"0 3 4", "10 14", "20 23 24"}) {
		t.Errorf("got %q", got)
	}
}

func FuzzSegment(f *testing.F) {
	var r series
	r.add(valueAt(1, "text"))
	r.add(valueAt(2, []float64{1, 2}))
	f.Add(r.run)
	f.Add(encodeSegment([]run{{node: level, records: r.run}}))
	label, hash := labelOf(level)
	f.Fuzz(func(t *testing.T, data []byte) {
		c, _ := newScan(&ua.ReadRawModifiedDetails{StartTime: epoch, EndTime: second(9)}, nil, 3)
		c.take(findRun(bytes.NewReader(data), int64(len(data)), label, hash))
		c.take(data)
		if page := c.page(true, true); len(page.Values) > 3 {
			t.Errorf("a page of %d", len(page.Values))
		}
	})
}

func BenchmarkAdd(b *testing.B) {
	s := open(b, b.TempDir(), DefaultMemoryBytes, DefaultDiskBytes)
	nodes := make([]space.Key, 100_000)
	for i := range nodes {
		nodes[i] = space.StringKey(3, fmt.Sprint("Channel1.Device1.Tag", i))
	}
	dv := valueAt(0, 1.5)
	for i := 0; b.Loop(); i++ {
		dv.SourceTimestamp = second(i / len(nodes))
		dv.ServerTimestamp = dv.SourceTimestamp
		s.Add(nodes[i%len(nodes)], dv)
	}
}
