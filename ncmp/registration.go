package ncmp

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	quoratev1 "quorate/proto/quorate/v1"
)

// The limits of DeviceService. A request may take several calls, and is checked before the first.
const (
	maxBatch         = 1000
	maxBatchBytes    = 256 << 10
	maxIDBytes       = 128
	maxPropertyBytes = 512
)

// registration is the body of both registering paths. What is about models is read and not kept.
type registration struct {
	Plugin      string          `json:"dmiPlugin"`
	DataPlugin  string          `json:"dmiDataPlugin"`
	ModelPlugin string          `json:"dmiModelPlugin"`
	Created     []cmHandle      `json:"createdCmHandles"`
	Updated     []cmHandle      `json:"updatedCmHandles"`
	Removed     []string        `json:"removedCmHandles"`
	Upgraded    json.RawMessage `json:"upgradedCmHandles"`
}

type cmHandle struct {
	ID           string             `json:"cmHandle"`
	Private      map[string]*string `json:"cmHandleProperties"`
	Public       map[string]*string `json:"publicCmHandleProperties"`
	Level        string             `json:"trustLevel"`
	AlternateID  string             `json:"alternateId"`
	ModuleSetTag string             `json:"moduleSetTag"`
	DataProducer string             `json:"dataProducerIdentifier"`
}

func checkID(field, id string) error {
	if id == "" || len(id) > maxIDBytes || !utf8.ValidString(id) || strings.ContainsFunc(id, unicode.IsControl) {
		return invalid(field, "%.64q must be 1 to %d bytes of UTF-8 without control characters", id, maxIDBytes)
	}
	return nil
}

// merged returns properties with changes, of which null removes one, and the bytes they count for.
func merged(known map[string]string, changes map[string]*string) (all map[string]string, size int) {
	all = map[string]string{}
	maps.Copy(all, known)
	for name, value := range changes {
		if delete(all, name); value != nil {
			all[name] = *value
		}
	}
	for name, value := range all {
		size += len(name) + len(value)
	}
	return all, size
}

// over returns the registration that a handle makes of a device, which is nil for a new one.
func (h cmHandle) over(field string, known *quoratev1.Device) (*quoratev1.DeviceRegistration, error) {
	level, err := parseLevel(field+".trustLevel", h.Level)
	if err != nil {
		return nil, err
	}
	public, publicBytes := merged(known.GetProperties(), h.Public)
	private, privateBytes := merged(known.GetPrivateProperties(), h.Private)
	if size := len(known.GetClass()) + publicBytes + privateBytes; size > maxPropertyBytes {
		return nil, invalid(field, "cmHandleProperties and publicCmHandleProperties would have %d bytes, more than the %d allowed", size, maxPropertyBytes)
	}
	return &quoratev1.DeviceRegistration{Id: h.ID, Level: level, Class: known.GetClass(), Properties: public, PrivateProperties: private}, nil
}

// finder returns what looks a device up, as of now or later, and gives nil for an unknown one.
func (c *call) finder(ctx context.Context) (func(id string) (*quoratev1.Device, error), error) {
	if c.who.Adapter {
		// It may list its own devices, and get none.
		own := map[string]*quoratev1.Device{}
		err := c.each(ctx, c.who.Name, 0, func(d *quoratev1.Device) { own[d.GetId()] = d })
		return func(id string) (*quoratev1.Device, error) { return own[id], nil }, err
	}
	now, err := c.devices.ListDevices(ctx, &quoratev1.ListDevicesRequest{PageSize: 1})
	read := &quoratev1.ReadOptions{Consistency: quoratev1.Consistency_CONSISTENCY_LOCAL, MinRevision: now.GetHeader().GetRevision()}
	return func(id string) (*quoratev1.Device, error) {
		d, err := c.device(ctx, id, read)
		if status.Code(err) == codes.NotFound {
			err = nil
		}
		return d, err
	}, err
}

// plan checks every handle of a request, and returns the devices to register.
func (c *call) plan(ctx context.Context, adapter string, body *registration) ([]*quoratev1.DeviceRegistration, error) {
	find, err := c.finder(ctx)
	if err != nil {
		return nil, err
	}
	seen := map[string]bool{}
	look := func(field, id string, mustExist bool) (*quoratev1.Device, error) {
		if err := checkID(field, id); err != nil {
			return nil, err
		}
		if seen[id] {
			return nil, invalid(field, "%q is named twice: name it once in a request", id)
		}
		seen[id] = true
		d, err := find(id)
		switch {
		case err != nil:
			return nil, err
		case d == nil && mustExist:
			return nil, status.Errorf(codes.NotFound, "%s: there is no CM handle %q", field, id)
		case d != nil && d.GetAdapter() != adapter:
			return nil, status.Errorf(codes.FailedPrecondition, "%s: %q is of adapter %s: remove it there first", field, id, d.GetAdapter())
		case !mustExist && d != nil:
			// It is created anew, but for its class, which NCMP has no word for.
			return &quoratev1.Device{Class: d.GetClass()}, nil
		}
		return d, nil
	}
	var devices []*quoratev1.DeviceRegistration
	for i, h := range slices.Concat(body.Created, body.Updated) {
		field, updated := fmt.Sprintf("createdCmHandles[%d]", i), i >= len(body.Created)
		if updated {
			field = fmt.Sprintf("updatedCmHandles[%d]", i-len(body.Created))
		} else {
			h.Level = cmp.Or(h.Level, "COMPLETE")
		}
		known, err := look(field+".cmHandle", h.ID, updated)
		if err != nil {
			return nil, err
		}
		d, err := h.over(field, known)
		if err != nil {
			return nil, err
		}
		devices = append(devices, d)
	}
	for i, id := range body.Removed {
		if _, err := look(fmt.Sprintf("removedCmHandles[%d]", i), id, true); err != nil {
			return nil, err
		}
	}
	return devices, nil
}

func (c *call) register(ctx context.Context) error   { return c.change(ctx, false) }
func (c *call) reregister(ctx context.Context) error { return c.change(ctx, true) }

// change checks a request and carries it out. With whole it names all devices of its adapter.
func (c *call) change(ctx context.Context, whole bool) error {
	body := &registration{}
	if err := c.decode(body); err != nil {
		return err
	}
	if whole && (body.Created == nil || len(body.Updated)+len(body.Removed) > 0) {
		return invalid("createdCmHandles", "a re-registration names all CM handles there, and none elsewhere")
	}
	plugin := cmp.Or(body.Plugin, body.DataPlugin)
	adapter, err := c.adapterOf(ctx, "dmiPlugin", plugin)
	isNew := status.Code(err) == codes.NotFound && !c.who.Adapter
	if isNew {
		if adapter, err = nameFor(plugin), nil; adapter == "" {
			err = invalid("dmiPlugin", "it must be the name of an adapter, or http://HOST[:PORT][/PATH] or the same with https, without a user")
		}
	}
	if err != nil {
		return err
	}
	devices, err := c.plan(ctx, adapter, body)
	if err != nil {
		return err
	}
	if isNew {
		_, err := c.adapters.PutAdapter(ctx, &quoratev1.PutAdapterRequest{
			RequestId: rand.Text(), Adapter: adapter,
			Settings: &quoratev1.AdapterSettings{Ncmp: true, HealthUrl: strings.TrimRight(plugin, "/") + healthPath},
		})
		if err != nil {
			return status.Errorf(status.Code(err), "dmiPlugin: %s", status.Convert(err).Message())
		}
	}
	if err := c.send(ctx, adapter, devices, whole); err != nil {
		return err
	}
	for ids := range slices.Chunk(body.Removed, maxBatch) {
		if _, err := c.devices.RemoveDevices(ctx, &quoratev1.RemoveDevicesRequest{RequestId: rand.Text(), Adapter: adapter, Ids: ids}); err != nil {
			return err
		}
	}
	return nil
}

// send registers devices in as many calls as it takes; with whole, as the chunks of a registration.
func (c *call) send(ctx context.Context, adapter string, devices []*quoratev1.DeviceRegistration, whole bool) error {
	var number uint32
	for chunk := uint32(0); len(devices) > 0 || whole && chunk == 0; chunk++ {
		n := 0
		for size := 0; n < min(len(devices), maxBatch) && size < maxBatchBytes; n++ {
			size += proto.Size(devices[n])
		}
		request := &quoratev1.RegisterDevicesRequest{RequestId: rand.Text(), Adapter: adapter, Devices: devices[:n]}
		if devices = devices[n:]; whole {
			request.Registration = &quoratev1.RegistrationChunk{Number: number, Chunk: chunk, Last: len(devices) == 0}
		}
		response, err := c.devices.RegisterDevices(ctx, request)
		if err != nil {
			return err
		}
		number = response.GetRegistration().GetNumber()
	}
	return nil
}
