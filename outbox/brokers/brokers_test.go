// Package brokers tests the outbox from outside: three processes, kfake and mosquitto, both brokers
// over TLS and with a password.
package brokers

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"sync"
	"testing"

	"github.com/eclipse/paho.golang/packets"
	"github.com/eclipse/paho.golang/paho"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"quorate/devgroup"
	"quorate/testkit"
)

const (
	login, password = "plant", "a-password-of-the-test"
	topic           = "quorate-device-events"
)

func TestMain(m *testing.M) { os.Exit(devgroup.RunTests(m)) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// secrets are files in dir, and their TLS for both sides.
type secrets struct {
	dir string
	tls *tls.Config
}

func newSecrets(t *testing.T) secrets {
	c := testkit.NewCertificate(t, "urn:broker", nil, testkit.RSAKey(t, 2048), func(c *x509.Certificate) {
		c.IPAddresses, c.ExtKeyUsage = []net.IP{net.IPv4(127, 0, 0, 1)}, []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}
	})
	key, err := x509.MarshalPKCS8PrivateKey(c.Key)
	must(t, err)
	s := secrets{t.TempDir(), &tls.Config{RootCAs: x509.NewCertPool(), Certificates: []tls.Certificate{{Certificate: [][]byte{c.Raw}, PrivateKey: c.Key}}}}
	s.tls.RootCAs.AddCert(c.Certificate)
	s.write(t, "cert", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw})))
	s.write(t, "key", string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})))
	s.write(t, "password", password+"\n")
	return s
}

func (s secrets) path(name string) string { return filepath.Join(s.dir, name) }

func (s secrets) write(t *testing.T, name, text string) {
	must(t, os.WriteFile(s.path(name), []byte(text), 0o600))
}

func (s secrets) settings(key string) []string {
	return []string{key + ".user=" + login, key + ".passwordFile=" + s.path("password"), key + ".tls.enabled=true", key + ".tls.ca=" + s.path("cert")}
}

func startMosquitto(t *testing.T, s secrets, port int) (address string) {
	program, err := exec.LookPath("mosquitto")
	if err != nil {
		program, err = exec.LookPath("/usr/sbin/mosquitto")
	}
	if err != nil && os.Getenv("CI") != "true" {
		t.Skip("mosquitto is missing: apt-get install mosquitto")
	}
	must(t, err)
	me, err := user.Current()
	must(t, err)
	must(t, exec.CommandContext(t.Context(), "mosquitto_passwd", "-b", "-c", s.path("users"), login, password).Run())
	s.write(t, "conf", fmt.Sprintf("user %s\nmax_queued_messages 1000000\nset_tcp_nodelay true\npassword_file %s\nlistener %d 127.0.0.1\ncertfile %s\nkeyfile %s\n",
		me.Username, s.path("users"), port, s.path("cert"), s.path("key")))
	broker := exec.CommandContext(t.Context(), program, "-c", s.path("conf"))
	must(t, broker.Start())
	t.Cleanup(func() { _ = broker.Wait() })
	return fmt.Sprintf("127.0.0.1:%d", port)
}

func subscribe(t *testing.T, s secrets, address, name string) *consumer {
	c := newConsumer(name)
	var conn net.Conn
	testkit.Eventually(t, "mosquitto listens", func() bool {
		var err error
		conn, err = (&tls.Dialer{Config: s.tls}).DialContext(t.Context(), "tcp", address)
		return err == nil
	})
	client := paho.NewClient(paho.ClientConfig{Conn: packets.NewThreadSafeConn(conn), OnPublishReceived: []func(paho.PublishReceived) (bool, error){
		func(r paho.PublishReceived) (bool, error) {
			c.take(r.Packet.Properties.User.Get("id"), r.Packet.Payload)
			return true, nil
		},
	}})
	_, err := client.Connect(t.Context(), &paho.Connect{ClientID: name, CleanStart: true, KeepAlive: 600, UsernameFlag: true, Username: login, PasswordFlag: true, Password: []byte(password)})
	must(t, err)
	c.cutOff = client.Done()
	t.Cleanup(func() { _ = client.Disconnect(&paho.Disconnect{}) })
	_, err = client.Subscribe(t.Context(), &paho.Subscribe{Subscriptions: []paho.SubscribeOptions{{Topic: "quorate/devices/+", QoS: 1}}})
	must(t, err)
	return c
}

func startKafka(t *testing.T, s secrets, port int) (address string, c *consumer) {
	cluster, err := kfake.NewCluster(kfake.Ports(port), kfake.SeedTopics(4, topic), kfake.TLS(s.tls), kfake.EnableSASL(), kfake.Superuser("SCRAM-SHA-512", login, password))
	must(t, err)
	t.Cleanup(cluster.Close)
	address, c = cluster.ListenAddrs()[0], newConsumer("kafka")
	client, err := kgo.NewClient(kgo.SeedBrokers(address), kgo.DialTLSConfig(s.tls), kgo.SASL(scram.Auth{User: login, Pass: password}.AsSha512Mechanism()),
		kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	must(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	var reading sync.WaitGroup
	reading.Go(func() {
		for ctx.Err() == nil {
			for _, r := range client.PollFetches(ctx).Records() {
				for _, h := range r.Headers {
					if h.Key == "ce_id" {
						c.take(string(h.Value), r.Value)
					}
				}
			}
		}
	})
	t.Cleanup(func() {
		cancel()
		reading.Wait()
		client.Close()
	})
	return address, c
}
