package endpoint

import (
	"bytes"
	"slices"
	"testing"

	"quorate/opcua/session"
)

// A member's probes and its self-test share one certificate, and open sessions at the same time.
func TestClientWritesNothingBehindItsCertificate(t *testing.T) {
	_, client := serve(t, listen(t), "m1", newGroup(t, "m1"), &fitness{})
	own := certificateOf(t, uriOf("m2"))
	buffer := slices.Concat(own.der, make([]byte, 64))
	s, err := session.Open(within(t), client.Endpoint, session.Options{Policy: session.Basic256Sha256, Certificate: buffer[:len(own.der)], Key: own.key})
	if err != nil {
		t.Fatal(err)
	}
	s.Close()
	if spare := buffer[len(own.der):]; !bytes.Equal(spare, make([]byte, 64)) {
		t.Errorf("behind the certificate is %x", spare)
	}
}
