package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"quorate/bench/process"
	"quorate/devgroup"
	"quorate/origins/testbed"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	lookEvery = 5 * time.Millisecond
	// rclonePort is added to the base port.
	rclonePort = 50
)

// site is what one part starts, so that none inherits the cache or the memory of another.
type site struct {
	options
	*table
	dir     string
	printed devgroup.Output
	closers []func() error

	files                quoratev1.FileServiceClient
	member, rclone       process.ID
	memberURL, rcloneURL string
}

func (s *site) close() (err error) {
	for _, closer := range slices.Backward(s.closers) {
		err = errors.Join(err, closer())
	}
	return errors.Join(err, os.RemoveAll(s.dir))
}

// backends makes the two directories.
func (s *site) backends() (a, b string, err error) {
	a, b = filepath.Join(s.dir, "storage", "a"), filepath.Join(s.dir, "storage", "b")
	return a, b, errors.Join(os.MkdirAll(a, 0o755), os.MkdirAll(b, 0o755))
}

// serveBoth lets the member and rclone serve the directories a and b.
func (s *site) serveBoth(ctx context.Context, a, b string) error {
	var origins []*quoratev1.Origin
	for _, dir := range []string{a, b} {
		origins = append(origins, &quoratev1.Origin{Id: filepath.Base(dir), Type: "local", Members: []string{"m1"}, Local: &quoratev1.LocalOrigin{Path: dir}})
	}
	if err := s.startMember(ctx, origins); err != nil {
		return err
	}
	return s.startRclone(ctx, a, b)
}

// startMember returns when all origins are healthy.
func (s *site) startMember(ctx context.Context, origins []*quoratev1.Origin, servers ...*testbed.Server) error {
	secrets := []map[string]any{}
	for _, server := range servers {
		secrets = append(secrets, map[string]any{"name": server.SecretName, "file": server.SecretFile, "hosts": []string{testbed.Host}})
	}
	group, err := devgroup.Serve(ctx, devgroup.Options{Binary: s.quorate, Data: filepath.Join(s.dir, "group"), BasePort: s.port, Log: &s.printed}, 1,
		func(string) map[string]any {
			return map[string]any{"origins": map[string]any{"directories": []string{filepath.Join(s.dir, "storage")}, "secrets": secrets}}
		})
	if err != nil {
		return err
	}
	s.closers = append(s.closers, group.Stop)
	conn, err := devgroup.Dial(group.Members[0])
	if err != nil {
		return err
	}
	s.closers = append(s.closers, conn.Close)
	s.files, s.member, s.memberURL = quoratev1.NewFileServiceClient(conn), process.ID(group.PID("m1")), "http://"+group.Members[0].HTTP+"/files"
	for _, o := range origins {
		if _, err := quoratev1.NewOriginServiceClient(conn).RegisterOrigin(ctx, &quoratev1.RegisterOriginRequest{RequestId: rand.Text(), Origin: o}); err != nil {
			return fmt.Errorf("register %s: %w", o.GetId(), err)
		}
	}
	return s.awaitHealthy(ctx, len(origins))
}

// healthy counts the origins that are.
func (s *site) healthy(ctx context.Context) (n int, err error) {
	answer, err := s.files.GetOriginHealth(ctx, &quoratev1.GetOriginHealthRequest{})
	for _, m := range answer.GetMembers() {
		for _, h := range m.GetOrigins() {
			if h.GetState() == quoratev1.OriginState_ORIGIN_STATE_HEALTHY {
				n++
			}
		}
	}
	return n, err
}

func (s *site) awaitHealthy(ctx context.Context, want int) error {
	for ; ; time.Sleep(lookEvery) {
		n, err := s.healthy(ctx)
		if err != nil {
			return fmt.Errorf("waiting for %d healthy origins: %w", want, err)
		}
		if n >= want {
			return nil
		}
	}
}

// startRclone serves a union with rclone's own cache on the disk, and else its defaults.
func (s *site) startRclone(ctx context.Context, a, b string) error {
	address, config := fmt.Sprintf("%s:%d", testbed.Host, s.port+rclonePort), filepath.Join(s.dir, "rclone.conf")
	if err := os.WriteFile(config, fmt.Appendf(nil, "[both]\ntype = union\nupstreams = %q %q\n", a, b), 0o600); err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, "rclone", "serve", "http", "both:", "--config", config, "--addr", address,
		"--vfs-cache-mode", "full", "--cache-dir", filepath.Join(s.dir, "rclone"))
	cmd.Stderr, cmd.SysProcAttr = &s.printed, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("%w (Debian package rclone)", err)
	}
	s.closers = append(s.closers, func() error {
		_, _ = cmd.Process.Kill(), cmd.Wait() // It ends with an error, as all that are killed.
		return nil
	})
	s.rclone, s.rcloneURL = process.ID(cmd.Process.Pid), "http://"+address
	for ; !s.rclone.Ended(); time.Sleep(lookEvery) {
		if answer, err := get(ctx, s.rcloneURL+"/", ""); err == nil {
			return answer.Body.Close()
		}
	}
	return errors.New("rclone has ended")
}

// get asks for a URL, or for a range of it, on a connection that is kept.
func get(ctx context.Context, url, byteRange string) (*http.Response, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	if byteRange != "" {
		request.Header.Set("Range", "bytes="+byteRange)
	}
	answer, err := http.DefaultClient.Do(request)
	if err == nil && answer.StatusCode >= http.StatusMultipleChoices {
		return nil, errors.Join(fmt.Errorf("%s: %s", url, answer.Status), answer.Body.Close())
	}
	return answer, err
}
