package traffic

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	"quorate/jepsen/history"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// originCheck is the interval of the origins' checks, short so that outages fit into a run.
	originCheck = time.Second
	markerFile  = ".mounted"
	// readWindow keeps a member from sending far ahead of a reader, so that reads last.
	readWindow = 128 << 10
)

// replica is an origin that holds all files of the run.
type replica struct {
	id, dir string
	// root follows the directory while it is away.
	root *os.Root
}

// library is the origins of a run, and their files.
type library struct {
	*Env
	replicas []*replica
	files    []*sharedFile
	direct   []*grpc.ClientConn
	web      *http.Client
}

func origins() Workload {
	return Workload{
		Name: "origin", Setup: setUpOrigins,
		Run: func(ctx context.Context, e *Env) error {
			l := e.library
			return together(ctx, l.keepWriting, l.keepVanishing, l.keepDamaging,
				func(ctx context.Context) error { return l.keepReading(ctx, "file-reader-1") },
				func(ctx context.Context) error { return l.keepReading(ctx, "file-reader-2") })
		},
		Quiet: func(ctx context.Context, e *Env, as string) error {
			r := e.random(as)
			e.library.download(ctx, as, r, e.library.someDownload(r))
			return nil
		},
		Final: func(ctx context.Context, e *Env, as string) error {
			l := e.library
			for i, f := range l.files {
				l.download(ctx, as, e.random(as), download{file: f, Fresh: true, member: i % len(l.direct)})
			}
			return l.countDamage(ctx, 0)
		},
	}
}

// setUpOrigins makes three origins with the same files. No member reaches all of them.
func setUpOrigins(ctx context.Context, e *Env) (err error) {
	l := &library{Env: e, web: &http.Client{Transport: &http.Transport{TLSClientConfig: e.Lab.TLS.Clone(), DisableKeepAlives: true}}}
	e.library = l
	if l.direct, err = e.dialEach(grpc.WithStaticStreamWindowSize(readWindow)); err != nil {
		return err
	}
	all := []*quoratev1.Origin{
		{Id: "a", Type: "local", Members: []string{"m1"}},
		{Id: "b", Type: "local", Members: []string{"m2"}},
		{Id: "c", Type: "nfs", Members: []string{"m2", "m3"}},
	}
	for _, o := range all {
		if err := l.addReplica(o.GetId()); err != nil {
			return err
		}
	}
	if err := l.writeFirstVersions(ctx); err != nil {
		return err
	}
	for i, o := range all {
		if dir := l.replicas[i].dir; o.GetType() == "local" {
			o.Local = &quoratev1.LocalOrigin{Path: dir}
		} else {
			o.Nfs = &quoratev1.NfsOrigin{Path: dir, Marker: markerFile}
		}
		o.Priority = new(uint32(i + 1))
		o.Health = &quoratev1.OriginHealthSettings{Interval: durationpb.New(originCheck), Timeout: durationpb.New(originCheck)}
		if err := l.register(ctx, o); err != nil {
			return err
		}
	}
	return nil
}

func (l *library) addReplica(id string) (err error) {
	r := &replica{id: id, dir: filepath.Join(l.Lab.OriginsDir(), id)}
	if err := os.MkdirAll(r.dir, 0o700); err != nil {
		return err
	}
	if r.root, err = os.OpenRoot(r.dir); err != nil {
		return err
	}
	l.replicas = append(l.replicas, r)
	return r.root.WriteFile(markerFile, nil, 0o600)
}

// register is refused until all members have announced that they know origins.
func (l *library) register(ctx context.Context, o *quoratev1.Origin) error {
	op := history.Op{Client: "setup", Resource: "origin", Kind: "register", Key: o.GetId()}
	for {
		_, _, err := call(ctx, l.Env, op, &quoratev1.RegisterOriginRequest{Origin: o}, quoratev1.NewOriginServiceClient(l.Group).RegisterOrigin)
		if err == nil || !Rest(ctx, repeatPause) {
			return err
		}
	}
}

func (l *library) close() (err error) {
	for _, conn := range l.direct {
		err = errors.Join(err, conn.Close())
	}
	for _, r := range l.replicas {
		err = errors.Join(err, r.root.Close())
	}
	return err
}

// keepVanishing takes the directory of one origin after the other away for a moment, until the
// last fault has healed. Just before, a member learns a file's version and caches its first chunk;
// just after, it is asked for more of it, and so has to look for another replica.
func (l *library) keepVanishing(ctx context.Context) error {
	r, parts := l.random("vanishing"), l.random("origin-remover")
	for Rest(ctx, between(r, time.Second, 2*time.Second)) {
		// Of two draws the lower: the loss of a preferred origin is what moves reads.
		gone := l.replicas[min(r.IntN(len(l.replicas)), r.IntN(len(l.replicas)))]
		d := download{file: l.files[r.IntN(len(l.files))], member: r.IntN(len(l.direct)), Length: 1000, Fresh: true, grpcOnly: true}
		if l.download(ctx, "origin-remover", parts, d); l.healed.Load() {
			break
		}
		from := l.Log.Since()
		if err := os.Rename(gone.dir, gone.dir+".away"); err != nil {
			return err
		}
		d.Offset, d.Fresh = (1+r.Int64N(fileSize>>20))<<20-d.Length/2, false
		var reading sync.WaitGroup
		reading.Go(func() { l.download(ctx, "origin-remover", parts, d) })
		Rest(ctx, between(r, 500*time.Millisecond, 2*time.Second))
		err := os.Rename(gone.dir+".away", gone.dir)
		l.Log.Mark(history.Mark{At: from, Until: l.Log.Since(), Kind: "note", Text: "origin_away"}, gone.id)
		if reading.Wait(); err != nil {
			return err
		}
	}
	return nil
}

// keepDamaging damages about half of the chunks in the cache of one member after the other.
func (l *library) keepDamaging(ctx context.Context) error {
	for r := l.random("damage"); Rest(ctx, between(r, time.Second, 3*time.Second)); {
		i := r.IntN(len(l.direct))
		// What fails here was evicted meanwhile, or is on a disk that a fault has taken.
		_ = filepath.WalkDir(l.shape.members[i].CacheDir(), func(path string, entry fs.DirEntry, err error) error {
			if err == nil && entry.Type().IsRegular() && r.IntN(2) == 0 {
				_ = damage(path, r)
			}
			return nil
		})
		_ = l.countDamage(ctx, i) // The history has its failure.
	}
	return nil
}

// damage cuts a file short, or flips a bit in every 100 kB or so, so that short reads meet one.
func damage(path string, r *rand.Rand) error {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close() //nolint:errcheck // Damage that is lost does no harm.
	info, err := f.Stat()
	if err != nil || info.Size() == 0 {
		return err
	}
	if r.IntN(3) == 0 {
		return f.Truncate(r.Int64N(info.Size()))
	}
	var b [1]byte
	for range 1 + info.Size()/100_000 {
		at := r.Int64N(info.Size())
		if _, err := f.ReadAt(b[:], at); err != nil {
			return err
		}
		b[0] ^= 1 << r.IntN(8)
		if _, err := f.WriteAt(b[:], at); err != nil {
			return err
		}
	}
	return nil
}

// countDamage records the members' counts, of which one is of the damaged chunks that they met.
func (l *library) countDamage(ctx context.Context, member int) error {
	op := history.Op{Client: "cache-damager", Member: l.shape.members[member].ID, Resource: "origin", Kind: "health", Key: "all"}
	if _, _, err := call(ctx, l.Env, op, &quoratev1.GetOriginHealthRequest{}, quoratev1.NewFileServiceClient(l.direct[member]).GetOriginHealth); err != nil {
		return fmt.Errorf("the health of origins: %w", err)
	}
	return nil
}
