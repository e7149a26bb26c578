package fsm

import "time"

// CommandVersion is the highest command set that this package can apply (see State.CommandVersion).
const CommandVersion = AlarmVersion

// AlarmVersion is the command version that brought alarms and the record of silences.
const AlarmVersion = 10

// AccessVersion is the command version that brought revocations, the audit trail and the quotas of
// instances.
const AccessVersion = 9

// resources lists all parts of the state. Snapshots and the digest have them in this order, so a
// new one goes to the end.
var resources = []resource{
	clockResource,
	topologyResource,
	leaseResource,
	maintenanceResource,
	memberResource,
	requestResource,
	servingResource,
	rolloutResource,
	levelResource,
	partitionResource,
	instanceResource,
	groupResource,
	deviceResource,
	originResource,
	trustResource,
	namespaceResource,
	revocationResource,
	auditResource,
	silenceResource,
	alarmResource,
}

// State is the whole replicated state. Only ApplyEntry changes it; it must not be called while another goroutine uses the
// same State. Readers use a Snapshot instead. Whatever a query returns is shared and must not be modified.
type State struct {
	clock       clock
	topology    topologies
	leases      leases
	maintenance maintenance
	members     members
	requests    requests
	servings    servings
	rollouts    rollouts
	levels      levels
	silences    silences
	partitions  partitions
	instances   instances
	group       group
	devices     devices
	origins     origins
	trust       trust
	namespaces  namespaces
	revocations Revocations
	trail       trail
	alarms      alarms
}

// New returns the state before the first entry.
func New() *State {
	s := &State{}
	for i := range resources {
		if create := resources[i].create; create != nil {
			create(s)
		}
	}
	return s
}

// Snapshot returns a view of the state that never changes, in constant time. Any goroutine may read it for as long as it
// likes. Take it where ApplyEntry is called, or from another snapshot.
func (s *State) Snapshot() *State {
	view := *s
	for i := range resources {
		if share := resources[i].share; share != nil {
			share(s, &view)
		}
	}
	return &view
}

// NextDeadline returns the earliest cluster time at which a pulse would do something; false means that nothing waits. The
// request memory does not count: it is pruned by whatever entry comes next.
func (s *State) NextDeadline() (next time.Duration, waits bool) {
	for i := range resources {
		if deadline := resources[i].deadline; deadline != nil {
			if at, ok := deadline(s); ok && (!waits || at < next) {
				next, waits = at, true
			}
		}
	}
	return next, waits
}
