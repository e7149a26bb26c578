package member

import (
	"crypto/tls"
	"fmt"
	"regexp"
	"strings"

	"quorate/node"
	"quorate/outbox"
)

var (
	kafkaTopicForm = regexp.MustCompile(`^[a-zA-Z0-9._-]{1,249}$`)
	mqttPrefixForm = regexp.MustCompile(`^[a-zA-Z0-9._-]{1,64}(/[a-zA-Z0-9._-]{1,64}){0,7}$`)
)

// outboxSettings name the brokers that are told of devices. They hold no password, only its file.
type outboxSettings struct {
	Kafka kafkaSettings `koanf:"kafka"`
	MQTT  mqttSettings  `koanf:"mqtt"`
}

type kafkaSettings struct {
	Brokers      []string          `koanf:"brokers"`
	Topic        string            `koanf:"topic"`
	NCMP         bool              `koanf:"ncmp"`
	User         string            `koanf:"user"`
	PasswordFile string            `koanf:"passwordFile"`
	Mechanism    string            `koanf:"mechanism"`
	TLS          brokerTLSSettings `koanf:"tls"`
}

// brokers takes the list apart where it is one text, as it is in the environment and in flags.
func (k kafkaSettings) brokers() []string {
	return strings.FieldsFunc(strings.Join(k.Brokers, ","), func(r rune) bool { return r == ',' })
}

type mqttSettings struct {
	Broker       string            `koanf:"broker"`
	TopicPrefix  string            `koanf:"topicPrefix"`
	User         string            `koanf:"user"`
	PasswordFile string            `koanf:"passwordFile"`
	TLS          brokerTLSSettings `koanf:"tls"`
}

type brokerTLSSettings struct {
	Enabled bool   `koanf:"enabled"`
	CA      string `koanf:"ca"`
	Cert    string `koanf:"cert"`
	Key     string `koanf:"key"`
}

func defaultOutboxSettings() outboxSettings {
	return outboxSettings{
		Kafka: kafkaSettings{Topic: "quorate-device-events", Mechanism: outbox.Scram512},
		MQTT:  mqttSettings{TopicPrefix: "quorate/devices"},
	}
}

func (s *Settings) checkOutbox(f *findings) {
	k, m := s.Outbox.Kafka, s.Outbox.MQTT
	for _, broker := range k.brokers() {
		if err := CheckHostPort(broker); err != nil {
			f.add("outbox.kafka.brokers", "%v", err)
		}
	}
	if k.NCMP && len(k.brokers()) == 0 {
		f.add("outbox.kafka.ncmp", "needs outbox.kafka.brokers")
	}
	if !kafkaTopicForm.MatchString(k.Topic) && (k.Topic != "" || !k.NCMP) {
		f.add("outbox.kafka.topic", "must be 1 to 249 letters, digits, '.', '_' or '-', or empty with outbox.kafka.ncmp")
	}
	oneOf(f, "outbox.kafka.mechanism", k.Mechanism, outbox.Plain, outbox.Scram256, outbox.Scram512)
	if k.User != "" && k.PasswordFile == "" {
		f.add("outbox.kafka.user", "needs outbox.kafka.passwordFile")
	}
	k.TLS.checkLogin(f, "outbox.kafka", k.User, k.PasswordFile)
	if err := CheckHostPort(m.Broker); m.Broker != "" && err != nil {
		f.add("outbox.mqtt.broker", "%v", err)
	}
	if !mqttPrefixForm.MatchString(m.TopicPrefix) {
		f.add("outbox.mqtt.topicPrefix", "must be 1 to 8 levels of 1 to 64 letters, digits, '.', '_' or '-', such as quorate/devices")
	}
	m.TLS.checkLogin(f, "outbox.mqtt", m.User, m.PasswordFile)
}

func (t brokerTLSSettings) checkLogin(f *findings, key, user, passwordFile string) {
	if passwordFile != "" && user == "" {
		f.add(key+".passwordFile", "needs %s.user", key)
	}
	if !t.Enabled && t != (brokerTLSSettings{}) {
		f.add(key+".tls.enabled", "must be true where files for TLS are given")
	}
	if (t.Cert == "") != (t.Key == "") {
		f.add(key+".tls.cert", "and %s.tls.key are given both or neither", key)
	}
}

// login reads the files now, so that a wrong one is found at the start and not at an election.
func (t brokerTLSSettings) login(key, user, passwordFile string) (outbox.Login, error) {
	login := outbox.Login{User: user, PasswordFile: passwordFile}
	if _, err := login.Password(); err != nil {
		return login, fmt.Errorf("%s.passwordFile: %w", key, err)
	}
	if !t.Enabled {
		return login, nil
	}
	var err error
	if login.TLS, err = trusting(t.CA); err != nil {
		return login, fmt.Errorf("%s.tls.ca: %w", key, err)
	}
	if t.Cert != "" {
		pair, err := tls.LoadX509KeyPair(t.Cert, t.Key)
		if err != nil {
			return login, fmt.Errorf("%s.tls.cert: %w", key, err)
		}
		login.TLS.Certificates = []tls.Certificate{pair}
	}
	return login, nil
}

func (p *parts) addOutbox(cfg *node.Config) error {
	c := outbox.Config{Site: p.settings.Site, Logger: cfg.Logger, Metrics: cfg.Metrics}
	if k := p.settings.Outbox.Kafka; len(k.brokers()) > 0 {
		login, err := k.TLS.login("outbox.kafka", k.User, k.PasswordFile)
		if err != nil {
			return err
		}
		c.Kafka = &outbox.Kafka{Brokers: k.brokers(), Topic: k.Topic, NCMP: k.NCMP, Login: login, Mechanism: k.Mechanism}
	}
	if m := p.settings.Outbox.MQTT; m.Broker != "" {
		login, err := m.TLS.login("outbox.mqtt", m.User, m.PasswordFile)
		if err != nil {
			return err
		}
		c.MQTT = &outbox.MQTT{Address: m.Broker, TopicPrefix: m.TopicPrefix, Login: login}
	}
	o, err := outbox.New(c)
	if err != nil {
		return err
	}
	cfg.Duties = append(cfg.Duties, o.Duty)
	return nil
}
