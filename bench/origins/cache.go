package main

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"google.golang.org/grpc"

	"quorate/client"
	"quorate/origins/testbed"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	fileName = "image"
	// bufferSize is that of each receiver and of the plain copy's sender.
	bufferSize = 1 << 20
)

// way writes a range of the file to w.
type way struct {
	name string
	read func(ctx context.Context, w io.Writer, offset, length int64) error
}

// sink discards bytes, and notes how many came, and when the first did.
type sink struct {
	bytes int64
	first time.Time
}

func (s *sink) Write(p []byte) (int, error) {
	if s.bytes == 0 {
		s.first = time.Now()
	}
	s.bytes += int64(len(p))
	return len(p), nil
}

// measureCache reads a file that both backends hold. All of it is in the kernel's page cache, for
// every way. The first read of each way fills its cache and compares the bytes; it is not timed.
func measureCache(ctx context.Context, s *site) error {
	a, b, err := s.backends()
	if err != nil {
		return err
	}
	path := filepath.Join(a, fileName)
	sum, err := writeFile(path, s.size)
	if err = errors.Join(err, os.Link(path, filepath.Join(b, fileName))); err != nil {
		return err
	}
	if err := s.serveBoth(ctx, a, b); err != nil {
		return err
	}
	served := []way{{"http", overHTTP(s.memberURL)}, {"grpc", s.overGRPC(true)}, {"rclone_http", overHTTP(s.rcloneURL)}}
	all := append([]way{{"copy", plainCopy(path, false)}, {"sendfile", plainCopy(path, true)}}, append(served, way{"plain_grpc", s.overGRPC(false)})...)
	for _, w := range all {
		got := crc32.NewIEEE()
		if err := w.read(ctx, got, 0, s.size); err != nil || got.Sum32() != sum {
			return errors.Join(fmt.Errorf("%s did not give the file", w.name), err)
		}
	}
	syscall.Sync() // So that no round shares the machine with the writing back of the caches.
	if err := s.measureRates(ctx, all); err != nil {
		return err
	}
	return s.measureFirstBytes(ctx, served)
}

// writeFile writes random bytes with an old mtime, as a file that has just changed is not cached.
func writeFile(path string, size int64) (sum uint32, err error) {
	f, err := os.Create(path)
	if err != nil {
		return 0, err
	}
	hash, old := crc32.NewIEEE(), time.Now().Add(-time.Hour)
	_, err = io.CopyBuffer(io.MultiWriter(f, hash), io.LimitReader(rand.NewChaCha8([32]byte{}), size), make([]byte, bufferSize))
	return hash.Sum32(), errors.Join(err, f.Close(), os.Chtimes(path, old, old))
}

// measureRates lets the ways take turns. A ratio is the median of those within each round.
func (s *site) measureRates(ctx context.Context, ways []way) error {
	rates, ratios := map[string][]float64{}, map[string][]float64{}
	for round := range s.rounds {
		for _, w := range ways {
			got, began := &sink{}, time.Now()
			if err := w.read(ctx, got, 0, s.size); err != nil || got.bytes != s.size {
				return errors.Join(fmt.Errorf("%s gave %d bytes", w.name, got.bytes), err)
			}
			rate := float64(s.size) / 1e6 / time.Since(began).Seconds()
			rates[w.name] = append(rates[w.name], rate)
			ratios[w.name] = append(ratios[w.name], rate/rates["copy"][round])
		}
	}
	s.result("copy", median(rates["copy"]), "MB/s")
	s.result("copy_by_sendfile", median(rates["sendfile"]), "MB/s")
	for _, name := range []string{"http", "grpc"} {
		s.result("cached_"+name, median(rates[name]), "MB/s")
		s.result("cached_"+name+"_ratio_to_copy", median(ratios[name]), "ratio", floor{limit: 0.5, least: true})
	}
	s.result("cached_grpc_without_reuse", median(rates["plain_grpc"]), "MB/s")
	s.result("cached_grpc_without_reuse_ratio_to_copy", median(ratios["plain_grpc"]), "ratio")
	s.result("rclone_cached_http", median(rates["rclone_http"]), "MB/s")
	s.result("rclone_cached_http_ratio_to_copy", median(ratios["rclone_http"]), "ratio")
	return nil
}

// measureFirstBytes asks for 1 MiB at random offsets, on connections that are open.
func (s *site) measureFirstBytes(ctx context.Context, ways []way) error {
	waits, r := map[string][]float64{}, rand.New(rand.NewPCG(1, 1))
	for range s.firstBytes {
		for _, w := range ways {
			got, began := &sink{}, time.Now()
			if err := w.read(ctx, got, r.Int64N(s.size-bufferSize), bufferSize); err != nil || got.bytes != bufferSize {
				return errors.Join(fmt.Errorf("%s gave %d bytes", w.name, got.bytes), err)
			}
			waits[w.name] = append(waits[w.name], millis(got.first.Sub(began)))
		}
	}
	s.result("first_byte_http", median(waits["http"]), "ms", floor{limit: 2})
	s.result("first_byte_grpc", median(waits["grpc"]), "ms", floor{limit: 2})
	s.result("rclone_first_byte_http", median(waits["rclone_http"]), "ms")
	return nil
}

// pour copies by read and write, whatever shortcuts the two ends have.
func pour(w io.Writer, r io.Reader, buffer []byte) error {
	_, err := io.CopyBuffer(struct{ io.Writer }{w}, struct{ io.Reader }{r}, buffer)
	return err
}

// plainCopy is the measure of all ways. One goroutine reads the file in pieces of 1 MiB and writes
// each to a TCP connection on loopback; another reads that into a buffer of 1 MiB. With sendfile
// the kernel sends the file itself, which nobody can do who checks the bytes on their way.
func plainCopy(path string, sendfile bool) func(context.Context, io.Writer, int64, int64) error {
	out, in := make([]byte, bufferSize), make([]byte, bufferSize)
	send := func(conn net.Conn) error {
		defer conn.Close()
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		defer f.Close() //nolint:errcheck // It is only read.
		if !sendfile {
			return pour(conn, f, out)
		}
		_, err = io.Copy(conn, f)
		return err
	}
	return func(ctx context.Context, w io.Writer, _, _ int64) error {
		listener, err := new(net.ListenConfig).Listen(ctx, "tcp", testbed.Host+":0")
		if err != nil {
			return err
		}
		defer listener.Close() //nolint:errcheck // Nothing depends on it.
		receiver, err := new(net.Dialer).DialContext(ctx, "tcp", listener.Addr().String())
		if err != nil {
			return err
		}
		defer receiver.Close()
		sender, err := listener.Accept()
		if err != nil {
			return err
		}
		sent := make(chan error, 1)
		go func() { sent <- send(sender) }()
		if err := pour(w, receiver, in); err != nil {
			return err
		}
		return <-sent
	}
}

func overHTTP(root string) func(context.Context, io.Writer, int64, int64) error {
	buffer := make([]byte, bufferSize)
	return func(ctx context.Context, w io.Writer, offset, length int64) error {
		answer, err := get(ctx, root+"/"+fileName, fmt.Sprintf("%d-%d", offset, offset+length-1))
		if err != nil {
			return err
		}
		defer answer.Body.Close()
		return pour(w, answer.Body, buffer)
	}
}

// overGRPC is the generated client, as `quorate origin get` calls it or else with no option. It fails
// unless all comes from the cache.
func (s *site) overGRPC(reuse bool) func(context.Context, io.Writer, int64, int64) error {
	return func(ctx context.Context, w io.Writer, offset, length int64) error {
		var options []grpc.CallOption
		if reuse {
			options = append(options, client.ReuseFileBuffer())
		}
		stream, err := s.files.ReadFile(ctx, &quoratev1.ReadFileRequest{Path: "/" + fileName, Offset: offset, Length: length}, options...)
		for err == nil {
			var message *quoratev1.ReadFileResponse
			if message, err = stream.Recv(); len(message.GetData()) > 0 {
				_, err = w.Write(message.GetData())
			}
			if trailer := message.GetTrailer(); trailer != nil && trailer.GetCachedBytes() != length {
				return fmt.Errorf("not all came from the cache, which leaves a tenth of the disk free: %v", trailer)
			}
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		return err
	}
}
