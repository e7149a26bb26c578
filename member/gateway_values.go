package member

import quoratev1 "quorate/proto/quorate/v1"

// device is gateway.Config.Device.
func (m *Member) device(id string) *quoratev1.Device {
	d, _ := m.node.Local().State.Device(id)
	return d
}
