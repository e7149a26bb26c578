//go:build !linux

package testbed

import "fmt"

type process struct{}

func spawn(_, _ []string, _ string) (*process, error) {
	return nil, fmt.Errorf("%w: Linux, on which alone the servers are run", ErrMissing)
}

func (*process) ended() bool { return true }
func (*process) kill()       {}
func (*process) pause()      {}
func (*process) resume()     {}
