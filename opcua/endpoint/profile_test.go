package endpoint

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"
)

const profilePage = "../../docs/opcua-profile.md"

var update = flag.Bool("update", false, "write docs/opcua-profile.md anew from the checks")

// profileChecks are what a unit may name besides the tests of packages.
var profileChecks = map[string]func(*testing.T, *surveyed){
	"attributes":  checkAttributes,
	"access":      checkAccessLevels,
	"structure":   checkCoreStructure,
	"types":       checkTypeSystem,
	"references":  checkReferences,
	"discovery":   checkDiscovery,
	"certificate": checkCertificate,
	"changes":     checkValueChanges,
	"capacity":    checkCapacity,
}

// TestProfile goes through the mandatory units of the profile Standard 2017 UA Server (Part 7), and
// compares what holds with ServerProfileArray and with the page in the docs.
func TestProfile(t *testing.T) {
	s := survey(t)
	shown := map[string]bool{}
	for _, p := range profiles {
		for _, u := range p.units {
			for _, by := range strings.Fields(u.by) {
				if _, known := shown[by]; !known {
					shown[by] = shows(t, s, by)
				}
			}
		}
	}
	holds := func(u unit) bool {
		by := strings.Fields(u.by)
		return len(by) > 0 && !slices.ContainsFunc(by, func(by string) bool { return !shown[by] })
	}
	var held []string
	for _, p := range profiles {
		if !slices.ContainsFunc(p.units, func(u unit) bool { return !holds(u) }) &&
			!slices.ContainsFunc(p.includes, func(uri string) bool { return !slices.Contains(held, profileRoot+uri) }) {
			held = append(held, profileRoot+p.uri)
		}
	}
	claimed, _ := attributeOf(t, s.ada, id.Server_ServerCapabilities_ServerProfileArray, ua.AttributeIDValue).Value.Value().([]string)
	if diff := cmp.Diff(slices.Sorted(slices.Values(held)), slices.Sorted(slices.Values(claimed))); diff != "" {
		t.Errorf("ServerProfileArray (-holds +claimed):\n%s", diff)
	}
	page := profileText(held, holds)
	if *update {
		if err := os.WriteFile(profilePage, []byte(page), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	written, err := os.ReadFile(profilePage)
	if diff := cmp.Diff(page, string(written)); diff != "" {
		t.Errorf("%s differs (%v); -update writes it anew (-want +got):\n%s", profilePage, err, diff)
	}
}

// shows runs a check, or looks for a test that is named as package.Name. A check that -run leaves
// out has shown nothing.
func shows(t *testing.T, s *surveyed, by string) bool {
	pkg, name, isTest := strings.Cut(by, ".")
	if !isTest {
		ran := false
		passed := t.Run(by, func(t *testing.T) {
			ran = true
			profileChecks[by](t, s)
		})
		return ran && passed
	}
	files, _ := filepath.Glob(filepath.Join("..", pkg, "*_test.go"))
	for _, file := range files {
		source, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if strings.Contains(string(source), "\nfunc "+name+"(t *testing.T) {") {
			return true
		}
	}
	t.Errorf("there is no test %s", by)
	return false
}

func profileText(held []string, holds func(unit) bool) string {
	yes := map[bool]string{true: "yes", false: "**no**"}
	names := map[string]string{}
	var b strings.Builder
	b.WriteString(strings.ReplaceAll(profileIntroduction, "'", "`"))
	b.WriteString("\n| profile or facet | URI | includes | holds |\n| --- | --- | --- | --- |\n")
	for _, p := range profiles {
		names[p.uri] = p.name
		var included []string
		for _, uri := range p.includes {
			included = append(included, names[uri])
		}
		fmt.Fprintf(&b, "| %s | `%s` | %s | %s |\n", p.name, p.uri, strings.Join(included, ", "), yes[slices.Contains(held, profileRoot+p.uri)])
	}
	for _, p := range profiles {
		if len(p.units) > 0 {
			fmt.Fprintf(&b, "\n## %s\n\n| unit | what is shown | by | holds |\n| --- | --- | --- | --- |\n", p.name)
		}
		for _, u := range p.units {
			fmt.Fprintf(&b, "| %s | %s | `%s` | %s |\n", u.name, u.what, strings.Join(strings.Fields(u.by), "`, `"), yes[holds(u)])
		}
	}
	return b.String()
}

// profileIntroduction has apostrophes in place of backticks.
const profileIntroduction = `# The OPC UA profile

[The endpoint](opcua.md) claims the profile Standard 2017 UA Server of OPC UA Part 7, and all that
it includes, in ServerProfileArray. This page lists the mandatory conformance units and what shows
each. **It is the result of our own test. The Compliance Test Tool (CTT) of the OPC Foundation has
not been run, and Quorate is not certified.**

'go test ./opcua/endpoint -run TestProfile -update' writes this page. Without '-update' the test
fails if the page differs, if a profile is claimed of which a unit does not hold, or if one that
holds is not claimed.

In the column "by", a single word is a check of 'TestProfile', in which the gopcua client talks to
an endpoint with the default limits. 'package.Name' is a test of a package below 'opcua', which runs
with that package; 'TestProfile' only verifies that it exists.

The claim is about the product and does not follow the settings. A member with
[lowered limits](configuration.md#limits-of-opc-ua-clients) may grant less than the units ask for.
The policy None, users and the registration with a discovery server have to be configured.

## Sources

- The profiles, their URIs and their units were checked against a copy of the profile database of
  the OPC Foundation, 'profiles-2017.json' in the GitHub repository 'occamsshavingkit/async-opcua'
  at commit 8e54c91. The database itself was not queried.
- Core 2017 was also checked against table 25 of Part 7, release 1.04, at
  reference.opcfoundation.org, and the subscription units of Embedded DataChange Subscription against
  its page at profiles.opcfoundation.org. Units marked † are not mandatory in the copy of the
  database: table 25 asks for the one, and the description of Standard 2017 for the other.
- **Not checked:** the tables of Part 7 for the other profiles, the test cases of the OPC
  Foundation, and the full wording of most units. The column "what is shown" is our reading of each
  unit. Where a minimum may be meant for only some sessions or subscriptions, all reach it at once.

## Profiles

Each URI begins with 'http://opcfoundation.org/UA-Profile/'.
`
