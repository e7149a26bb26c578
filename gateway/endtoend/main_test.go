// Package endtoend tests the gateway with real members, which it knows by their public APIs only.
package endtoend

import (
	"os"
	"testing"

	"quorate/devgroup"
)

func TestMain(m *testing.M) { os.Exit(devgroup.RunTests(m)) }
