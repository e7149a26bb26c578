package wire

import (
	"reflect"
	"unsafe"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"
)

// This file decodes responses, those of Read and Publish by hand. Each DataValue is allocated by
// itself: who keeps the last value of each node would otherwise keep a whole message with each.

const (
	minNotification  = 4 + 1
	sizeNotification = int(unsafe.Sizeof(ua.MonitoredItemNotification{})) + sizePointer
)

type responseHeaderBlock struct {
	hdr         ua.ResponseHeader
	diagnostics ua.DiagnosticInfo
	ext         extensionBlock
}

// DecodeResponse decodes the body of one whole response, which may be a ServiceFault. It never
// keeps a reference to b, never panics, and allocates no more than lim allows. An error is an
// [*Error].
//
// A client can't make a device mend its ways, so what does no harm is taken: a string that is not
// UTF-8 stays as it is, a structure that does not fit its type becomes [Raw], and bytes after the
// response are ignored. Memory is not bounded by the length of b, since a long list of bare
// statuses is an ordinary answer.
func DecodeResponse(b []byte, lim Limits) (ua.Response, error) {
	d := newDecoder(b, lim)
	defer d.release()
	d.lenient, d.mem = true, d.lim.MaxMemory
	var typeID ua.NodeID
	d.nodeID(&typeID)
	if d.failed {
		d.within("TypeId")
		return nil, d.err()
	}
	typ, ok := responseTypes[uint16(typeID.IntID())]
	if !ok || typeID.Namespace() != 0 || typeID.Type() > ua.NodeIDTypeNumeric || typeID.IntID() > 0xffff {
		return nil, &Error{Status: ua.StatusBadDecodingError, Reason: "no response has the type id " + typeID.String()}
	}
	var response ua.Response
	switch typeID.IntID() {
	case id.ReadResponse_Encoding_DefaultBinary:
		response = d.readResponse()
	case id.PublishResponse_Encoding_DefaultBinary:
		response = d.publishResponse()
	default:
		v := reflect.New(typ)
		planOf(typ).dec(d, v.Elem())
		response = v.Interface().(ua.Response)
	}
	if d.failed {
		d.within(typ.Name())
		return nil, d.err()
	}
	return response, nil
}

func (d *decoder) newResponseHeader() *ua.ResponseHeader {
	if !d.charge(int(unsafe.Sizeof(responseHeaderBlock{}))) {
		return nil
	}
	return d.responseHeader(new(responseHeaderBlock))
}

// responseHeader decodes the header that every response starts with (Part 4 §7.34).
func (d *decoder) responseHeader(b *responseHeaderBlock) *ua.ResponseHeader {
	h := &b.hdr
	h.Timestamp, h.RequestHandle, h.ServiceResult = d.time(), d.u32(), ua.StatusCode(d.u32())
	if d.left() > 0 && d.b[d.off] == 0 { // No diagnostics, as nearly always.
		d.u8()
		h.ServiceDiagnostics = &b.diagnostics
	} else {
		h.ServiceDiagnostics = d.newDiagnosticInfo()
	}
	h.StringTable = elements[[]string](d, minString, d.str)
	d.extensionObject(&b.ext)
	h.AdditionalHeader = &b.ext.ext
	return h
}

func (d *decoder) diagnosticInfos() []*ua.DiagnosticInfo {
	return elements[[]*ua.DiagnosticInfo](d, 1, d.newDiagnosticInfo)
}

func (d *decoder) readResponse() *ua.ReadResponse {
	b := new(struct {
		ua.ReadResponse
		hdr responseHeaderBlock
	})
	b.ResponseHeader = d.responseHeader(&b.hdr)
	b.Results = elements[[]*ua.DataValue](d, 1, d.newDataValue)
	b.DiagnosticInfos = d.diagnosticInfos()
	return &b.ReadResponse
}

func (d *decoder) publishResponse() *ua.PublishResponse {
	b := new(struct {
		ua.PublishResponse
		hdr     responseHeaderBlock
		message ua.NotificationMessage
	})
	b.ResponseHeader = d.responseHeader(&b.hdr)
	b.SubscriptionID = d.u32()
	b.AvailableSequenceNumbers = elements[[]uint32](d, 4, d.u32)
	b.MoreNotifications = d.boolean()
	b.NotificationMessage = &b.message
	b.message.SequenceNumber, b.message.PublishTime = d.u32(), d.time()
	b.message.NotificationData = elements[[]*ua.ExtensionObject](d, minExtension, d.newExtensionObject)
	b.Results = elements[[]ua.StatusCode](d, 4, func() ua.StatusCode { return ua.StatusCode(d.u32()) })
	b.DiagnosticInfos = d.diagnosticInfos()
	return &b.PublishResponse
}

func (d *decoder) dataChanges(changes *ua.DataChangeNotification) {
	if n := d.count(minNotification, sizeNotification); n >= 0 {
		items := make([]ua.MonitoredItemNotification, n)
		changes.MonitoredItems = make([]*ua.MonitoredItemNotification, n)
		for i := 0; i < n && !d.failed; i++ {
			items[i].ClientHandle, items[i].Value = d.u32(), d.newDataValue()
			changes.MonitoredItems[i] = &items[i]
		}
	}
	changes.DiagnosticInfos = d.diagnosticInfos()
}
