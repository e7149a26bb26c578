package devgroup

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quorate/client/adapter"
	"quorate/fsm"
	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

// TestDevicesAfterAnOutageOfTheirAdapter has a real health URL fail, and pass again. A leader dies
// before it has found either.
func TestDevicesAfterAnOutageOfTheirAdapter(t *testing.T) {
	var down atomic.Bool
	health := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if down.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	t.Cleanup(health.Close)
	p := startPlant(t, &quoratev1.AdapterSettings{HealthUrl: health.URL})
	p.registered(3)
	becomes := func(state quoratev1.AdapterState) {
		down.Store(state != quoratev1.AdapterState_ADAPTER_STATE_AVAILABLE)
		leader := p.leader()
		p.ok(p.group.Kill(p.ctx, leader.ID))
		testkit.Eventually(t, "the adapter is "+state.String(), func() bool { return p.north().GetState() == state })
		p.ok(p.group.Restart(leader.ID))
		p.ok(p.group.Ready(p.ctx, leader.ID))
	}
	becomes(quoratev1.AdapterState_ADAPTER_STATE_UNAVAILABLE)
	p.is("d1", adapter.None, quoratev1.TrustReason_TRUST_REASON_ADAPTER)
	becomes(quoratev1.AdapterState_ADAPTER_STATE_AVAILABLE)
	p.is("d1", adapter.None, quoratev1.TrustReason_TRUST_REASON_UNASSESSED)
	devices := numberedDevices(1, 4)
	devices[1].Level, devices[1].Properties = quoratev1.TrustLevel_TRUST_LEVEL_POOR, map[string]string{"hall": "b"}
	p.ok(adapter.New(p.all, "north", adapter.Options{}).Register(p.ctx, devices))
	p.is("d0", adapter.None, quoratev1.TrustReason_TRUST_REASON_ABSENT)
	p.is("d1", adapter.Complete, 0)
	p.is("d2", quoratev1.TrustLevel_TRUST_LEVEL_POOR, quoratev1.TrustReason_TRUST_REASON_REPORT)
	p.is("d3", adapter.Complete, 0)
	if north := p.north(); north.GetAudit().GetWanted() || p.device("d2").GetProperties()["hall"] != "b" {
		t.Errorf("after the registration: %v, %v", north, p.device("d2"))
	}
}

// TestAdapterThatFallsSilentIsUnavailable waits the three minutes out, under two leaders.
func TestAdapterThatFallsSilentIsUnavailable(t *testing.T) {
	t.Parallel()
	const silence = 3 * fsm.ConfirmInterval
	p := startPlant(t, nil)
	p.registered(1)
	before, err := p.all.Adapters().GetAdapter(p.ctx, &quoratev1.GetAdapterRequest{Adapter: "north"})
	p.ok(err)
	confirm := func() {
		_, err := p.all.Devices().ConfirmDevices(p.ctx, &quoratev1.ConfirmDevicesRequest{Adapter: "north"})
		p.ok(err)
	}
	confirm()
	p.killLeader()
	var now *quoratev1.GetAdapterResponse
	if !testkit.Within(silence+testkit.Patience, func() bool {
		now, err = p.all.Adapters().GetAdapter(p.ctx, &quoratev1.GetAdapterRequest{Adapter: "north"})
		p.ok(err)
		return now.GetAdapter().GetState() == quoratev1.AdapterState_ADAPTER_STATE_UNAVAILABLE
	}) {
		t.Fatalf("after the silence: %v", now)
	}
	if age := now.GetHeader().GetClusterTime().AsDuration() - before.GetHeader().GetClusterTime().AsDuration(); age < silence {
		t.Errorf("unavailable after %v only", age)
	}
	p.is("d0", adapter.None, quoratev1.TrustReason_TRUST_REASON_ADAPTER)
	confirm()
	p.is("d0", adapter.None, quoratev1.TrustReason_TRUST_REASON_UNASSESSED)
}

// TestAdapterIsAskedForItsAuditByTheNextLeader has an adapter that only speaks REST leave the first
// leader's call unanswered.
func TestAdapterIsAskedForItsAuditByTheNextLeader(t *testing.T) {
	var asked atomic.Uint32
	audits := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var call struct{ Audit uint32 }
		if err := json.NewDecoder(r.Body).Decode(&call); err != nil || r.Method != http.MethodPost {
			t.Errorf("%s: %v", r.Method, err)
		}
		asked.Store(call.Audit)
	}))
	t.Cleanup(audits.Close)
	// No leader asks twice in this test.
	p := startPlant(t, &quoratev1.AdapterSettings{AuditUrl: audits.URL}, "adapters.checkInterval=10m")
	p.registered(2)
	_, err := p.all.Adapters().RequestAudit(p.ctx, &quoratev1.RequestAuditRequest{Adapter: "north"})
	p.ok(err)
	testkit.Eventually(t, "the leader asks", func() bool { return asked.Swap(0) == 1 })
	p.killLeader()
	testkit.Eventually(t, "the next leader asks", func() bool { return asked.Load() == 1 })
	answer, err := http.NewRequestWithContext(p.ctx, http.MethodPost, "http://"+p.leader().HTTP+"/v1/adapters/north:answerAudit",
		strings.NewReader(`{"adapter": "north", "audit": 1, "exceptions": [{"id": "d1", "level": "TRUST_LEVEL_POOR"}]}`))
	p.ok(err)
	answer.Header.Set("Content-Type", "application/json")
	response, err := http.DefaultClient.Do(answer)
	p.ok(err)
	p.ok(response.Body.Close())
	if north := p.north(); response.StatusCode != http.StatusOK || north.GetAudit().GetWanted() {
		t.Errorf("%s: %v", response.Status, north)
	}
	p.is("d0", adapter.Complete, 0)
	p.is("d1", adapter.Poor, quoratev1.TrustReason_TRUST_REASON_REPORT)
}

func TestAdapterURLThatIsNotAllowedIsRefused(t *testing.T) {
	health := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("it was called") }))
	t.Cleanup(health.Close)
	p := startPlant(t, nil, "adapters.allowedUrls=127.0.0.2")
	_, err := p.all.Adapters().PutAdapter(p.ctx, &quoratev1.PutAdapterRequest{Adapter: "north", Settings: &quoratev1.AdapterSettings{HealthUrl: health.URL}})
	if status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), "health_url") || !strings.Contains(err.Error(), "adapters.allowedUrls") {
		t.Errorf("want a refusal that names the field and the setting: %v", err)
	}
	if north := p.north(); north.GetSettings().GetHealthUrl() != "" {
		t.Errorf("it was changed: %v", north)
	}
}

// TestAdapterStaysAvailableOnTheWordOfAnotherMember fails the leader's three checks, and no other.
func TestAdapterStaysAvailableOnTheWordOfAnotherMember(t *testing.T) {
	var calls atomic.Int32
	health := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if calls.Add(1) <= 3 {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	t.Cleanup(health.Close)
	p := startPlant(t, nil, "adapters.checkInterval=100ms")
	p.registered(1)
	_, err := p.all.Adapters().PutAdapter(p.ctx, &quoratev1.PutAdapterRequest{Adapter: "north", Settings: &quoratev1.AdapterSettings{HealthUrl: health.URL}})
	p.ok(err)
	testkit.Eventually(t, "the check after those of the leader and of both others", func() bool { return calls.Load() > 3+2 })
	p.is("d0", adapter.Complete, 0) // An outage would have left it unassessed.
}
