package pki

import (
	"crypto/rsa"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"
)

// staged ends the names of a certificate and a key that are about to replace those in use. The key
// is staged first and renamed first, so a staged certificate says that both are on disk: a
// replacement that was interrupted after that is finished at the next start.
const staged = ".staged"

// OwnApplication is [EnsureApplicationCertificate] for a certificate that may be replaced, as one
// of [LoadApplication] may.
func OwnApplication(dir, applicationURI string, hosts []string, now time.Time) (*Application, error) {
	a := &Application{
		files: [2]string{ApplicationCertificateFile(dir), filepath.Join(dir, applicationDir, applicationKeyFile)},
		uri:   applicationURI, now: time.Now, own: true, onReload: func(error) {},
	}
	err := a.finishReplacing()
	if err == nil {
		a.chain, a.key, err = EnsureApplicationCertificate(dir, applicationURI, hosts, now)
	}
	if err == nil {
		err = a.look(&a.seen)
	}
	return a, err
}

// Replace puts a certificate (DER) and its key in the place of those in use, on disk and then
// in memory. After a crash the files are of the old pair or of the new one.
func (a *Application) Replace(der []byte, key *rsa.PrivateKey) error {
	if a.files[0] == a.files[1] {
		return fmt.Errorf("pki: %s holds both certificate and key: give each a file, so that they can be replaced", a.files[0])
	}
	if err := checkApplicationCertificate(der, a.uri, a.now(), key); err != nil {
		return fmt.Errorf("pki: the new certificate: %w", err)
	}
	content := der
	if !a.own {
		content = encodeCertificate(der)
	}
	a.replacing.Lock()
	defer a.replacing.Unlock()
	if err := a.stage(content, key); err != nil {
		return errors.Join(err, a.unstage())
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if err := a.finishReplacing(); err != nil {
		if _, keyWaits := os.Lstat(a.files[1] + staged); keyWaits == nil {
			return errors.Join(err, a.unstage())
		}
		return fmt.Errorf("%w; the key is replaced already: make the file writable, and the next start finishes", err)
	}
	a.chain, a.key = der, key
	return nil
}

func (a *Application) stage(certificate []byte, key *rsa.PrivateKey) error {
	if err := errors.Join(a.finishReplacing(), a.unstage()); err != nil {
		return err
	}
	if err := writeKey(a.files[1]+staged, key); err != nil {
		return err
	}
	return writeNew(a.files[0]+staged, certificateMode, certificate)
}

func (a *Application) unstage() error {
	for _, file := range a.files { // The certificate first: it must never be staged with another key.
		if _, err := os.Lstat(file + staged); err != nil {
			continue
		}
		if err := errors.Join(os.Remove(file+staged), syncDir(filepath.Dir(file))); err != nil {
			return fmt.Errorf("pki: %w", err)
		}
	}
	return nil
}

func (a *Application) finishReplacing() error {
	if _, err := os.Lstat(a.files[0] + staged); err != nil {
		return nil //nolint:nilerr // Nothing is staged; what else is wrong shows when the files are read.
	}
	for _, file := range []string{a.files[1], a.files[0]} {
		if err := os.Rename(file+staged, file); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("pki: %w", err)
		}
		if err := syncDir(filepath.Dir(file)); err != nil {
			return err
		}
	}
	return nil
}
