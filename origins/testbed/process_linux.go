package testbed

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"syscall"

	"quorate/testkit"
)

// process is a server with all that it forks.
type process struct {
	pid  int
	done chan struct{}
}

func spawn(command, env []string, logFile string) (*process, error) {
	log, err := os.OpenFile(logFile, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return nil, err
	}
	defer log.Close() //nolint:errcheck // Only the server writes.
	p := &process{done: make(chan struct{})}
	started := make(chan error)
	go func() {
		defer close(p.done)
		// Pdeathsig comes when the thread ends that forked, so that thread is kept.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		var cmd *exec.Cmd
		var err error
		// The first process of a PID namespace takes all others with it. Without the right to make
		// one, children outlive a killed test until they notice that their client is gone.
		for _, flags := range []uintptr{syscall.CLONE_NEWPID, 0} {
			cmd = exec.Command(command[0], command[1:]...)
			cmd.Env = append([]string{"PATH=" + os.Getenv("PATH")}, env...)
			cmd.Stdout, cmd.Stderr = log, log
			cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: flags, Setsid: true, Pdeathsig: syscall.SIGKILL}
			if err = cmd.Start(); !errors.Is(err, syscall.EPERM) {
				break
			}
		}
		if err == nil {
			p.pid = cmd.Process.Pid
		}
		started <- err
		_ = cmd.Wait() // It is killed, or its log says why it ended.
	}()
	return p, <-started
}

func (p *process) ended() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

func (p *process) kill() {
	family := p.pause() // So that none forks meanwhile.
	signal(family, syscall.SIGKILL)
	<-p.done
	testkit.Within(testkit.Patience, func() bool { return allIn(family, "ZX") })
}

// pause returns the processes when all have stopped.
func (p *process) pause() (family []int) {
	testkit.Within(testkit.Patience, func() bool {
		family = p.family()
		signal(family, syscall.SIGSTOP)
		// One that waits in the kernel (D), as for a mount that hangs, stops when it comes back.
		return allIn(family, "TDZX") && len(p.family()) == len(family)
	})
	return family
}

func (p *process) resume() { signal(p.family(), syscall.SIGCONT) }

// family finds the descendants by their parents, since sshd's children leave its process group.
func (p *process) family() []int {
	if p.ended() {
		return nil
	}
	children := map[int][]int{}
	files, _ := filepath.Glob("/proc/[0-9]*/stat")
	for _, file := range files {
		if _, parent, ok := readStat(file); ok {
			pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(file)))
			children[parent] = append(children[parent], pid)
		}
	}
	family := []int{p.pid}
	for i := 0; i < len(family); i++ {
		family = append(family, children[family[i]]...)
	}
	return family
}

// allIn says whether every thread that the processes still have is in one of the states.
func allIn(pids []int, states string) bool {
	for _, pid := range pids {
		files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid))
		for _, file := range files {
			if state, _, ok := readStat(file); ok && !slices.Contains([]rune(states), state) {
				return false
			}
		}
	}
	return true
}

func readStat(file string) (state rune, parent int, ok bool) {
	stat, err := os.ReadFile(file)
	if err == nil {
		_, err = fmt.Sscanf(string(stat[bytes.LastIndexByte(stat, ')')+1:]), " %c %d", &state, &parent)
	}
	return state, parent, err == nil
}

func signal(pids []int, sig syscall.Signal) {
	for _, pid := range pids {
		_ = syscall.Kill(pid, sig) // It may have ended.
	}
}
