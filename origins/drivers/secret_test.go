package drivers

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func write(t *testing.T, name, text string) {
	t.Helper()
	must(t, os.MkdirAll(filepath.Dir(name), 0o755))
	must(t, os.WriteFile(name, []byte(text), 0o600))
}

func TestSecretIsForItsHostsAlone(t *testing.T) {
	o := &Opener{Secrets: []Secret{
		{Name: "other", Hosts: []string{"other.test"}},
		{Name: "nas", Hosts: []string{"nas.test", "backup.test:2222", "plain.test:22", "::1", "[fd00::1]:22", "", "*"}},
	}}
	for address, given := range map[string]bool{
		"nas.test": true, "nas.test:2022": true, "NAS.test": true, "backup.test:2222": true, "plain.test": true,
		"[::1]:22": true, "[::1]": true, "[fd00::1]": true,
		"other.test": false, "backup.test": false, "backup.test:222": false, "plain.test:23": false, "[fd00::1]:23": false,
		"nas.test.other.test": false, "my-nas.test": false, "a.nas.test": false, "nas": false, "nas.test.": false,
		"nas.test@other.test": false, "nas.test:22@other.test": false, "nas.test:22.other.test": false,
		"bac\u212aup.test:2222": false, "": false, ":22": false,
	} {
		secret, err := o.secret("sftp.keySecret", "nas", address, "22")
		if (secret != nil) != given || (err == nil) != given || !given && !strings.Contains(err.Error(), "origins.secrets") {
			t.Errorf("%q: given is %v, with %v", address, secret != nil, err)
		}
	}
	_, err := o.secret("sftp.keySecret", "hunter2", "nas.test", "22")
	if err == nil || !strings.Contains(err.Error(), "sftp.keySecret") || strings.Contains(err.Error(), "hunter2") {
		t.Errorf("a password in place of a name: %v", err)
	}
}

func TestSecretIsReadEachTime(t *testing.T) {
	file := Secret{Name: "nas", File: filepath.Join(t.TempDir(), "secret")}
	variable := Secret{Name: "nas", Variable: "QUORATE_TEST_OF_SECRETS"}
	for _, s := range []Secret{file, variable, {Name: "nas", File: t.TempDir()}} {
		if _, err := s.read("origins.secrets"); err == nil || !strings.Contains(err.Error(), `"nas" of this member's setting origins.secrets`) {
			t.Errorf("a secret that is not there: %v", err)
		}
	}
	longest := strings.Repeat("x", MaxSecretBytes)
	for text, want := range map[string]string{
		"hunter2": "hunter2", "hunter2\n": "hunter2", "\ufeffhunter2\r\n": "hunter2", " hunter2 \n": " hunter2 ",
		"two\nlines\n\n": "two\nlines\n", longest + "\n": longest,
		"": "", "\r\n": "", "hunter2" + longest: "", "\xff\xfehunter2": "",
	} {
		write(t, file.File, text)
		t.Setenv(variable.Variable, text)
		for _, s := range []Secret{file, variable} {
			got, err := s.read("origins.secrets")
			if got != want || (err != nil) != (want == "") || err != nil && strings.Contains(err.Error(), "hunter2") {
				t.Errorf("%.20q: got %.20q, %v", text, got, err)
			}
		}
	}
}
