package places

import (
	"net"
	"testing"
	"time"

	"quorate/testkit"
)

// arrivals is a listener of lines.
type arrivals struct {
	net.Listener
	lines chan net.Conn
}

func (a arrivals) Accept() (net.Conn, error) {
	if conn, ok := <-a.lines; ok {
		return conn, nil
	}
	return nil, net.ErrClosed
}

func (a arrivals) Close() error {
	close(a.lines)
	return nil
}

func TestACrowdStandsInLineAndOthersPassIt(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		const many = 2 * crowdWaiting
		inner, lines := arrivals{lines: make(chan net.Conn, many+1)}, make([]line, many)
		for i := range lines {
			lines[i].from = "1"
			inner.lines <- &lines[i]
		}
		other := &line{from: "2"}
		inner.lines <- other
		l, began := NewTable(Limits{}).Listen(inner), time.Now()
		accept := func() net.Conn {
			conn, err := l.Accept()
			if err != nil {
				t.Fatal(err)
			}
			return conn.(*Conn).Conn
		}
		for accept() != other {
		}
		if took := time.Since(began); took > 0 || !lines[many-1].closed {
			t.Errorf("the other address waited %v; the last of the crowd is closed: %v", took, lines[many-1].closed)
		}
		for range 100 {
			accept()
		}
		if took := time.Since(began); took < 99*crowdPause {
			t.Errorf("a hundred of the crowd came in %v", took)
		}
		if err := l.Close(); err != nil || !lines[crowdWaiting].closed {
			t.Errorf("the line is left open: %v", err)
		}
	})
}

func TestACrowdThatPushesOutItselfComesSlowly(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		const room, more = 2 * crowd, 100
		inner := arrivals{lines: make(chan net.Conn, 1)}
		l := NewTable(Limits{Strangers: room}).Listen(inner)
		defer l.Close()
		letIn := func(n int) time.Duration {
			began := time.Now()
			for range n {
				inner.lines <- &line{from: "1"}
				if _, err := l.Accept(); err != nil {
					t.Fatal(err)
				}
			}
			return time.Since(began)
		}
		if took := letIn(room); took > room*crowdPause {
			t.Errorf("while there was room, %d came in %v", room, took)
		}
		// The line may move on before Accept has pushed somebody out: then the next one waits for that.
		if took := letIn(more); took < (more/2-1)*replacePause {
			t.Errorf("%d replaced as many in %v", more, took)
		}
	})
}
