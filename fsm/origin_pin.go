package fsm

import (
	"crypto/sha256"
	"fmt"
	"iter"
	"strings"

	logv1 "quorate/proto/quorate/log/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// maxPinKeyBytes bounds the key of a pin: a letter of two bytes may have three in another case.
const maxPinKeyBytes = 2 * MaxPathBytes

func (a *application) pinFile(c *logv1.PinFile) (*logv1.Outcome, *Refusal) {
	pin := &quoratev1.Pin{Path: c.GetPin().GetPath(), Sha256: c.GetPin().GetSha256()}
	if r := checkPin(c.GetKey(), pin); r != nil {
		return nil, r
	}
	switch before, ok := a.origins.pins.Get(c.GetKey()); {
	case before.GetPin().GetSha256() == pin.GetSha256():
		return done(), nil
	case pin.GetSha256() == "":
		pin.Path = before.GetPin().GetPath()
		a.origins.pins.Delete(c.GetKey())
	case !ok && a.origins.pins.Len() >= MaxPins:
		return nil, refuse(logv1.Kind_KIND_EXHAUSTED, ReasonTooManyPins, "path", "there are %d pins, the most allowed: remove some", MaxPins)
	default:
		a.origins.pins.Set(c.GetKey(), &logv1.PinRecord{Key: c.GetKey(), Pin: pin})
	}
	a.origins.revision = a.clock.revision
	a.emit(&quoratev1.Event{Body: &quoratev1.Event_PinChanged{PinChanged: pin}})
	return done(), nil
}

func checkPin(key string, pin *quoratev1.Pin) *Refusal {
	if why := wrongTreePath(pin.GetPath()); why != "" {
		return invalid(ReasonInvalidPin, "path", "%s", why)
	}
	if pin.GetPath() == "/" {
		return invalid(ReasonInvalidPin, "path", "the root is a directory: give the path of a file")
	}
	if !strings.HasPrefix(key, "/") || len(key) > maxPinKeyBytes {
		return invalid(ReasonInvalidPin, "key", "it must be the path without case, of at most %d bytes", maxPinKeyBytes)
	}
	if sum := pin.GetSha256(); sum != "" && (len(sum) != 2*sha256.Size || strings.Trim(sum, "0123456789abcdef") != "") {
		return invalid(ReasonInvalidPin, "sha256", "%s is no SHA-256: give 64 hexadecimal digits, or nothing to remove the pin", quote(sum))
	}
	return nil
}

// PinOf returns the SHA-256 that a path is pinned to, empty if there is none. A pin holds in any
// case of its letters, so the key is strings.ToLower(strings.ToUpper(path)), of a path in NFC.
func (s *State) PinOf(key string) string {
	r, _ := s.origins.pins.Get(key)
	return r.GetPin().GetSha256()
}

// Pins returns the pins with their keys, in order, from a key on.
func (s *State) Pins(from string) iter.Seq2[string, *quoratev1.Pin] {
	return func(yield func(string, *quoratev1.Pin) bool) {
		for key, r := range s.origins.pins.From(from) {
			if !yield(key, r.GetPin()) {
				return
			}
		}
	}
}

func (s *State) checkPins() error {
	if n := s.origins.pins.Len(); n > MaxPins {
		return fmt.Errorf("there are %d pins", n)
	}
	for key, r := range s.origins.pins.All() {
		if r.GetKey() != key || r.GetPin().GetSha256() == "" || checkPin(key, r.GetPin()) != nil {
			return fmt.Errorf("the pin of %s is misplaced or not valid", quote(key))
		}
	}
	return nil
}
