package member

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"quorate/node"
)

func TestWrongOutboxSettingsAreNamed(t *testing.T) {
	empty, secret := settingsFile(t, ""), settingsFile(t, "sesame\n")
	const mqtt = "mqtt.broker=127.0.0.1:1 "
	for flags, key := range map[string]string{
		"kafka.brokers=127.0.0.1:1,nowhere":             "kafka.brokers",
		"kafka.ncmp=true":                               "kafka.ncmp",
		"kafka.topic=a/b":                               "kafka.topic",
		"kafka.mechanism=md5":                           "kafka.mechanism",
		"kafka.user=u":                                  "kafka.user",
		"kafka.tls.ca=file":                             "kafka.tls.enabled",
		"mqtt.broker=nowhere":                           "mqtt.broker",
		"mqtt.topicPrefix=a/#":                          "mqtt.topicPrefix",
		"mqtt.passwordFile=file":                        "mqtt.passwordFile",
		"mqtt.tls.enabled=true mqtt.tls.key=file":       "mqtt.tls.cert",
		mqtt + "mqtt.user=u mqtt.passwordFile=" + empty: "mqtt.passwordFile",
		mqtt + "mqtt.user=u mqtt.passwordFile=" + filepath.Join(t.TempDir(), "none"):           "mqtt.passwordFile",
		mqtt + "mqtt.tls.enabled=true mqtt.tls.ca=" + secret:                                   "mqtt.tls.ca",
		mqtt + "kafka.brokers=127.0.0.1:1,127.0.0.1:2 mqtt.user=u mqtt.passwordFile=" + secret: "",
	} {
		s, err := LoadSettings(settingsFile(t, memberYAML), nil, strings.Fields("outbox."+strings.ReplaceAll(flags, " ", " outbox.")))
		shown := ""
		if err == nil {
			err, shown = (&parts{settings: s}).addOutbox(&node.Config{}), fmt.Sprint(s.Effective())
		}
		if text := fmt.Sprint(err); (err == nil) != (key == "") || key != "" && !strings.Contains(text, "outbox."+key+": ") || strings.Contains(text+shown, "sesame") {
			t.Errorf("%s: %v, want an error of %q and no password", flags, err, key)
		}
	}
}
