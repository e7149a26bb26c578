package member

import (
	"fmt"
	"net"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"

	"quorate/origins"
	"quorate/origins/cache"
	"quorate/origins/drivers"
)

// The ranges of the settings of origins. Those of health are the same as in an origin's own.
const (
	minCacheBytes     = cache.ChunkSize
	maxCacheBytes     = 1 << 50
	minOriginWait     = 100 * time.Millisecond
	maxOriginInterval = time.Hour
	maxOriginTimeout  = time.Minute
	maxOriginFailures = 100
	// resolveTimeout bounds the look at the links of origins.directories: a mount may hang.
	resolveTimeout = 2 * time.Second
)

var (
	variableForm = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]*$`)
	hostForm     = regexp.MustCompile(`^[A-Za-z0-9_]([A-Za-z0-9._-]{0,251}[A-Za-z0-9])?$`)
)

// originSettings say what origins may use of this member. They hold no secret, only where it is.
type originSettings struct {
	Directories pathList           `koanf:"directories"`
	Secrets     []secretSettings   `koanf:"secrets"`
	Cache       cacheSettings      `koanf:"cache"`
	Health      originTypeSettings `koanf:"health"`
}

// pathList is a list, or in the environment and in flags one text with commas.
type pathList []string

func parsePathList(from, to reflect.Type, value any) (any, error) {
	if from.Kind() != reflect.String || to != reflect.TypeFor[pathList]() {
		return value, nil
	}
	return strings.FieldsFunc(value.(string), func(r rune) bool { return r == ',' }), nil
}

type secretSettings struct {
	Name     string   `koanf:"name"     json:"name"`
	File     string   `koanf:"file"     json:"file,omitempty"`
	Variable string   `koanf:"variable" json:"variable,omitempty"`
	Hosts    []string `koanf:"hosts"    json:"hosts"`
}

type cacheSettings struct {
	Dir           string `koanf:"dir"`
	ContentBytes  int64  `koanf:"contentBytes"`
	MetadataBytes int64  `koanf:"metadataBytes"`
}

type originTypeSettings struct {
	Local healthSettings `koanf:"local"`
	NFS   healthSettings `koanf:"nfs"`
	SMB   healthSettings `koanf:"smb"`
	S3    healthSettings `koanf:"s3"`
	SFTP  healthSettings `koanf:"sftp"`
}

type healthSettings struct {
	Interval time.Duration `koanf:"interval"`
	Timeout  time.Duration `koanf:"timeout"`
	Failures int           `koanf:"failures"`
}

func (t *originTypeSettings) byType() map[string]*healthSettings {
	return map[string]*healthSettings{"local": &t.Local, "nfs": &t.NFS, "smb": &t.SMB, "s3": &t.S3, "sftp": &t.SFTP}
}

func defaultOriginSettings() originSettings {
	s := originSettings{Cache: cacheSettings{ContentBytes: cache.DefaultContentBytes, MetadataBytes: cache.DefaultMetadataBytes}}
	for kind, health := range s.Health.byType() {
		*health = healthSettings(origins.DefaultHealth(kind))
	}
	return s
}

func (s *Settings) cacheDir() string {
	if dir := s.Origins.Cache.Dir; dir != "" {
		return dir
	}
	return filepath.Join(s.DataDir, "cache")
}

func (s *Settings) checkOrigins(f *findings) {
	between(f, "origins.cache.contentBytes", s.Origins.Cache.ContentBytes, minCacheBytes, maxCacheBytes)
	between(f, "origins.cache.metadataBytes", s.Origins.Cache.MetadataBytes, minCacheBytes, maxCacheBytes)
	health := s.Origins.Health.byType()
	for _, kind := range sortedKeys(health) {
		key, h := "origins.health."+kind, health[kind]
		between(f, key+".interval", h.Interval, minOriginWait, maxOriginInterval)
		between(f, key+".timeout", h.Timeout, minOriginWait, maxOriginTimeout)
		between(f, key+".failures", h.Failures, 1, maxOriginFailures)
	}
	checkSecrets(f, "origins.secrets", s.Origins.Secrets)
	s.checkOriginDirectories(f)
}

func checkSecrets(f *findings, setting string, secrets []secretSettings) {
	for i, secret := range secrets {
		key := fmt.Sprintf("%s[%d]", setting, i)
		if first := slices.IndexFunc(secrets, func(o secretSettings) bool { return o.Name == secret.Name }); first < i {
			f.add(key+".name", "is the same as that of %s[%d]", setting, first)
		}
		secret.check(f, key)
	}
}

// check quotes no variable: who mistakes the key has put the secret itself there.
func (s secretSettings) check(f *findings, key string) {
	if !IDForm.MatchString(s.Name) {
		f.add(key+".name", "must match %s, got %q", IDForm, s.Name)
	}
	switch {
	case (s.File == "") == (s.Variable == ""):
		f.add(key, "needs either file or variable")
	case s.Variable != "" && !variableForm.MatchString(s.Variable):
		f.add(key+".variable", "must be the name of an environment variable")
	case strings.HasPrefix(s.Variable, "QUORATE_"):
		f.add(key+".variable", "must not begin with QUORATE_: those are settings")
	}
	if len(s.Hosts) == 0 {
		f.add(key+".hosts", "is missing: list the servers that may get the secret")
	}
	for i, host := range s.Hosts {
		name := host
		if CheckHostPort(host) == nil {
			name, _, _ = net.SplitHostPort(host)
		}
		if !hostForm.MatchString(name) && net.ParseIP(name) == nil {
			f.add(fmt.Sprintf("%s.hosts[%d]", key, i), "must be HOST or HOST:PORT, got %q", host)
		}
	}
}

func (s *Settings) checkOriginDirectories(f *findings) {
	if len(s.Origins.Directories) == 0 {
		return
	}
	own := s.ownPaths()
	for i, dir := range s.Origins.Directories {
		key := fmt.Sprintf("origins.directories[%d]", i)
		if !filepath.IsAbs(dir) {
			f.add(key, "must be an absolute path, got %q", dir)
			continue
		}
		var names []string
		if found := make(chan []string, 1); within(resolveTimeout, func() error { found <- spellings(dir); return nil }) == nil {
			names = <-found
		} else {
			names = []string{filepath.Clean(dir)} // The opener looks again when the mount answers.
		}
		if clash := clashOf(names, own); clash != "" {
			f.add(key, "%s %s: origins must not reach the member's own files; name a directory apart from them", dir, clash)
		}
	}
}

// clashOf says how a directory, by any of its names, meets one of the member's own paths.
func clashOf(names []string, own []ownPath) string {
	for _, o := range own {
		for _, name := range names {
			if drivers.Holds(name, o.path) {
				return fmt.Sprintf("contains %s (%s)", o.what, o.path)
			}
			if drivers.Holds(o.path, name) {
				return fmt.Sprintf("lies in %s (%s)", o.what, o.path)
			}
		}
	}
	return ""
}

// ownPath is a file or directory that no origin may reach.
type ownPath struct{ what, path string }

func (s *Settings) ownPaths() []ownPath {
	kafka, mqtt := s.Outbox.Kafka, s.Outbox.MQTT
	named := []ownPath{
		{"dataDir", s.DataDir}, {"origins.cache.dir", s.cacheDir()}, {"the configuration file", s.file},
		{"tls.key", s.TLS.Key}, {"tls.cert", s.TLS.Cert}, {"tls.ca", s.TLS.CA},
		{"opcua.key", s.OPCUA.Key}, {"opcua.cert", s.OPCUA.Cert}, {"opcua.ca", s.OPCUA.CA},
		{"outbox.kafka.passwordFile", kafka.PasswordFile}, {"outbox.mqtt.passwordFile", mqtt.PasswordFile},
		{"outbox.kafka.tls.key", kafka.TLS.Key}, {"outbox.kafka.tls.cert", kafka.TLS.Cert}, {"outbox.kafka.tls.ca", kafka.TLS.CA},
		{"outbox.mqtt.tls.key", mqtt.TLS.Key}, {"outbox.mqtt.tls.cert", mqtt.TLS.Cert}, {"outbox.mqtt.tls.ca", mqtt.TLS.CA},
	}
	for _, file := range s.TLS.CRL {
		named = append(named, ownPath{"tls.crl", file})
	}
	for i, secret := range s.Origins.Secrets {
		named = append(named, ownPath{fmt.Sprintf("origins.secrets[%d].file", i), secret.File})
	}
	for i, secret := range s.Gateway.Secrets {
		named = append(named, ownPath{fmt.Sprintf("gateway.secrets[%d].file", i), secret.File})
	}
	named = append(named, s.Alarms.secretFiles()...)
	named = append(named, ownPath{"the member's environment and memory", "/proc"})
	var all []ownPath
	for _, o := range named {
		for _, path := range spellings(o.path) {
			all = append(all, ownPath{o.what, path})
		}
	}
	return all
}

// spellings returns the absolute paths by which a file is known: as it is given, with the links of
// its directory resolved, and with all resolved. The file need not exist.
func spellings(path string) []string {
	if path == "" {
		return nil
	}
	absolute, err := filepath.Abs(path)
	if err != nil {
		return []string{path}
	}
	all := []string{absolute, filepath.Join(drivers.Resolve(filepath.Dir(absolute)), filepath.Base(absolute)), drivers.Resolve(absolute)}
	// After a link, .. leads elsewhere than Abs takes it to.
	if target, err := filepath.EvalSymlinks(path); err == nil {
		if target, err = filepath.Abs(target); err == nil {
			all = append(all, drivers.Resolve(target))
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// opener opens origins within what the settings allow.
func (s *Settings) opener() *drivers.Opener {
	opener := &drivers.Opener{Directories: s.Origins.Directories, Secrets: secretsOf(s.Origins.Secrets)}
	for _, own := range s.ownPaths() {
		opener.Forbidden = append(opener.Forbidden, own.path)
	}
	return opener
}
