// Package ncmp serves the REST paths by which ONAP's NCMP registers CM handles and tells their trust
// levels (docs/ncmp.md). It keeps nothing: a request becomes calls of the gRPC services, which are
// made, judged and audited as the caller's.
package ncmp

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strconv"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
)

// Connect returns a connection to the services on which each call is made for who.
type Connect func(who pki.Identity, address string) (grpc.ClientConnInterface, error)

// Handler answers one request of a caller who has been identified. The body must be bounded.
type Handler = func(w http.ResponseWriter, r *http.Request, who pki.Identity)

// Routes returns the handlers by their patterns for an http.ServeMux.
func Routes(connect Connect) map[string]Handler {
	routes := map[string]Handler{}
	for pattern, serve := range map[string]func(*call, context.Context) error{
		"POST /ncmpInventory/v1/ch":          (*call).register,
		"POST /v1/ch/reregistration":         (*call).reregister,
		"GET /ncmpInventory/v1/ch/cmHandles": (*call).handlesOfPlugin,
		"GET /ncmp/v1/ch/{id}":               (*call).handle,
		"POST /ncmp/v1/ch/searches":          (*call).searchHandles,
		"POST /ncmp/v1/ch/id-searches":       (*call).searchIDs,
		"GET /v1/ch/trustlevel":              (*call).trustLevels,
	} {
		routes[pattern] = func(w http.ResponseWriter, r *http.Request, who pki.Identity) {
			w.Header().Set("Content-Type", "application/json")
			conn, err := connect(who, r.RemoteAddr)
			if err == nil {
				err = serve(&call{w, r, who, quoratev1.NewAdapterServiceClient(conn), quoratev1.NewDeviceServiceClient(conn)}, r.Context())
			}
			if err != nil {
				refuse(w, err)
			}
		}
	}
	return routes
}

// call is one request.
type call struct {
	w        http.ResponseWriter
	r        *http.Request
	who      pki.Identity
	adapters quoratev1.AdapterServiceClient
	devices  quoratev1.DeviceServiceClient
}

var httpStatuses = map[codes.Code]int{
	codes.InvalidArgument: http.StatusBadRequest, codes.NotFound: http.StatusNotFound,
	codes.Unauthenticated: http.StatusUnauthorized, codes.PermissionDenied: http.StatusForbidden,
	codes.FailedPrecondition: http.StatusConflict, codes.Aborted: http.StatusConflict,
	codes.OutOfRange: http.StatusRequestEntityTooLarge, codes.ResourceExhausted: http.StatusTooManyRequests,
	codes.Unavailable: http.StatusServiceUnavailable, codes.DeadlineExceeded: http.StatusGatewayTimeout,
}

// refuse answers with an error in NCMP's form.
func refuse(w http.ResponseWriter, err error) {
	code := cmp.Or(httpStatuses[status.Code(err)], http.StatusInternalServerError)
	w.WriteHeader(code)
	// A client that went away is no one to tell.
	_ = json.NewEncoder(w).Encode(map[string]string{
		"status": strconv.Itoa(code), "message": http.StatusText(code), "details": status.Convert(err).Message(),
	})
}

func invalid(field, format string, arguments ...any) error {
	return status.Errorf(codes.InvalidArgument, field+": "+format, arguments...)
}

// decode reads the body, which is one JSON object without unknown fields.
func (c *call) decode(into any) error {
	d := json.NewDecoder(c.r.Body)
	d.DisallowUnknownFields()
	err := d.Decode(into)
	var tooLong *http.MaxBytesError
	var wrongType *json.UnmarshalTypeError
	switch {
	case errors.As(err, &tooLong):
		return status.Errorf(codes.OutOfRange, "body: it has more than %d bytes: send several requests", tooLong.Limit)
	case errors.As(err, &wrongType):
		return invalid(cmp.Or(wrongType.Field, "body"), "it can't be a JSON %.32s", wrongType.Value)
	case err != nil:
		return invalid("body", "it must be a JSON object of the fields in docs/ncmp.md: %.200v", err)
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return invalid("body", "something follows its JSON object")
	}
	return nil
}

const levelPrefix = "TRUST_LEVEL_"

func levelName(d *quoratev1.Device) string {
	return strings.TrimPrefix(d.GetLevel().String(), levelPrefix)
}

// parseLevel reads the name of a level; none is unspecified.
func parseLevel(field, name string) (quoratev1.TrustLevel, error) {
	level := quoratev1.TrustLevel(quoratev1.TrustLevel_value[levelPrefix+name])
	if level == 0 && name != "" {
		return 0, invalid(field, "%.32q must be NONE, POOR, PARTIAL or COMPLETE", name)
	}
	return level, nil
}
