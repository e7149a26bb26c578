package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	quoratev1 "quorate/proto/quorate/v1"
	"quorate/rpc"
)

// sizeWidth is that of the column of sizes, which stays the same from page to page below 100 GB.
const sizeWidth = 11

// entryName is the last name of a path, with a slash if it is a directory.
func entryName(f *quoratev1.FileInfo) string { return path.Base(f.GetPath()) + directoryMark(f) }

func directoryMark(f *quoratev1.FileInfo) string {
	if f.GetDirectory() {
		return "/"
	}
	return ""
}

// lister reads directories by pages, and says of each silent origin once what that means.
type lister struct {
	o             *options
	c             originClients
	hidden, fresh bool
	// silent has each origin that did not answer. One without an age had a directory of which nothing is known.
	silent map[string]*quoratev1.SilentOrigin
}

func (l *lister) pages(ctx context.Context, dir string, each func([]*quoratev1.FileInfo) error) error {
	request := &quoratev1.ListFilesRequest{Path: dir, Hidden: l.hidden, Fresh: l.fresh}
	for {
		page, err := l.c.ListFiles(ctx, request)
		if err != nil {
			return err
		}
		for _, s := range page.GetSilent() {
			l.noteSilent(s)
		}
		if err := each(page.GetFiles()); err != nil {
			return err
		}
		// The first page has made the listing fresh for the others.
		if request.PageToken, request.Fresh = page.GetNextPageToken(), false; request.PageToken == "" {
			return nil
		}
	}
}

func (l *lister) noteSilent(s *quoratev1.SilentOrigin) {
	if before := l.silent[s.GetOrigin()]; before != nil && (before.GetAge() == nil || s.GetAge() != nil) {
		return
	}
	if l.silent == nil {
		l.silent = map[string]*quoratev1.SilentOrigin{}
	}
	l.silent[s.GetOrigin()] = s
	effect := "files may be missing"
	if s.GetAge() != nil {
		effect = "its listing of " + ageText(s.GetAge()) + " ago is used"
	}
	l.o.say("%s", singleLine(fmt.Sprintf("origin %s did not answer, so %s: %s", s.GetOrigin(), effect, s.GetError())))
}

// misses collects the failures of a walk that goes on after them.
type misses struct {
	count int
	first error
}

// add says a failure. It returns it if the walk can't go on: an interrupt, no member, or a failure here.
func (m *misses) add(ctx context.Context, o *options, file string, err error) error {
	var remote *remoteError
	if err == nil || ctx.Err() != nil || exitCode(err) == exitLocal || errors.As(err, &remote) && !answered(remote.err) {
		return err
	}
	if m.count++; m.first == nil {
		m.first = err
	}
	if !strings.Contains(err.Error(), file) {
		err = fmt.Errorf("%s: %w", shownName(file), err)
	}
	printFailure(o.std.err, err)
	return nil
}

// incompleteError ends a walk that has said its failures. Its exit code is that of the first.
type incompleteError struct{ misses }

func (e *incompleteError) Error() string { return counted(e.count, "path") + " could not be read" }
func (e *incompleteError) Unwrap() error { return e.first }

func (m *misses) err() error {
	if m.count == 0 {
		return nil
	}
	return &incompleteError{*m}
}

func newOriginLs(o *options) *cobra.Command {
	cmd := o.pathVerb("ls [PATH]", "List a directory of the tree")
	cmd.Long = `Ls prints a directory as it comes, however large it is, and marks conflicts and stale entries. An origin that does not answer is named on
standard error: only a listing without such a line proves that a file is gone.`
	cmd.Example = `  quorate origin ls -l /recipes
  quorate origin ls -R -o json /`
	cmd.Args = cobra.MaximumNArgs(1)
	l, flags := &listing{lister: lister{o: o}}, cmd.Flags()
	flags.BoolVarP(&l.long, "long", "l", false, "with size, time and origins")
	flags.BoolVarP(&l.recursive, "recursive", "R", false, "with all that is below, by whole paths")
	flags.BoolVar(&l.hidden, "hidden", false, "with Thumbs.db, ~$*, .snapshot and the like")
	addFreshFlag(cmd, &l.fresh)
	cmd.RunE = o.withPath(func(ctx context.Context, c originClients, dir string, _ []string) error {
		l.c = c
		err := l.walk(ctx, dir)
		if reasonOf(err) == rpc.ReasonNotADirectory {
			var answer *quoratev1.StatFileResponse
			if answer, err = c.StatFile(ctx, &quoratev1.StatFileRequest{Path: dir, Fresh: l.fresh}); err == nil {
				err = l.print([]*quoratev1.FileInfo{answer.GetFile()})
			}
		}
		if err != nil {
			return err
		}
		return errors.Join(l.end(), l.misses.err())
	})
	return cmd
}

// listing prints entries as they come. As JSON or YAML they are one document, of files and silent.
type listing struct {
	lister
	long, recursive bool
	columns         columns
	count           int
	misses          misses
}

// walk prints a directory and then, if it is asked for, each directory in it.
func (l *listing) walk(ctx context.Context, dir string) error {
	var below []string
	err := l.pages(ctx, dir, func(files []*quoratev1.FileInfo) error {
		for _, f := range files {
			if l.recursive && f.GetDirectory() {
				below = append(below, f.GetPath())
			}
		}
		return l.print(files)
	})
	for i := 0; err == nil && i < len(below); i++ {
		err = l.misses.add(ctx, l.o, below[i], l.walk(ctx, below[i]))
	}
	return err
}

func (l *listing) print(files []*quoratev1.FileInfo) error {
	p := newPrinter(l.o.std.out)
	var rows [][]cell
	for _, f := range files {
		name := shownName(entryName(f))
		if l.recursive {
			name = shownName(f.GetPath() + directoryMark(f))
		}
		shown := cell{text: name}
		if note := fileNote(f); note.text != "" && (l.long || f.GetStale() || f.GetConflict() != "") {
			shown = cell{name + "  (" + note.text + ")", note.colour}
		}
		switch {
		case l.o.output != outputTable:
			if err := l.item(&p.buffer, "files", f, l.count == 0); err != nil {
				return err
			}
		case l.long:
			if l.count == 0 {
				rows = append(rows, headingRow([]string{fmt.Sprintf("%*s", sizeWidth, "SIZE"), "MODIFIED", "ORIGINS", "NAME"}))
			}
			size := fmt.Sprint(f.GetSize())
			if f.GetDirectory() {
				size = "-"
			}
			rows = append(rows, text(fmt.Sprintf("%*s", sizeWidth, size), moment(f.GetModified()), strings.Join(f.GetOrigins(), ","), shown))
		default:
			rows = append(rows, text(shown))
		}
		l.count++
	}
	l.columns.write(p, rows)
	return p.flush()
}

// key begins one of the two lists of the document.
func (l *listing) key(out *bytes.Buffer, key string) {
	switch {
	case l.o.output == outputYAML:
		out.WriteString(key + ":")
	case key == "files":
		out.WriteString("{\n  \"files\": [")
	default:
		fmt.Fprintf(out, ",\n  %q: [", key)
	}
}

func (l *listing) item(out *bytes.Buffer, key string, item proto.Message, first bool) error {
	if first {
		l.key(out, key)
	}
	raw, err := protojson.MarshalOptions{EmitDefaultValues: true}.Marshal(item)
	if err != nil {
		return fmt.Errorf("print the answer: %w", err)
	}
	return l.o.writeItem(out, raw, first)
}

// endList ends a list of that many items.
func (l *listing) endList(out *bytes.Buffer, key string, items int) {
	switch {
	case items == 0:
		l.key(out, key)
		out.WriteString(map[string]string{outputJSON: "]", outputYAML: " []\n"}[l.o.output])
	case l.o.output == outputJSON:
		out.WriteString("\n  ]")
	}
}

func (l *listing) end() error {
	if l.o.output == outputTable {
		return nil
	}
	p := newPrinter(l.o.std.out)
	l.endList(&p.buffer, "files", l.count)
	for i, id := range sortedKeys(l.silent) {
		if err := l.item(&p.buffer, "silent", l.silent[id], i == 0); err != nil {
			return err
		}
	}
	l.endList(&p.buffer, "silent", len(l.silent))
	if l.o.output == outputJSON {
		p.line("\n}")
	}
	return p.flush()
}
