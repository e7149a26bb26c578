package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/schollz/progressbar/v3"
	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quorate/input"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/rpc"
)

// barNameLength is how many characters of a file's name stand before its bar.
const barNameLength = 20

func newOriginGet(o *options) *cobra.Command {
	cmd := &cobra.Command{
		Use: "get PATH [TARGET]", Short: "Download a file, or with -r a directory", Args: cobra.RangeArgs(1, 2),
		Long: `Get writes a file aside, checks its SHA-256 if that is known, and then gives it its name and its time. TARGET is a file, or a directory to
put it into; by default the current one. If a member is lost, get goes on at another. If get is interrupted, the same command goes on where it
stopped, as long as the file is the same version.

With -r, TARGET gets what is in PATH; by default it has PATH's name. Files that are there already, with the same size and time, are not fetched
again, and nothing is deleted. Get goes on after a file that can't be read, and ends with an exit code that is not 0.`,
		Example: `  quorate origin get /firmware/plc-2.4.1.bin
  quorate origin get /recipes/today.xml batch.xml --stale=refuse
  quorate origin get -r /recipes /var/lib/line-a/recipes`,
		ValidArgsFunction: func(cmd *cobra.Command, arguments []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
			if len(arguments) == 1 {
				return nil, cobra.ShellCompDirectiveDefault
			}
			return o.completePath(cmd, arguments, begun)
		},
	}
	g := &getter{lister: lister{o: o}}
	cmd.Flags().BoolVarP(&g.recursive, "recursive", "r", false, "download a directory with all that is below")
	cmd.Flags().BoolVar(&g.hidden, "hidden", false, "with -r: also Thumbs.db, ~$*, .snapshot and the like")
	addFreshFlag(cmd, &g.fresh)
	addStaleChoice(cmd, &g.stale)
	cmd.RunE = o.withPath(func(ctx context.Context, c originClients, from string, more []string) error {
		g.c = c
		target := strings.Join(more, "")
		switch {
		case len(more) > 0 && (target == "" || target == "-"):
			return fmt.Errorf("TARGET: %q is no file; origin cat prints to standard output", target)
		case !g.recursive:
			return g.one(ctx, from, target)
		}
		answer, err := c.StatFile(ctx, &quoratev1.StatFileRequest{Path: from, Fresh: g.fresh})
		if err != nil {
			return err
		}
		if !answer.GetFile().GetDirectory() {
			return g.one(ctx, from, target)
		}
		return g.all(ctx, from, target)
	})
	return cmd
}

// getter downloads files.
type getter struct {
	lister
	recursive bool
	stale     staleChoice

	fetched, unchanged int
	bytes              int64
	misses             misses
}

// gotFile is what is told of one download. Numbers of 64 bits are strings, as in a member's answers.
type gotFile struct {
	Path         string `json:"path"`
	Target       string `json:"target"`
	Size         int64  `json:"size,string"`
	Version      string `json:"version"`
	SHA256       string `json:"sha256"`
	Verified     bool   `json:"verified"`
	Origin       string `json:"origin"`
	Stale        bool   `json:"stale"`
	ResumedBytes int64  `json:"resumedBytes,string"`
}

// localName is the last name of a path of the tree, if it names a file in a directory here.
func localName(file string) (string, error) {
	name := path.Base(file)
	if !filepath.IsLocal(name) || name == "." || filepath.Base(name) != name {
		return "", fmt.Errorf("%q has no name that a file here can have", file)
	}
	return name, nil
}

// one downloads a file to a target that may be empty, a directory or a file.
func (g *getter) one(ctx context.Context, from, target string) error {
	dir, name := filepath.Split(target)
	if info, err := os.Stat(target); err == nil && info.IsDir() {
		dir, name = target, ""
	}
	var err error
	if name == "" {
		if name, err = localName(from); err != nil {
			return fmt.Errorf("PATH: %w; name a file, or a directory with -r", err)
		}
	}
	into, err := openFolder(filepath.Clean(dir))
	if err != nil {
		return err
	}
	defer closeQuietly(into.root)
	if err = g.file(ctx, from, into, name); reasonOf(err) == rpc.ReasonIsDirectory {
		return fmt.Errorf("%w; -r downloads a directory", err)
	}
	return err
}

// all downloads what is in a directory.
func (g *getter) all(ctx context.Context, from, target string) (err error) {
	if target == "" {
		if target, err = localName(from); err != nil {
			return errors.New("TARGET: missing; name the directory that gets the tree")
		}
	}
	if err := os.MkdirAll(target, 0o777); err != nil {
		return fmt.Errorf("TARGET: %w", err)
	}
	into, err := openFolder(target)
	if err != nil {
		return err
	}
	if err := g.directory(ctx, from, into); err != nil {
		return err
	}
	if g.o.output == outputTable {
		summary := fmt.Sprintf("fetched %s, %s; %d were there already", counted(g.fetched, "file"), sizeText(g.bytes), g.unchanged)
		if err := g.o.showLine(text(summary), nil); err != nil {
			return err
		}
	}
	if err := g.misses.err(); err != nil {
		return err
	}
	for _, id := range sortedKeys(g.silent) {
		if g.silent[id].GetAge() == nil || g.stale == refuseStale {
			return &unmetError{"files may be missing, as origin " + id + " did not answer"}
		}
	}
	return nil
}

// directory fills a folder, and closes it.
func (g *getter) directory(ctx context.Context, from string, into *folder) error {
	defer closeQuietly(into.root)
	return g.pages(ctx, from, func(files []*quoratev1.FileInfo) error {
		for _, f := range files {
			if err := g.misses.add(ctx, g.o, f.GetPath(), g.entry(ctx, from, f, into)); err != nil {
				return err
			}
		}
		return nil
	})
}

func (g *getter) entry(ctx context.Context, dir string, f *quoratev1.FileInfo, into *folder) error {
	name, err := localName(f.GetPath())
	if err != nil {
		return &serverError{err}
	}
	if !f.GetDirectory() {
		return g.file(ctx, path.Join(dir, name), into, name)
	}
	below, err := into.below(name)
	if err != nil {
		return err
	}
	return g.directory(ctx, path.Join(dir, name), below)
}

// errUnchanged ends the read of a file that is there already.
var errUnchanged = errors.New("unchanged")

func (g *getter) file(ctx context.Context, from string, into *folder, name string) error {
	if err := into.plainOrAbsent(name); err != nil {
		return err
	}
	var d *download
	var resumed int64
	progress := &bar{}
	r := &fileRead{request: &quoratev1.ReadFileRequest{Path: from, Fresh: g.fresh, RefuseStale: g.stale == refuseStale}}
	r.clear = func() { progress.end() }
	r.begin = func(info *quoratev1.FileInfo) (_ io.Writer, _ int64, err error) {
		if g.recursive && into.holds(name, info) {
			return nil, 0, errUnchanged
		}
		if d, err = into.begin(name, info); err != nil {
			return nil, 0, err
		}
		resumed = d.size
		progress = g.o.newBar(input.Clip(shownName(name), barNameLength), uint64(info.GetSize()-resumed), false,
			progressbar.OptionShowBytes(true), progressbar.OptionUseIECUnits(true))
		return io.MultiWriter(d, &byteMeter{ctx: ctx, bar: progress}), resumed, nil
	}
	err := g.o.readFile(ctx, g.c.group, r)
	progress.end()
	switch {
	case errors.Is(err, errUnchanged):
		g.unchanged++
		r.warn(g.o)
		return nil
	case err != nil && d != nil:
		return g.abandon(d, err)
	case err != nil:
		return err
	}
	if err := r.checkSum(d.sum); err != nil {
		d.abandon(false)
		return fmt.Errorf("%w; they are dropped", err)
	}
	if err := d.finish(r.info); err != nil {
		return err
	}
	r.warn(g.o)
	return g.tell(r, d, resumed)
}

// abandon ends a download that failed, and says what became of its bytes.
func (g *getter) abandon(d *download, err error) error {
	keep := d.size > 0 && reasonOf(err) != rpc.ReasonVersionChanged && status.Code(err) != codes.DataLoss
	if d.abandon(keep); keep {
		g.o.say("%s are kept in %s; the same command goes on from there", sizeText(d.size), shownName(filepath.Join(d.folder.path, d.aside)))
	}
	if reasonOf(err) == rpc.ReasonVersionChanged {
		return fmt.Errorf("%w; the same command fetches the new version", err)
	}
	return err
}

func (g *getter) tell(r *fileRead, d *download, resumed int64) error {
	g.fetched++
	g.bytes += d.size - resumed
	got := gotFile{
		Path: r.info.GetPath(), Target: filepath.Join(d.folder.path, d.name), Size: d.size, Version: r.info.GetVersion(),
		SHA256: fmt.Sprintf("%x", d.sum.Sum(nil)), Verified: r.knownSum() != "", Origin: r.trailer.GetOrigin(),
		Stale: r.info.GetStale() || r.trailer.GetStale(), ResumedBytes: resumed,
	}
	line := shownName(got.Target) + ": " + sizeText(got.Size)
	if got.Origin != "" {
		// Not "from": the bytes may be the member's cached ones, of an origin that is down.
		line += ", the copy of " + got.Origin
	}
	if resumed > 0 {
		line += ", resumed after " + sizeText(resumed)
	}
	if got.Verified {
		line += ", SHA-256 checked"
	}
	return g.o.showLine(text(line), got)
}
