package outbox

import (
	"context"
	"fmt"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

// The SASL mechanisms by which a user logs in to Kafka.
const (
	Plain    = "plain"
	Scram256 = "scram-sha-256"
	Scram512 = "scram-sha-512"
)

// Kafka is a cluster, and what is exchanged with it.
type Kafka struct {
	Brokers []string
	// Topic takes Quorate's own events; empty means that none are sent.
	Topic string
	// NCMP sends NCMP's events and takes its reports, on its topics.
	NCMP bool
	Login
	Mechanism string
}

// client makes a client that ends with ctx.
func (k *Kafka) client(ctx context.Context, options ...kgo.Opt) (*kgo.Client, error) {
	password, err := k.Password()
	if err != nil {
		return nil, err
	}
	options = append(options, kgo.WithContext(ctx), kgo.SeedBrokers(k.Brokers...), kgo.ClientID("quorate"), kgo.DisableClientMetrics())
	if k.TLS != nil {
		options = append(options, kgo.DialTLSConfig(k.TLS))
	}
	switch {
	case k.User == "":
	case k.Mechanism == Plain:
		options = append(options, kgo.SASL(plain.Auth{User: k.User, Pass: password}.AsMechanism()))
	case k.Mechanism == Scram256:
		options = append(options, kgo.SASL(scram.Auth{User: k.User, Pass: password}.AsSha256Mechanism()))
	default:
		options = append(options, kgo.SASL(scram.Auth{User: k.User, Pass: password}.AsSha512Mechanism()))
	}
	return kgo.NewClient(options...)
}

type kafkaConnection struct {
	client *kgo.Client
	format format
	// abandon ends the client's requests. It would wait for the answer to one that is under way for
	// however long the broker is gone.
	abandon func()
	closed  sync.Once
}

func (k *Kafka) sink(name, transactionalID, topic string, f format) *sink {
	return &sink{name: name, connect: func(ctx context.Context) (connection, error) {
		life, abandon := context.WithCancel(context.Background())
		defer context.AfterFunc(ctx, abandon)()
		client, err := k.client(life, kgo.TransactionalID(transactionalID), kgo.DefaultProduceTopic(topic))
		if err != nil {
			abandon()
			return nil, err
		}
		c := &kafkaConnection{client: client, format: f, abandon: abandon}
		// Taking the id begins a new epoch, and aborts what its former holder left open.
		if err = client.Ping(ctx); err == nil {
			_, _, err = client.ProducerID(ctx)
		}
		if err != nil {
			c.close()
			return nil, err
		}
		return c, nil
	}}
}

func (c *kafkaConnection) send(ctx context.Context, events []event) error {
	records := make([]*kgo.Record, 0, len(events))
	for _, e := range events {
		m, err := c.format(e)
		if err != nil {
			return err
		}
		if m != nil {
			records = append(records, recordOf(e.GetId(), m))
		}
	}
	if len(records) == 0 {
		return nil
	}
	// Only closing the client fails records that a broker may have got.
	defer context.AfterFunc(ctx, c.close)()
	if err := c.client.BeginTransaction(); err != nil {
		return err
	}
	if results := c.client.ProduceSync(ctx, records...); results.FirstErr() != nil {
		return fmt.Errorf("topic %s: %w", results[0].Record.Topic, results.FirstErr())
	}
	return c.client.EndTransaction(ctx, kgo.TryCommit)
}

func recordOf(device string, m *message) *kgo.Record {
	r := &kgo.Record{Key: []byte(device), Value: m.data, Headers: make([]kgo.RecordHeader, 0, len(m.attributes)+1)}
	for _, a := range m.attributes {
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: "ce_" + a.name, Value: []byte(a.value)})
	}
	if m.data != nil {
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: "content-type", Value: []byte(contentType)})
	}
	return r
}

func (c *kafkaConnection) close() {
	c.abandon()
	c.closed.Do(c.client.Close)
}
