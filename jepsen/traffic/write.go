package traffic

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"
	"google.golang.org/protobuf/types/known/durationpb"

	"quorate/gateway/plant"
	"quorate/jepsen/history"
	"quorate/jepsen/lab"
	"quorate/opcua/login"
	"quorate/opcua/session"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	writeShare = 0.1
	// registerAddress is where the members find the register.
	registerAddress = lab.ClientAddress + ":4850"
	// registerTag is the plant's variable that the writers count up.
	registerTag = "Line.Register"
	// writerName and writerPassword are the login of the writers.
	writerName, writerPassword = "writer", "counts up the register"
	// writerLimit is how long a writer waits for an answer, and writerConnect for a session.
	writerLimit   = 4 * time.Second
	writerConnect = 5 * time.Second
)

// register is the plant that has it, and the last number that a writer has drawn for it.
type register struct {
	*plant.Plant
	count atomic.Int64
}

func writes() Workload {
	return Workload{Name: "write", Setup: setUpWrites, Run: runWrites, Quiet: quietWrites, Final: nothingQuiet}
}

// setUpWrites starts the register, makes an operator, and has all further topologies name the
// register as their source.
func setUpWrites(ctx context.Context, e *Env) error {
	served, err := plant.Start(plant.Config{Address: registerAddress, Still: true, Written: func(from, _ string, value any) ua.StatusCode {
		e.Log.Mark(history.Mark{Kind: "landed", Member: e.memberAt(from), Text: from}, value)
		return ua.StatusOK
	}})
	if err != nil {
		return err
	}
	e.register, e.shape.source = &register{Plant: served}, true
	hash, err := login.Hash([]byte(writerPassword))
	if err != nil {
		return err
	}
	operator := &quoratev1.ChangeTrustRequest{RequestId: "writer", PutLogins: []*quoratev1.Login{{Name: writerName, Role: "operator", PasswordHash: hash}}}
	for {
		if _, err = quoratev1.NewTrustServiceClient(e.Group).ChangeTrust(ctx, operator); err == nil {
			return setUpTopology(ctx, e)
		}
		if !Rest(ctx, levelAgain) {
			return err
		}
	}
}

// registerSource is the register in a topology. Now and then its writeTime is another.
func registerSource(r *rand.Rand) *quoratev1.Source {
	writeTime := time.Second
	if r.IntN(16) == 0 {
		writeTime = 800 * time.Millisecond
	}
	return &quoratev1.Source{Id: "plc", Urls: []string{"opc.tcp://" + registerAddress}, Policy: "None", WriteTime: durationpb.New(writeTime)}
}

// memberAt returns the member whose session at the register that is, and else the host.
func (e *Env) memberAt(address string) string {
	host, _, _ := net.SplitHostPort(address)
	for _, m := range e.shape.members {
		if m.Address.String() == host {
			return m.ID
		}
	}
	return host
}

// runWrites counts up the register through every server.
func runWrites(ctx context.Context, e *Env) error {
	var all []func(context.Context) error
	for _, m := range e.shape.members {
		all = append(all, func(ctx context.Context) error {
			w, pace := &writer{env: e, member: m, client: "writer-" + m.ID}, e.pace(writeShare, len(e.shape.members))
			defer w.close()
			for pace.wait(ctx) {
				if w.write(ctx) != nil {
					Rest(ctx, levelAgain)
				}
			}
			return nil
		})
	}
	return together(ctx, all...)
}

// quietWrites has a write land through each server. Roles are still swapped, and servers are in
// maintenance, so it may take more than one.
func quietWrites(ctx context.Context, e *Env, as string) error {
	var all []func(context.Context) error
	for _, m := range e.shape.members {
		all = append(all, func(ctx context.Context) error {
			w := &writer{env: e, member: m, client: as}
			defer w.close()
			for {
				err := w.write(ctx)
				if err == nil || !Rest(ctx, levelAgain) {
					return succeeded("write through "+m.ID, err)
				}
			}
		})
	}
	return together(ctx, all...)
}

// writer writes through one server, each number once.
type writer struct {
	env     *Env
	member  *lab.Member
	client  string
	session *session.Session
	node    *ua.NodeID
}

func (w *writer) write(ctx context.Context) error {
	if w.session == nil {
		if err := w.connect(ctx); err != nil {
			w.close()
			return err
		}
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), writerLimit)
	defer cancel()
	value := w.env.register.count.Add(1)
	op := w.env.Log.Begin(history.Op{Client: w.client, Member: w.member.ID, Resource: "write", Kind: "write", Key: registerTag}, value)
	resp, err := session.Call[*ua.WriteResponse](ctx, w.session, &ua.WriteRequest{NodesToWrite: []*ua.WriteValue{{
		NodeID: w.node, AttributeID: ua.AttributeIDValue, Value: &ua.DataValue{EncodingMask: ua.DataValueValue, Value: ua.MustVariant(value)},
	}}})
	if err != nil || len(resp.Results) != 1 {
		err = errors.Join(errors.New("no result"), err)
		w.env.Log.End(op, history.Unknown, nil, err)
		w.close()
		return err
	}
	switch status := resp.Results[0]; status {
	case ua.StatusOK:
		w.env.Log.End(op, history.OK, nil, nil)
		return nil
	case ua.StatusBadTimeout, ua.StatusBadCommunicationError:
		w.env.Log.End(op, history.Unknown, nil, status)
	default:
		w.env.Log.End(op, history.Failed, nil, status)
	}
	return resp.Results[0]
}

// connect logs in, and looks up the register's namespace.
func (w *writer) connect(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, writerConnect)
	defer cancel()
	w.session, err = session.Open(ctx, w.member.OPCUA, session.Options{Policy: "None", User: writerName, Password: writerPassword, SessionTimeout: levelSession})
	if err != nil {
		return err
	}
	values, err := w.session.Read(ctx, ua.NewNumericNodeID(0, id.Server_NamespaceArray))
	if err != nil {
		return err
	}
	var uris []string
	if values[0].Value != nil {
		uris, _ = values[0].Value.Value().([]string)
	}
	index := slices.Index(uris, plant.Namespace)
	if index < 0 {
		return fmt.Errorf("%s has no namespace %s", w.member.ID, plant.Namespace)
	}
	w.node = ua.NewStringNodeID(uint16(index), registerTag)
	return nil
}

func (w *writer) close() {
	if w.session != nil {
		w.session.Close()
		w.session = nil
	}
}
