package testbed

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"quorate/testkit"
)

var servers = map[string]func(string) (*Server, error){"s3": S3, "sftp": SFTP, "smb": SMB}

func TestServersPauseDieAndComeBack(t *testing.T) {
	for name, start := range servers {
		t.Run(name, func(t *testing.T) {
			s := Start(t, start, t.TempDir())
			if origin := s.Origin("a"); origin.Type != name || origin.Id != "a" {
				t.Errorf("origin %v", origin)
			}
			conn, err := net.Dial("tcp", s.Address)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			s.Pause()
			family := s.running.family()
			if !allIn(family, "TDZ") {
				t.Error("some process runs in a pause")
			}
			s.Resume()
			testkit.Eventually(t, "all run again", func() bool { return allIn(family, "RSDZ") })
			s.Kill()
			if !allIn(family, "ZX") {
				t.Error("some process was not killed")
			}
			io.Copy(io.Discard, conn) // Ends only if the child that has the connection is dead too.
			if err := s.Restart(); err != nil {
				t.Fatal(err)
			}
		})
	}
}

func TestSMBClientReadsTheShare(t *testing.T) {
	dir := t.TempDir()
	os.WriteFile(filepath.Join(dir, "a"), []byte("the recipe"), 0o644)
	cmd, err := Start(t, SMB, dir).SMBClient(Share, "get a -")
	if err != nil {
		t.Fatal(err)
	}
	if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), "the recipe") {
		t.Fatalf("%v: %s", err, out)
	}
}

func TestServerDiesWithItsTest(t *testing.T) {
	if dir := os.Getenv("TESTBED_CHILD"); dir != "" {
		s := Start(t, SFTP, dir)
		fmt.Println(s.running.pid, s.state)
		io.Copy(io.Discard, os.Stdin)
		return
	}
	Start(t, SFTP, t.TempDir()) // Skips if the child would.
	child := exec.Command(os.Args[0], "-test.run=^TestServerDiesWithItsTest$")
	child.Env = append(os.Environ(), "TESTBED_CHILD="+t.TempDir())
	in, _ := child.StdinPipe()
	defer in.Close()
	out, _ := child.StdoutPipe()
	if err := child.Start(); err != nil {
		t.Fatal(err)
	}
	var pid int
	var state string
	if _, err := fmt.Fscanln(bufio.NewReader(out), &pid, &state); err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(state)
	if allIn([]int{pid}, "ZX") {
		t.Error("the server does not run")
	}
	child.Process.Kill()
	child.Wait()
	testkit.Eventually(t, "the server is dead", func() bool { return allIn([]int{pid}, "ZX") })
}
