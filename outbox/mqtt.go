package outbox

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/url"
	"strings"
	"unicode"

	"github.com/eclipse/paho.golang/packets"
)

const (
	// maxInFlight bounds the messages that wait for their acknowledgements; a broker may allow fewer.
	maxInFlight = 256
	// firstFailure is the lowest reason code of MQTT 5 that means a failure.
	firstFailure = 0x80
)

// MQTT is a broker of MQTT 5.
type MQTT struct {
	// Address is HOST:PORT.
	Address string
	// TopicPrefix is followed by a slash and the percent-encoded id of a device.
	TopicPrefix string
	Login
}

// mqttConnection writes packets itself: paho's client either waits for each acknowledgement or tells
// of none, and the outbox needs many messages under way, in order, and all of them acknowledged.
type mqttConnection struct {
	conn   net.Conn
	io     *bufio.ReadWriter
	prefix string
	format format
	window int
}

func (m *MQTT) sink(clientID string, f format) *sink {
	return &sink{name: "mqtt", connect: func(ctx context.Context) (connection, error) {
		password, err := m.Password()
		if err != nil {
			return nil, err
		}
		dial := (&net.Dialer{}).DialContext
		if m.TLS != nil {
			dial = (&tls.Dialer{Config: m.TLS}).DialContext
		}
		conn, err := dial(ctx, "tcp", m.Address)
		if err != nil {
			return nil, err
		}
		c := &mqttConnection{conn, bufio.NewReadWriter(bufio.NewReader(conn), bufio.NewWriter(conn)), m.TopicPrefix + "/", f, maxInFlight}
		defer context.AfterFunc(ctx, c.close)()
		// No keep-alive: a connection that a broker has dropped is made anew when there is something to send.
		if err := c.greet(&packets.Connect{
			ProtocolName: "MQTT", ProtocolVersion: 5, ClientID: clientID, CleanStart: true, Properties: &packets.Properties{},
			UsernameFlag: m.User != "", Username: m.User, PasswordFlag: password != "", Password: []byte(password),
		}); err != nil {
			c.close()
			return nil, err
		}
		return c, nil
	}}
}

func (c *mqttConnection) greet(connect *packets.Connect) error {
	if _, err := connect.WriteTo(c.io); err != nil {
		return err
	}
	ack, err := answer[*packets.Connack](c)
	if err != nil {
		return err
	}
	if ack.ReasonCode >= firstFailure {
		return fmt.Errorf("the broker refused the connection: %s", ack.Reason())
	}
	p := ack.Properties
	if p.MaximumQOS != nil && *p.MaximumQOS == 0 || p.RetainAvailable != nil && *p.RetainAvailable == 0 {
		return errors.New("the broker must allow QoS 1 and retained messages")
	}
	if p.ReceiveMaximum != nil {
		c.window = max(1, min(c.window, int(*p.ReceiveMaximum)))
	}
	return nil
}

// answer sends what was written and reads the next packet, which has to be a P.
func answer[P packets.Packet](c *mqttConnection) (none P, err error) {
	if err := c.io.Flush(); err != nil {
		return none, err
	}
	packet, err := packets.ReadPacket(c.io)
	if err != nil {
		return none, err
	}
	switch content := packet.Content.(type) {
	case P:
		return content, nil
	case *packets.Disconnect:
		return none, fmt.Errorf("the broker ended the connection: %s", content.Reason())
	}
	return none, fmt.Errorf("the broker sent an unexpected %s", packet.PacketType())
}

func (c *mqttConnection) send(ctx context.Context, events []event) error {
	defer context.AfterFunc(ctx, c.close)()
	for len(events) > 0 {
		waiting := map[uint16]string{}
		for ; len(events) > 0 && len(waiting) < c.window; events = events[1:] {
			m, err := c.format(events[0])
			if err != nil {
				return err
			}
			p := publishOf(c.prefix+percentEncoded(events[0].GetId()), m)
			p.PacketID = uint16(len(waiting) + 1) //nolint:gosec // At most maxInFlight.
			waiting[p.PacketID] = p.Topic
			if _, err := p.WriteTo(c.io); err != nil {
				return err
			}
		}
		for len(waiting) > 0 {
			ack, err := answer[*packets.Puback](c)
			if err != nil {
				return err
			}
			if ack.ReasonCode >= firstFailure {
				return fmt.Errorf("the broker refused %s: %s", waiting[ack.PacketID], ack.Reason())
			}
			delete(waiting, ack.PacketID)
		}
	}
	return nil
}

func publishOf(topic string, m *message) *packets.Publish {
	p := &packets.Publish{Topic: topic, QoS: 1, Retain: true, Payload: m.data, Properties: &packets.Properties{}}
	if m.data != nil {
		p.Properties.ContentType = contentType
	}
	for _, a := range m.attributes {
		p.Properties.User = append(p.Properties.User, packets.User{Key: a.name, Value: mqttText(a.value)})
	}
	return p
}

// percentEncoded leaves only letters, digits and "-._~" of ASCII as they are.
func percentEncoded(text string) string { return strings.ReplaceAll(url.QueryEscape(text), "+", "%20") }

// mqttText percent-encodes a text with a non-character of Unicode. A broker may hang up on one, and
// a single device would hold up all others.
func mqttText(text string) string {
	if !strings.ContainsFunc(text, func(r rune) bool { return r > unicode.MaxLatin1 && unicode.Is(unicode.Noncharacter_Code_Point, r) }) {
		return text
	}
	return strings.ReplaceAll(percentEncoded(text), "%2F", "/")
}

func (c *mqttConnection) close() { _ = c.conn.Close() }
