package traffic

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"time"

	"quorate/jepsen/history"
)

const (
	fileCount = 3
	// fileSize is no multiple of a chunk or block of the cache.
	fileSize = 3<<20 + 12345
	// sizes is how many sizes there are from fileSize on.
	sizes = 1000
	// inPlacePiece is how much is written at once in place.
	inPlacePiece = 512 << 10
)

// sharedFile is a file of all origins. Byte i of version v is noise[i]+v, so that each byte that is
// read tells by itself which version it is of, modulo 256: its stamp.
type sharedFile struct {
	name  string
	noise []byte
	// last is the writer's own.
	last fileVersion
}

// fileVersion is the data of the note "file_written", which lasts from the first replica to the last.
type fileVersion struct {
	Path     string    `json:"path"`
	Number   int       `json:"number"`
	Size     int       `json:"size"`
	Modified time.Time `json:"modified"`
	InPlace  bool      `json:"inPlace"`
	// From and Until are by the clock that gives files their mtimes.
	From  time.Time `json:"from"`
	Until time.Time `json:"until"`
}

func (l *library) writeFirstVersions(ctx context.Context) error {
	r := l.random("noise")
	for i := range fileCount {
		f := &sharedFile{name: fmt.Sprintf("f%d.bin", i+1), noise: make([]byte, fileSize+sizes)}
		for i := range f.noise {
			f.noise[i] = byte(r.Uint32())
		}
		l.files = append(l.files, f)
		if err := l.write(ctx, f, f.next(), l.replicas, 0); err != nil {
			return err
		}
	}
	return nil
}

// next is a version that only its mtime tells from the others. That is long ago, so it is cached.
func (f *sharedFile) next() fileVersion {
	n := f.last.Number + 1
	return fileVersion{Path: "/" + f.name, Number: n, Size: fileSize, Modified: time.Date(2020, 1, 1, 0, n, 0, 0, time.UTC)}
}

// keepWriting replaces one file after the other, on one replica after the other.
func (l *library) keepWriting(ctx context.Context) error {
	for r := l.random("file-writer"); Rest(ctx, between(r, 0, time.Second)); {
		f := l.files[r.IntN(len(l.files))]
		v := f.next()
		switch r.IntN(6) {
		case 0:
			// A size of its own tells it from a file that is being written in place in this second.
			v.Modified, v.Size = time.Now(), fileSize+1+v.Number%(sizes-1)
		case 1, 2:
			v.InPlace = f.last.Size == v.Size
		}
		if err := l.write(ctx, f, v, shuffled(r, l.replicas), between(r, 100*time.Millisecond, 1500*time.Millisecond)); err != nil {
			return err
		}
	}
	return nil
}

func shuffled[T any](r *rand.Rand, all []T) []T {
	all = slices.Clone(all)
	r.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	return all
}

// write gives all replicas a version, lag apart. When ctx ends it hurries, and leaves none behind.
func (l *library) write(ctx context.Context, f *sharedFile, v fileVersion, replicas []*replica, lag time.Duration) error {
	content := make([]byte, v.Size)
	for i := range content {
		content[i] = f.noise[i] + byte(v.Number)
	}
	from := l.Log.Since()
	v.From = time.Now()
	for i, r := range replicas {
		if i > 0 {
			Rest(ctx, lag)
		}
		var err error
		if v.InPlace {
			err = errors.Join(r.overwrite(ctx, f.name, content, lag/10), r.root.Chtimes(f.name, v.Modified, v.Modified))
		} else {
			aside := f.name + ".new"
			err = errors.Join(r.root.WriteFile(aside, content, 0o600), r.root.Chtimes(aside, v.Modified, v.Modified), r.root.Rename(aside, f.name))
		}
		if err != nil {
			return err
		}
	}
	v.Until = time.Now()
	f.last = v
	l.Log.Mark(history.Mark{At: from, Until: l.Log.Since(), Kind: "note", Text: "file_written"}, v)
	return nil
}

// overwrite writes in pieces. The kernel moves the mtime before it changes the first byte.
func (r *replica) overwrite(ctx context.Context, name string, content []byte, pause time.Duration) error {
	file, err := r.root.OpenFile(name, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	for piece := range slices.Chunk(content, inPlacePiece) {
		if _, err = file.Write(piece); err != nil {
			break
		}
		Rest(ctx, pause)
	}
	return errors.Join(err, file.Close())
}
