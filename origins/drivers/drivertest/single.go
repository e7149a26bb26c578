package drivertest

import (
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"

	"quorate/origins/driver"
	"quorate/testkit"
)

// What follows is for the tests that a single driver has beside the suite.

// Secret is a secret that never changes.
func Secret(text string) driver.Secret { return func() (string, error) { return text, nil } }

// Fails checks the class of an error, that it says why, and that it holds none of the secrets.
func Fails(t testing.TB, err, class error, why string, secrets ...string) {
	t.Helper()
	if !errors.Is(err, class) || count(err, classes) > 1 || !strings.Contains(err.Error(), why) {
		t.Fatalf("got %v, want %q with %q", err, class, why)
	}
	for _, secret := range secrets {
		if strings.Contains(err.Error(), secret) {
			t.Errorf("%v holds a secret", err)
		}
	}
}

// ReadFile reads the present version of a file.
func ReadFile(t testing.TB, d driver.Driver, path string) (string, error) {
	entry, err := d.Stat(t.Context(), path)
	if err != nil {
		return "", err
	}
	var got strings.Builder
	err = d.Read(t.Context(), path, entry.Version, 0, entry.Size, &got)
	return got.String(), err
}

// Reads checks the content of a file.
func Reads(t testing.TB, d driver.Driver, path, want string) {
	t.Helper()
	if got, err := ReadFile(t, d, path); err != nil || got != want {
		t.Errorf("%s: got %.40q, %v; want %.40q", path, got, err, want)
	}
}

// Lists checks the names in a directory, which are given in order.
func Lists(t testing.TB, d driver.Driver, dir string, want ...string) {
	t.Helper()
	var got []string
	err := d.List(t.Context(), dir, func(e driver.Entry) error { got = append(got, e.Name); return nil })
	if slices.Sort(got); err != nil || !slices.Equal(got, want) {
		t.Errorf("List(%q): got %q, %v; want %q", dir, got, err, want)
	}
}

// KeepsTo checks that many callers, of a driver whose root has nothing but that file, open as many
// connections as its limit and no more, and that Close ends them.
func KeepsTo(t testing.TB, d driver.Driver, limit int, connections func() int, file, content string) {
	t.Helper()
	crowd := func() {
		var all sync.WaitGroup
		for range 24 {
			all.Go(func() {
				Reads(t, d, file, content)
				Lists(t, d, "", file)
			})
		}
		all.Wait()
	}
	testkit.Eventually(t, "the limit is reached", func() bool { crowd(); return connections() >= limit })
	crowd()
	testkit.Eventually(t, "the limit is kept", func() bool { return connections() == limit })
	if err := d.Close(); err != nil {
		t.Error(err)
	}
	testkit.Eventually(t, "all connections end", func() bool { return connections() == 0 })
}
