package main

import (
	"crypto"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"math/big"
	"os"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"
	"google.golang.org/protobuf/proto"

	"quorate/fsm"
	"quorate/opcua/certstore"
	quoratev1 "quorate/proto/quorate/v1"
)

func scriptRevoke(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 3 {
		ts.Fatalf("usage: revoke AUTHORITY CERTIFICATE LIST")
	}
	authority, err := tls.LoadX509KeyPair(ts.MkAbs(args[0]+".pem"), ts.MkAbs(args[0]+".key"))
	ts.Check(err)
	revoked, err := certstore.ReadCertificates(ts.MkAbs(args[1]))
	ts.Check(err)
	now := time.Now()
	list, err := x509.CreateRevocationList(rand.Reader, &x509.RevocationList{
		Number: big.NewInt(2), ThisUpdate: now, NextUpdate: now.Add(time.Hour),
		RevokedCertificateEntries: []x509.RevocationListEntry{{SerialNumber: revoked[0].SerialNumber, RevocationTime: now}},
	}, authority.Leaf, authority.PrivateKey.(crypto.Signer))
	ts.Check(err)
	ts.Check(os.WriteFile(ts.MkAbs(args[2]), list, 0o600))
}

func TestLargeFoldersAreImportedInParts(t *testing.T) {
	found := &folderContents{}
	for i := range importPartEntries + 1 {
		found.logins = append(found.logins, &quoratev1.Login{Name: fmt.Sprint("u", i)})
	}
	for i := range 5 {
		der := make([]byte, fsm.MaxTrustItemBytes)
		der[0] = byte(i)
		found.items = append(found.items, &quoratev1.TrustItem{Store: fsm.StoreUsers, Kind: fsm.TrustKindCRL, Der: der})
	}
	logins, items := 0, 0
	for _, part := range found.parts(&quoratev1.ListTrustResponse{}, &imported{}) {
		if len(part.GetPutLogins()) > importPartEntries || proto.Size(part) > importPartBytes+fsm.MaxTrustItemBytes+100 {
			t.Errorf("a part has %d logins and %d bytes", len(part.GetPutLogins()), proto.Size(part))
		}
		logins, items = logins+len(part.GetPutLogins()), items+len(part.GetPutItems())
	}
	if logins != len(found.logins) || items != len(found.items) {
		t.Errorf("the parts have %d logins and %d items", logins, items)
	}
}
