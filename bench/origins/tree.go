package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"quorate/bench/process"
	quoratev1 "quorate/proto/quorate/v1"
)

// lister returns the paths of the entries of a directory; those of directories end in a slash.
type lister func(ctx context.Context, dir string) ([]string, error)

// measureTree walks a tree for the first time, one request after the other: the member's by pages of
// ListFiles, rclone's by its HTML pages. Peak memory is that of the whole process since it started.
func measureTree(ctx context.Context, s *site) error {
	a, b, err := s.backends()
	if err != nil {
		return err
	}
	if err := makeTree(ctx, a, b, s.directories); err != nil {
		return err
	}
	if err := s.serveBoth(ctx, a, b); err != nil {
		return err
	}
	entries := s.directories * s.directories
	for _, server := range []struct {
		prefix  string
		process process.ID
		list    lister
	}{{"", s.member, s.listMember}, {"rclone_", s.rclone, s.listRclone}} {
		before, err := server.process.RSS()
		if err != nil {
			return err
		}
		began := time.Now()
		if n, err := walk(ctx, server.list, "/"); err != nil || n != entries {
			return errors.Join(fmt.Errorf("the %swalk met %d of %d entries", server.prefix, n, entries), err)
		}
		took := time.Since(began)
		peak, err := server.process.PeakRSS()
		if err != nil {
			return err
		}
		name := fmt.Sprintf("%stree_%d", server.prefix, entries)
		s.result(name+"_walk", took.Seconds(), "s")
		s.result(name+"_memory_before", before, "MB")
		s.result(name+"_peak_memory", peak, "MB")
	}
	return nil
}

// makeTree makes n directories of n-1 empty files: two of five in a, two in b, and one in both. The
// files of a directory are links to one, so that the disk needs no million inodes.
func makeTree(ctx context.Context, a, b string, n int) error {
	for d := range n {
		name := fmt.Sprintf("line-%04d", d)
		seed := filepath.Join(filepath.Dir(a), name)
		err := errors.Join(ctx.Err(), os.Mkdir(filepath.Join(a, name), 0o755), os.Mkdir(filepath.Join(b, name), 0o755), os.WriteFile(seed, nil, 0o644))
		for i := 1; i < n && err == nil; i++ {
			file := filepath.Join(name, fmt.Sprintf("batch-%06d.csv", i))
			if i%5 <= 2 {
				err = os.Link(seed, filepath.Join(a, file))
			}
			if i%5 >= 2 && err == nil {
				err = os.Link(seed, filepath.Join(b, file))
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func walk(ctx context.Context, list lister, dir string) (int, error) {
	paths, err := list(ctx, dir)
	n := len(paths)
	for _, path := range paths {
		if err == nil && strings.HasSuffix(path, "/") {
			var below int
			below, err = walk(ctx, list, path)
			n += below
		}
	}
	return n, err
}

func (s *site) listMember(ctx context.Context, dir string) (paths []string, err error) {
	request := &quoratev1.ListFilesRequest{Path: filepath.Clean(dir)}
	for more := true; more; more = request.PageToken != "" {
		page, err := s.files.ListFiles(ctx, request)
		if err != nil {
			return nil, err
		}
		for _, f := range page.GetFiles() {
			if paths = append(paths, f.GetPath()); f.GetDirectory() {
				paths[len(paths)-1] += "/"
			}
		}
		request.PageToken = page.GetNextPageToken()
	}
	return paths, nil
}

var entryLink = regexp.MustCompile(`href="((?:line|batch)-[^"]+)"`)

func (s *site) listRclone(ctx context.Context, dir string) (paths []string, err error) {
	answer, err := get(ctx, s.rcloneURL+dir, "")
	if err != nil {
		return nil, err
	}
	defer answer.Body.Close()
	page, err := io.ReadAll(answer.Body)
	for _, link := range entryLink.FindAllSubmatch(page, -1) {
		paths = append(paths, dir+string(link[1]))
	}
	return paths, err
}
