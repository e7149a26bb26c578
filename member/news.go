package member

import "context"

// maxUnhealthyOrigins bounds those that a member names in its status.
const maxUnhealthyOrigins = 64

// subscribe calls fn when something moves that this member knows and the log doesn't: its level, its
// peers, the processes of other members, its sources and origins.
func (m *Member) subscribe(fn func()) (cancel func()) {
	ctx, stop := context.WithCancel(context.Background())
	done := make(chan struct{})
	processes, origins := m.node.ProcessesChanged(), m.tree.Changed()
	go func() {
		defer close(done)
		for {
			select {
			case <-ctx.Done():
				return
			case <-processes:
			case <-origins:
			}
			// Before fn, so that nothing falls between.
			processes, origins = m.node.ProcessesChanged(), m.tree.Changed()
			fn()
		}
	}()
	level, sources := m.manager.Load().Subscribe(fn), m.gateway.Subscribe(fn)
	return func() {
		level()
		sources()
		stop()
		<-done
	}
}
