package server

import (
	"reflect"
	"slices"
	"strings"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/space"
	"quorate/opcua/wire"
)

// Bits of a request's returnDiagnostics (Part 4 §7.33). Those of operations are the same ones,
// shifted. The server has no additional or inner diagnostics to give.
const (
	returnSymbolicID = 1 << 0
	returnText       = 1 << 1
	returnKnown      = returnSymbolicID | returnText
	operationShift   = 5
)

// standardSpelling undoes what gopcua has made of the names of status codes.
var standardSpelling = strings.NewReplacer("ID", "Id", "URI", "Uri", "URL", "Url", "TCP", "Tcp")

// explain adds to a response with a header the diagnostics that its request asked for: of the
// service, and of each operation that was not Good (Part 4 §7.12).
func explain(resp ua.Response, asked uint32) {
	if asked == 0 {
		return
	}
	h := resp.Header()
	if h.ServiceResult != ua.StatusOK && asked&returnKnown != 0 {
		h.ServiceDiagnostics = diagnosticInfo(h, h.ServiceResult, asked)
	}
	if asked >>= operationShift; asked&returnKnown == 0 {
		return
	}
	switch r := resp.(type) {
	case *ua.SetTriggeringResponse:
		r.AddDiagnosticInfos = diagnosticInfos(h, r.AddResults, asked)
		r.RemoveDiagnosticInfos = diagnosticInfos(h, r.RemoveResults, asked)
		return
	case *ua.PublishResponse:
		r.DiagnosticInfos = diagnosticInfos(h, r.Results, asked)
		return
	case *ua.ReadResponse:
		if !slices.ContainsFunc(r.Results, func(v *ua.DataValue) bool { return v.Status != ua.StatusOK }) {
			return // Some clients always ask, and their Reads should not pay for reflection.
		}
	case *ua.CallResponse:
		for _, m := range r.Results {
			m.InputArgumentDiagnosticInfos = diagnosticInfos(h, m.InputArgumentResults, asked)
		}
	}
	fields := reflect.ValueOf(resp).Elem()
	if results, infos := fields.FieldByName("Results"), fields.FieldByName("DiagnosticInfos"); results.IsValid() && infos.IsValid() {
		infos.Set(reflect.ValueOf(diagnosticInfos(h, statusesOf(results), asked)))
	}
}

// statusesOf returns the status of each of a response's Results.
func statusesOf(results reflect.Value) []ua.StatusCode {
	list := make([]ua.StatusCode, results.Len())
	for i := range list {
		switch r := results.Index(i).Interface().(type) {
		case ua.StatusCode:
			list[i] = r
		case *ua.DataValue:
			list[i] = r.Status
		default:
			list[i] = ua.StatusCode(results.Index(i).Elem().FieldByName("StatusCode").Uint())
		}
	}
	return list
}

// diagnosticInfos has an entry for each status, or none if all are Good.
func diagnosticInfos(h *ua.ResponseHeader, statuses []ua.StatusCode, asked uint32) []*ua.DiagnosticInfo {
	if !slices.ContainsFunc(statuses, func(s ua.StatusCode) bool { return s != ua.StatusOK }) {
		return nil
	}
	infos := make([]*ua.DiagnosticInfo, len(statuses))
	made := map[ua.StatusCode]*ua.DiagnosticInfo{ua.StatusOK: {}}
	for i, status := range statuses {
		if made[status] == nil {
			made[status] = diagnosticInfo(h, status, asked)
		}
		infos[i] = made[status]
	}
	return infos
}

// diagnosticInfo describes a status, by strings that it puts into the header's table. It says
// nothing that the status doesn't, so it may go to anybody.
func diagnosticInfo(h *ua.ResponseHeader, status ua.StatusCode, asked uint32) *ua.DiagnosticInfo {
	index := func(s string) int32 {
		i := slices.Index(h.StringTable, s)
		if i < 0 {
			i, h.StringTable = len(h.StringTable), append(h.StringTable, s)
		}
		return int32(i)
	}
	status &^= 0xffff // The info bits are no part of its name.
	d := &ua.DiagnosticInfo{}
	if asked&returnSymbolicID != 0 {
		d.EncodingMask |= ua.DiagnosticInfoSymbolicID | ua.DiagnosticInfoNamespaceURI
		d.SymbolicID, d.NamespaceURI = index(standardSpelling.Replace(wire.StatusName(status))), index(space.NamespaceUA)
	}
	if text := ua.StatusCodes[status].Text; asked&returnText != 0 && text != "" {
		d.EncodingMask |= ua.DiagnosticInfoLocalizedText | ua.DiagnosticInfoLocale
		d.LocalizedText, d.Locale = index(text), index("en")
	}
	return d
}
