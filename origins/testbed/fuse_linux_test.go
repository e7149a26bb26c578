package testbed

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"quorate/testkit"
)

func TestMountThatHangsDiesWithItsProcess(t *testing.T) {
	const variable = "QUORATE_TEST_MOUNT_AT"
	if path := os.Getenv(variable); path != "" {
		f, err := MountFUSE(filepath.Dir(path), path)
		if err != nil {
			t.Fatal(err)
		}
		f.Hang()
		go func() {
			testkit.Within(testkit.Patience, func() bool { return f.Hanging() > 0 })
			os.Exit(3)
		}()
		_, err = os.Stat(path + "/file")
		t.Fatalf("the call did not hang: %v", err)
	}
	StartFUSE(t, t.TempDir()) // It skips where there is no FUSE.
	if os.Geteuid() != 0 {
		t.Log("only root may end a mount by force")
		return
	}
	path := filepath.Join(t.TempDir(), "dying")
	child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), variable+"="+path)
	if out, _ := child.CombinedOutput(); child.ProcessState.ExitCode() != 3 {
		t.Fatalf("%v: %s", child.ProcessState, out)
	}
	testkit.Eventually(t, "the mount is gone", func() bool {
		mounts, err := os.ReadFile("/proc/mounts")
		return err == nil && !strings.Contains(string(mounts), path)
	})
}
