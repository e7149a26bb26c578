package testbed

import (
	"sync"
	"sync/atomic"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// held is which calls a brake holds. Each includes those before it.
type held int

const (
	nothing held = iota
	reads
	everything
)

// brake holds the calls into a mount.
type brake struct {
	waiting atomic.Int32

	mu      sync.Mutex
	holds   held
	changed chan struct{}
}

func (b *brake) set(holds held) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.changed != nil {
		close(b.changed)
	}
	b.holds, b.changed = holds, make(chan struct{})
}

// pass waits while the brake holds this much.
func (b *brake) pass(from held) {
	for {
		b.mu.Lock()
		holds, changed := b.holds, b.changed
		b.mu.Unlock()
		if holds < from {
			return
		}
		b.waiting.Add(1)
		<-changed
		b.waiting.Add(-1)
	}
}

// braked is a file system behind a brake. It ignores the kernel's interrupts, as a hard mount does.
type braked struct {
	fuse.RawFileSystem
	*brake
}

func (b braked) Lookup(_ <-chan struct{}, in *fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
	b.pass(everything)
	return b.RawFileSystem.Lookup(nil, in, name, out)
}

func (b braked) GetAttr(_ <-chan struct{}, in *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	b.pass(everything)
	return b.RawFileSystem.GetAttr(nil, in, out)
}

func (b braked) Statx(_ <-chan struct{}, in *fuse.StatxIn, out *fuse.StatxOut) fuse.Status {
	b.pass(everything)
	return b.RawFileSystem.Statx(nil, in, out)
}

func (b braked) StatFs(_ <-chan struct{}, in *fuse.InHeader, out *fuse.StatfsOut) fuse.Status {
	b.pass(everything)
	return b.RawFileSystem.StatFs(nil, in, out)
}

func (b braked) OpenDir(_ <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	b.pass(everything)
	return b.RawFileSystem.OpenDir(nil, in, out)
}

func (b braked) ReadDir(_ <-chan struct{}, in *fuse.ReadIn, out *fuse.DirEntryList) fuse.Status {
	b.pass(everything)
	return b.RawFileSystem.ReadDir(nil, in, out)
}

// Open asks for no flush at a close, which would hold up a child of this process in its exec.
func (b braked) Open(_ <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	b.pass(everything)
	status := b.RawFileSystem.Open(nil, in, out)
	out.OpenFlags |= fuse.FOPEN_DIRECT_IO | fuse.FOPEN_NOFLUSH
	return status
}

func (b braked) Read(_ <-chan struct{}, in *fuse.ReadIn, buffer []byte) (fuse.ReadResult, fuse.Status) {
	b.pass(reads)
	return b.RawFileSystem.Read(nil, in, buffer)
}
