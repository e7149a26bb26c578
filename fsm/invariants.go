package fsm

import "fmt"

// Check returns the first invariant that the state breaks, nil if none. Tests call it after every command; a restore calls
// it before it returns a state.
func (s *State) Check() error {
	for _, r := range resources {
		if err := r.check(s); err != nil {
			return fmt.Errorf("invariant of %s: %w", r.name, err)
		}
	}
	return nil
}
