package member

import "quorate/admin"

// pageSites returns the id of the group, and where its members serve the web page.
func (m *Member) pageSites() (group string, sites []admin.Site) {
	state := m.node.Local().State
	for _, id := range m.node.MemberIDs() {
		if record, ok := state.Member(id); ok {
			sites = append(sites, admin.Site{Member: id, Address: record.GetHttpAddress(), Voter: record.GetVoter()})
		}
	}
	return state.GroupID(), sites
}
