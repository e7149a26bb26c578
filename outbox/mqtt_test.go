package outbox

import (
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"

	"github.com/eclipse/paho.golang/packets"
)

// answerWith is a broker of one connection that answers with these reason codes.
func answerWith(t *testing.T, connack, puback byte) *MQTT {
	listener, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	must(t, err)
	var serving sync.WaitGroup
	t.Cleanup(func() { _ = listener.Close(); serving.Wait() })
	serving.Go(func() {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		defer func() { _ = conn.Close() }()
		for p, err := packets.ReadPacket(conn); err == nil; p, err = packets.ReadPacket(conn) {
			var reply packets.Packet = &packets.Connack{ReasonCode: connack, Properties: &packets.Properties{}}
			if p.Type == packets.PUBLISH {
				reply = &packets.Puback{PacketID: p.PacketID(), ReasonCode: puback, Properties: &packets.Properties{}}
			}
			_, _ = reply.WriteTo(conn)
		}
	})
	return &MQTT{Address: listener.Addr().String(), TopicPrefix: "p"}
}

func TestRefusalOfMQTTIsNoAcknowledgement(t *testing.T) {
	const noSubscribers, badPassword, notAuthorized = 0x10, 0x86, 0x87
	for want, codes := range map[string][2]byte{
		"<nil>": {0, noSubscribers}, "refused the connection": {badPassword, 0}, "refused p/a": {0, notAuthorized},
	} {
		conn, err := answerWith(t, codes[0], codes[1]).sink("id", nativeFormat("test")).connect(t.Context())
		if err == nil {
			err = conn.send(t.Context(), oneEvent)
			conn.close()
		}
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%v, want %s", err, want)
		}
	}
}
