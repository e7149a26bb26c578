package source

import (
	"context"
	"errors"
	"fmt"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"
)

const (
	// DefaultOperations is a limit that the source does not name.
	DefaultOperations = 1_000
	// MaxOperations bounds what a source names, so that no request keeps it busy for long.
	MaxOperations = 10_000
)

// Limits are how many operations a source takes in one request (Part 5 §6.3.11). None is 0.
type Limits struct {
	Read, Write, Call, Browse, Translate, HistoryRead, HistoryReadEvents, MonitoredItems int
}

// limitIDs are in the order of the fields of Limits.
var limitIDs = []uint32{
	id.Server_ServerCapabilities_OperationLimits_MaxNodesPerRead,
	id.Server_ServerCapabilities_OperationLimits_MaxNodesPerWrite,
	id.Server_ServerCapabilities_OperationLimits_MaxNodesPerMethodCall,
	id.Server_ServerCapabilities_OperationLimits_MaxNodesPerBrowse,
	id.Server_ServerCapabilities_OperationLimits_MaxNodesPerTranslateBrowsePathsToNodeIDs,
	id.Server_ServerCapabilities_OperationLimits_MaxNodesPerHistoryReadData,
	id.Server_ServerCapabilities_OperationLimits_MaxNodesPerHistoryReadEvents,
	id.Server_ServerCapabilities_OperationLimits_MaxMonitoredItemsPerCall,
}

// Limits returns those of the last connection, and the defaults before the first.
func (s *Source) Limits() Limits { return *s.limits.Load() }

func limitsOf(values []any) *Limits {
	at := func(i int) int {
		if i < len(values) {
			if n, _ := values[i].(uint32); n > 0 {
				return int(min(n, MaxOperations))
			}
		}
		return DefaultOperations
	}
	return &Limits{at(0), at(1), at(2), at(3), at(4), at(5), at(6), at(7)}
}

func (c *connection) readLimits(ctx context.Context) error {
	c.limits = limitsOf(nil)
	values, err := c.readServer(ctx, limitIDs...)
	if errors.Is(err, ua.StatusBadTooManyOperations) {
		c.limits.Read = 1
		values, err = c.readServer(ctx, limitIDs...)
	}
	if err != nil {
		return fmt.Errorf("read the server's limits: %w", err)
	}
	c.limits = limitsOf(values)
	return nil
}

// tooMuch says whether a request that failed may succeed in smaller parts.
func tooMuch(status ua.StatusCode) bool {
	return status == ua.StatusBadTooManyOperations || status == ua.StatusBadRequestTooLarge ||
		status == ua.StatusBadResponseTooLarge || status == ua.StatusBadEncodingLimitsExceeded
}
