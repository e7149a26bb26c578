package member

import (
	"time"

	"quorate/rpc"
)

// apiSettings are what the gRPC and the HTTP port share.
type apiSettings struct {
	Limits apiLimits `koanf:"limits"`
}

const apiLimitsKey = "api.limits."

// apiLimits bound what callers can make the member keep; rpc.Limits explains each. The least bytes
// have room for the largest REST body.
type apiLimits struct {
	Connections                int           `koanf:"connections" range:"8..65536"`
	ConnectionsPerAddress      int           `koanf:"connectionsPerAddress" range:"0..65536"`
	ConnectionsPerCertificate  int           `koanf:"connectionsPerCertificate" range:"0..65536"`
	Unidentified               int           `koanf:"unidentified" range:"8..65536"`
	UnidentifiedPerAddress     int           `koanf:"unidentifiedPerAddress" range:"2..65536"`
	HandshakeTimeout           time.Duration `koanf:"handshakeTimeout" range:"100ms..5m"`
	RequestBytes               int           `koanf:"requestBytes" range:"8388608..1073741824"`
	RequestBytesPerCertificate int           `koanf:"requestBytesPerCertificate" range:"8388608..1073741824"`
	IncompleteRequests         int           `koanf:"incompleteRequests" range:"64..1000000"`
	MessageTimeout             time.Duration `koanf:"messageTimeout" range:"100ms..10m"`
}

func defaultAPILimits() apiLimits {
	l := rpc.DefaultLimits()
	return apiLimits{
		Connections: l.MaxConnections, ConnectionsPerAddress: l.MaxConnectionsPerAddress, ConnectionsPerCertificate: l.MaxConnectionsPerCertificate,
		Unidentified: l.MaxStrangers, UnidentifiedPerAddress: l.MaxStrangersPerAddress, HandshakeTimeout: l.HandshakeTimeout,
		RequestBytes: l.MaxBytes, RequestBytesPerCertificate: l.MaxBytesPerCertificate,
		IncompleteRequests: l.MaxIncomplete, MessageTimeout: l.MessageTimeout,
	}
}

func (l *apiLimits) runtime() rpc.Limits {
	return rpc.Limits{
		MaxConnections: l.Connections, MaxConnectionsPerAddress: l.ConnectionsPerAddress, MaxConnectionsPerCertificate: l.ConnectionsPerCertificate,
		MaxStrangers: l.Unidentified, MaxStrangersPerAddress: l.UnidentifiedPerAddress, HandshakeTimeout: l.HandshakeTimeout,
		MaxBytes: l.RequestBytes, MaxBytesPerCertificate: l.RequestBytesPerCertificate,
		MaxIncomplete: l.IncompleteRequests, MessageTimeout: l.MessageTimeout,
	}
}
