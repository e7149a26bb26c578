package pki

import (
	"bytes"
	"crypto/rsa"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestApplicationIsReplacedWholeOrNotAtAll(t *testing.T) {
	const uri = "urn:demo:m1"
	ok := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	type pair struct {
		chain []byte
		key   *rsa.PrivateKey
	}
	var old, next pair
	var err error
	for _, p := range []*pair{&old, &next} {
		p.chain, p.key, err = EnsureApplicationCertificate(t.TempDir(), uri, []string{"m1"}, time.Now())
		ok(err)
	}
	expect := func(when string, a *Application, want pair) {
		t.Helper()
		if chain, key := a.Certificate(); !bytes.Equal(chain, want.chain) || !key.Equal(want.key) {
			t.Fatalf("%s: it has the other pair", when)
		}
	}
	dir := t.TempDir()
	certFile, keyFile := filepath.Join(dir, "m1.pem"), filepath.Join(dir, "m1.key")
	ok(writePair(certFile, keyFile, old.chain, old.key))
	for _, load := range []func() (*Application, error){
		func() (*Application, error) { return OwnApplication(dir, uri, []string{"m1"}, time.Now()) },
		func() (*Application, error) { return LoadApplication(certFile, keyFile, uri) },
	} {
		restart := func() *Application {
			a, err := load()
			ok(err)
			return a
		}
		a := restart()
		ok(a.Replace(next.chain, next.key))
		expect("at once", a, next)
		expect("after a restart", restart(), next)
		if info, err := os.Stat(a.files[1]); err != nil || info.Mode().Perm() != keyMode {
			t.Errorf("the key's file: %v, %v", info, err)
		}
		content, err := os.ReadFile(a.files[0])
		ok(err)
		for steps, want := range []pair{old, next, next} {
			ok(a.Replace(old.chain, old.key))
			ok(a.stage(content, next.key))
			switch steps {
			case 0:
				ok(os.Remove(a.files[0] + staged))
			case 2:
				ok(os.Rename(a.files[1]+staged, a.files[1]))
			}
			expect("after a crash", restart(), want)
		}
		if a.Replace(old.chain, next.key) == nil {
			t.Error("another's key is taken")
		}
		expect("after a refusal", restart(), next)
	}
}
