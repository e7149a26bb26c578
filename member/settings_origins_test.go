package member

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// loadOrigins loads a configuration file in DIR/etc, in which DIR stands for a directory.
func loadOrigins(t *testing.T, dir, text string, flags ...string) (*Settings, error) {
	t.Helper()
	file := filepath.Join(dir, "etc", "m1.yaml")
	writeFile(t, file, []byte(strings.ReplaceAll(`{member: m1, site: test, dataDir: DIR/var/data,
raft: {address: "127.0.0.1:1"}, grpc: {address: "127.0.0.1:2"}, http: {address: "127.0.0.1:3"}, opcua: {address: "127.0.0.1:4"},
tls: {ca: DIR/ca/ca.pem, cert: DIR/cert/m1.pem, key: DIR/key/m1.key},
outbox: {mqtt: {user: u, passwordFile: DIR/mqtt/password}},
origins: {`+text+"}}", "DIR", dir)))
	return LoadSettings(file, nil, flags)
}

func TestOriginSettingsAreChecked(t *testing.T) {
	dir := t.TempDir()
	writeFile(t, dir+"/vault/real.key", nil)
	must(t, os.MkdirAll(dir+"/var", 0o755))
	must(t, os.MkdirAll(dir+"/key", 0o755))
	must(t, os.Symlink(dir+"/vault/real.key", dir+"/key/m1.key"))
	must(t, os.Symlink(dir+"/var", dir+"/link"))
	for text, want := range map[string]string{
		"directories: [DIR/files, DIR/var/data2]": "",
		"directories: [/]":                        "origins.directories[0]: / contains dataDir",
		"directories: [DIR/files, DIR/var]":       "origins.directories[1]: DIR/var contains dataDir",
		"directories: [DIR/var/data/raft]":        "lies in dataDir",
		"directories: [DIR/files/../var]":         "contains dataDir",
		"directories: [DIR/link]":                 "contains dataDir",
		"directories: [DIR/link/data/later]":      "lies in dataDir",
		"directories: [DIR/etc]":                  "contains the configuration file",
		"directories: [DIR/key]":                  "contains tls.key",
		"directories: [DIR/vault]":                "contains tls.key",
		"directories: [DIR/cert]":                 "contains tls.cert",
		"directories: [DIR/mqtt]":                 "contains outbox.mqtt.passwordFile",
		"directories: [files]":                    "must be an absolute path",

		"directories: [DIR/c/x], cache: {dir: DIR/c}":                           "lies in origins.cache.dir",
		"directories: [DIR/s], secrets: [{name: a, file: DIR/s/a, hosts: [h]}]": "contains origins.secrets[0].file",

		`secrets: [{name: a, variable: A, hosts: [h, "h:1", "::1", "[::1]:22"]}]`:   "",
		"secrets: [{name: a, hosts: [h]}]":                                          "origins.secrets[0]: needs either file or variable",
		"secrets: [{name: a, file: f, variable: A, hosts: [h]}]":                    "origins.secrets[0]: needs either file or variable",
		"secrets: [{name: a, variable: hunter-2, hosts: [h]}]":                      "origins.secrets[0].variable: must be the name",
		"secrets: [{name: a, variable: QUORATE_A, hosts: [h]}]":                     "must not begin with QUORATE_",
		"secrets: [{name: a, file: f}]":                                             "origins.secrets[0].hosts: is missing",
		`secrets: [{name: a, file: f, hosts: ["https://h"]}]`:                       "origins.secrets[0].hosts[0]: must be HOST or HOST:PORT",
		"secrets: [{name: a, value: hunter-2}]":                                     "unknown key origins.secrets[0].value",
		"secrets: [{name: a, file: f, hosts: [h]}, {name: a, file: g, hosts: [h]}]": "origins.secrets[1].name: is the same",

		"cache: {contentBytes: 0}":       "origins.cache.contentBytes: must be from",
		"cache: {metadataBytes: -1}":     "origins.cache.metadataBytes: must be from",
		"health: {s3: {interval: 99ms}}": "origins.health.s3.interval: must be from 100ms to 1h0m0s",
		"health: {nfs: {timeout: 61s}}":  "origins.health.nfs.timeout: must be from",
		"health: {smb: {failures: 101}}": "origins.health.smb.failures: must be from",
		"health: {ftp: {failures: 1}}":   "unknown key origins.health.ftp",
	} {
		_, err := loadOrigins(t, dir, text)
		if want = strings.ReplaceAll(want, "DIR", dir); (err == nil) != (want == "") ||
			err != nil && (!strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter")) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
}

func TestOpenerIsToldTheMembersOwnFiles(t *testing.T) {
	dir := t.TempDir()
	s, err := loadOrigins(t, dir, "secrets: [{name: a, file: DIR/s/a, hosts: [h]}]", "origins.directories="+dir+"/a,"+dir+"/b")
	must(t, err)
	opener := s.opener()
	if !slices.Equal(opener.Directories, []string{dir + "/a", dir + "/b"}) || len(opener.Secrets) != 1 {
		t.Errorf("got %+v", opener)
	}
	for _, own := range []string{"var/data", "var/data/cache", "etc/m1.yaml", "key/m1.key", "ca/ca.pem", "mqtt/password", "s/a"} {
		if !slices.Contains(opener.Forbidden, filepath.Join(dir, own)) {
			t.Errorf("%s is not among %v", own, opener.Forbidden)
		}
	}
}
