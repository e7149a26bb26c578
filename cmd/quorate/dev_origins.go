package main

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"time"

	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// demoPreferred and demoSecond hold the same files; the directory of demoBroken is missing.
	demoPreferred = "plant-a"
	demoSecond    = "plant-b"
	demoBroken    = "archive"
	demoRecipe    = "/recipes/pale-ale.xml"
	demoFirmware  = "/firmware/plc-2.4.1.bin"
	// demoFirmwareBytes is more than one chunk of the cache.
	demoFirmwareBytes = 3 << 20
	// demoFileAge is far from the 10 s within which a changed file is not cached.
	demoFileAge = time.Hour
)

// storageDir holds the directories of the demo's origins, beside the members' own.
func (p *devPlan) storageDir() string { return filepath.Join(p.dir, "storage") }

func (p *devPlan) originDir(id string) string { return filepath.Join(p.storageDir(), id) }

// demoOrigins are on different members, as far as there are any.
func (p *devPlan) demoOrigins() []*quoratev1.Origin {
	var all []*quoratev1.Origin
	for i, id := range []string{demoPreferred, demoSecond, demoBroken} {
		origin := &quoratev1.Origin{
			Id: id, Type: "local", Priority: new(uint32(10 * (i + 1))), Role: "viewer",
			Members: []string{p.members[min(i, len(p.members)-1)].ID}, Local: &quoratev1.LocalOrigin{Path: p.originDir(id)},
		}
		if id == demoBroken {
			origin.Place = "/" + id
		}
		all = append(all, origin)
	}
	return all
}

// demoFiles are the contents of both origins, by path.
func demoFiles(modified time.Time) map[string][]byte {
	recipe := func(name string, malt, celsius, minutes int) []byte {
		return fmt.Appendf(nil, `<?xml version="1.0" encoding="UTF-8"?>
<Recipe id=%q line=%q>
  <Step name="mill" malt-kg="%d"/>
  <Step name="mash" celsius="%d" minutes="%d"/>
  <Step name="boil" celsius="100" minutes="60"/>
</Recipe>
`, name, demoSet, malt, celsius, minutes)
	}
	export := []byte("time,tag,value,quality\n")
	const minutes = 60
	for minute := range minutes {
		at := modified.Truncate(time.Minute).Add(time.Duration(minute-minutes) * time.Minute).UTC()
		export = fmt.Appendf(export, "%s,tank-1.temperature,%.2f,Good\n", at.Format(time.RFC3339), 18+math.Sin(float64(minute)/10))
	}
	firmware := make([]byte, demoFirmwareBytes)
	_, _ = rand.NewChaCha8([32]byte{}).Read(firmware) // It never fails.
	return map[string][]byte{
		demoRecipe:               recipe("pale-ale", 420, 66, 60),
		"/recipes/stout.xml":     recipe("stout", 510, 68, 75),
		"/historian/tank-1.csv":  export,
		demoFirmware:             firmware,
		demoFirmware + ".sha256": fmt.Appendf(nil, "%x  %s\n", sha256.Sum256(firmware), filepath.Base(demoFirmware)),
	}
}

// writeDemoFiles writes the files once: what the user has made of them since stays.
func (p *devPlan) writeDemoFiles() error {
	if _, err := os.Stat(p.storageDir()); err == nil {
		return nil
	}
	modified := time.Now().Add(-demoFileAge).Truncate(time.Second)
	for name, content := range demoFiles(modified) {
		for _, id := range []string{demoPreferred, demoSecond} {
			file := filepath.Join(p.originDir(id), filepath.FromSlash(name))
			if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, content, 0o600), os.Chtimes(file, modified, modified)); err != nil {
				return fmt.Errorf("--data: %w", err)
			}
		}
	}
	return nil
}

// withDirectory adds the demo's storage to the origins.directories that --set may have given.
func (p *devPlan) withDirectory(given any) []string {
	text, _ := given.(string)
	return append(strings.FieldsFunc(text, func(r rune) bool { return r == ',' }), p.storageDir())
}

// registerDemoOrigins registers the origins where there are none, and returns when each member finds
// the two healthy. They are not in the topology, so that disable and update can be tried on them.
func (p *devPlan) registerDemoOrigins(ctx context.Context, group *connection) error {
	registry := quoratev1.NewOriginServiceClient(group)
	present, err := registry.ListOrigins(ctx, &quoratev1.ListOriginsRequest{})
	if err != nil || len(present.GetOrigins()) > 0 {
		return err
	}
	for _, origin := range p.demoOrigins() {
		request := &quoratev1.RegisterOriginRequest{RequestId: (&options{}).newRequestID(), Origin: origin}
		if err := whenSupported(ctx, func() error { _, err := registry.RegisterOrigin(ctx, request); return err }); err != nil {
			return err
		}
	}
	for {
		health, err := quoratev1.NewFileServiceClient(group).GetOriginHealth(ctx, &quoratev1.GetOriginHealthRequest{})
		if err != nil {
			return err
		}
		rows, waiting := healthByOrigin(health.GetMembers()), ""
		for _, id := range []string{demoPreferred, demoSecond} {
			for i, m := range health.GetMembers() {
				if rows[id] == nil || rows[id][i].GetState() != quoratev1.OriginState_ORIGIN_STATE_HEALTHY {
					waiting = fmt.Sprintf("member %s does not find %s healthy", m.GetMember(), p.originDir(id))
				}
			}
		}
		if waiting == "" {
			return nil
		}
		if !sleep(ctx, readyPoll) {
			return errors.New(waiting)
		}
	}
}

// originSteps are what to try with the origins of the demo.
func originSteps(quorate string, plan *devPlan) []step {
	preferred := plan.originDir(demoPreferred)
	return []step{
		{quorate + " origin ls -l /recipes", "two origins hold the same files"},
		{quorate + " origin cat " + demoRecipe, ""},
		{quorate + " origin route " + demoRecipe, demoPreferred + " is preferred"},
		{quorate + " origin health", "the directory of " + demoBroken + " is missing"},
		{"mv " + quote(preferred) + " " + quote(preferred+".away"), demoPreferred + " fails"},
		{quorate + " origin get --fresh " + demoFirmware + " " + quote(plan.dir), "the same bytes, from " + demoSecond},
		{"mv " + quote(preferred+".away") + " " + quote(preferred), ""},
		{quorate + " origin check " + demoPreferred, "healthy again"},
	}
}
