package endtoend

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"quorate/origins/testbed"
	quoratev1 "quorate/proto/quorate/v1"
)

// TestThresholdsByType has no checks but those that it asks for.
func TestThresholdsByType(t *testing.T) {
	p := newPlant(t)
	for _, settings := range p.health {
		settings.(object)["interval"] = "1h"
	}
	p.health["smb"].(object)["failures"] = 2
	dir, served := p.folder("files"), p.folder("served")
	p.must(os.WriteFile(filepath.Join(dir, "marker"), nil, 0o644))
	servers := []*testbed.Server{p.serve(testbed.S3, served), p.serve(testbed.SFTP, served), p.serve(testbed.SMB, served)}
	patient := local("patient", dir)
	patient.Health = &quoratev1.OriginHealthSettings{Failures: 2}
	c := p.start(local("local", dir), patient, &quoratev1.Origin{Id: "nfs", Type: "nfs", Nfs: &quoratev1.NfsOrigin{Path: dir, Marker: "marker"}},
		servers[0].Origin("s3"), servers[1].Origin("sftp"), servers[2].Origin("smb"))
	thresholds := map[string]uint32{"local": 1, "patient": 2, "nfs": 3, "s3": 3, "sftp": 3, "smb": 2}
	check := func(failures uint32) {
		t.Helper()
		_, err := c.files.CheckOrigins(c.ctx, &quoratev1.CheckOriginsRequest{})
		p.must(err)
		for id, threshold := range thresholds {
			want := healthy
			if failures >= threshold {
				want = unhealthy
			} else if failures > 0 {
				want = degraded
			}
			if h := healthOf(c.status()[0], id); h.GetState() != want || h.GetFailures() != failures {
				t.Errorf("after %d failures it is not %v: %v", failures, want, h)
			}
		}
	}
	check(0)
	p.must(os.Rename(dir, dir+".away"))
	for _, s := range servers {
		s.Kill()
	}
	for failures := range uint32(3) {
		check(failures + 1)
	}
	p.must(errors.Join(os.Rename(dir+".away", dir), servers[0].Restart(), servers[1].Restart(), servers[2].Restart()))
	check(0)
}

func TestMountHangsAndVanishes(t *testing.T) {
	p := newPlant(t)
	remote, second, file := p.folder("remote"), p.folder("second"), content{1, 1000}
	const readers = 10
	for i := range readers {
		p.put(fmt.Sprint("file-", i), file, remote, second)
	}
	p.put("later", file, remote, second)
	p.put("only-there", file, remote)
	mount := testbed.StartFUSE(t, remote)
	p.directories = append(p.directories, mount.Path)
	c := p.start(&quoratev1.Origin{
		Id: "nas", Type: "nfs", Nfs: &quoratev1.NfsOrigin{Path: mount.Path},
		Health: &quoratev1.OriginHealthSettings{Interval: durationpb.New(100 * time.Millisecond), Timeout: durationpb.New(time.Second), Failures: 1},
	}, local("next", second))
	t.Cleanup(mount.Resume) // A member can't end while a call of its hangs.
	c.awaitState("nas", healthy)

	mount.Hang()
	failures := make(chan error)
	for i := range readers {
		go func() {
			r := &receiver{want: file}
			_, trailer, err := c.stream(&quoratev1.ReadFileRequest{Path: fmt.Sprint("/file-", i)}, r)
			if err == nil && (trailer.GetOrigin() != "next" || r.got != file.size) {
				err = fmt.Errorf("%d bytes came: %v", r.got, trailer)
			}
			failures <- errors.Join(err, r.wrong)
		}()
	}
	for range readers {
		if err := <-failures; err != nil {
			t.Error(err)
		}
	}
	c.awaitState("nas", unhealthy)
	if n := mount.Hanging(); n < 1 || n > 4 {
		t.Errorf("%d calls hang in the mount", n)
	}
	mount.Resume()
	c.awaitState("nas", healthy)

	// What is left is an empty directory, which must not pass for the origin.
	p.must(mount.Vanish())
	c.awaitState("nas", unhealthy)
	if trailer := c.read("/later", file); trailer.GetOrigin() != "next" {
		t.Errorf("without the mount: %v", trailer)
	}
	if reason, _ := c.refused("/only-there"); reason != "ABSENCE_NOT_PROVEN" {
		t.Errorf("a file of the mount alone: %s", reason)
	}
	if list, err := c.files.ListFiles(c.ctx, &quoratev1.ListFilesRequest{Path: "/"}); err != nil || len(list.GetSilent()) != 1 {
		t.Errorf("a listing does not say that it lacks an origin: %v, %v", list, err)
	}
	p.must(mount.Remount())
	c.awaitCurrent("/only-there", file)
}
