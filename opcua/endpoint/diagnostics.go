package endpoint

import (
	"github.com/gopcua/opcua/id"

	"quorate/opcua/server"
	"quorate/opcua/space"
)

// diagnosticNodes gives ServerDiagnostics the values of the runtime (Part 5 §6.3.3).
func (e *Endpoint) diagnosticNodes() error {
	return e.table.Edit(func(edit *space.Edit) error {
		b := &builder{edit: edit, standard: e.space}
		b.constant(id.Server_ServerDiagnostics_EnabledFlag, true)
		for node, value := range e.server.Diagnostics() {
			change := []func(*space.Node){sampled(float64(server.DiagnosticsInterval.Milliseconds()))}
			switch node { // The arrays tell of other users' clients (Part 5 §6.3.4).
			case id.Server_ServerDiagnostics_SessionsDiagnosticsSummary_SessionDiagnosticsArray,
				id.Server_ServerDiagnostics_SessionsDiagnosticsSummary_SessionSecurityDiagnosticsArray,
				id.Server_ServerDiagnostics_SubscriptionDiagnosticsArray:
				change = append(change, forAdministrators)
			}
			b.override(node, value, change...)
		}
		return b.err
	})
}

// forAdministrators keeps a value or a method from other users.
func forAdministrators(n *space.Node) { n.Role = uint8(server.RoleAdministrator) }
