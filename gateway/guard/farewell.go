package guard

import (
	"errors"
	"net"
	"slices"
)

// maxSecret bounds a farewell, in bytes.
const maxSecret = 256

// Listen calls heard with each datagram that comes to a HOST:PORT, until stop. A farewell is a
// datagram with the secret and nothing else. It needs no protection: it is sent only when what it
// proves is true.
func Listen(at string, heard func(secret []byte)) (stop func(), err error) {
	conn, err := net.ListenPacket("udp", at)
	if err != nil {
		return nil, err
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		datagram := make([]byte, maxSecret)
		for {
			n, _, err := conn.ReadFrom(datagram)
			if errors.Is(err, net.ErrClosed) {
				return
			}
			if err == nil {
				heard(slices.Clone(datagram[:n]))
			}
		}
	}()
	return func() {
		_ = conn.Close()
		<-done
	}, nil
}
