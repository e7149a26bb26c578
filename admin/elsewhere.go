package admin

import (
	"cmp"
	"encoding/json"
	"net"
	"net/http"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Site is where a member serves the page.
type Site struct {
	Member string
	// Address is HOST:PORT, as the member advertises it.
	Address string
	Voter   bool
}

// maxElsewhere is how many other members a page knows of. It asks them all at once, and a browser may want a certificate picked for each.
const maxElsewhere = 8

// herePath is where a page asks whether a member is there.
const herePath = root + "here"

// elsewhere is another member at which a page may go on.
type elsewhere struct {
	Member string `json:"member"`
	Origin string `json:"origin"`
	// Ask says that the page may ask it by itself. A Content-Security-Policy can't name an IPv6 address, so that is a link alone.
	Ask bool `json:"ask"`
}

// policyHost is a host as a Content-Security-Policy can name it, and hostName one that a link can.
var (
	policyHost = regexp.MustCompile(`^[A-Za-z0-9-]+(\.[A-Za-z0-9-]+)*$`)
	hostName   = regexp.MustCompile(`^[\w.-]+$`)
)

// elsewhere returns the other members, voters first. Their addresses go into a header, so what is no plain address is left out.
func (s *Server) elsewhere(r *http.Request) []elsewhere {
	_, sites := s.config.Sites()
	rank := map[bool]int{false: 1}
	slices.SortFunc(sites, func(a, b Site) int { return cmp.Or(rank[a.Voter]-rank[b.Voter], strings.Compare(a.Member, b.Member)) })
	// All members of a group have certificates, or none has.
	scheme := "http://"
	if r.TLS != nil {
		scheme = "https://"
	}
	found := []elsewhere{}
	for _, site := range sites {
		host, port, err := net.SplitHostPort(site.Address)
		if err != nil || site.Member == s.config.Member || len(found) == maxElsewhere {
			continue
		}
		if _, err := strconv.ParseUint(port, 10, 16); err != nil {
			continue
		}
		if ip, err := netip.ParseAddr(host); hostName.MatchString(host) || err == nil && ip.Zone() == "" {
			found = append(found, elsewhere{site.Member, scheme + net.JoinHostPort(host, port), policyHost.MatchString(host)})
		}
	}
	return found
}

// contentSecurityPolicy lets a page load what this member serves, and nothing else; least of all anything that stands in the page itself. Of other
// members it may ask one thing: whether they are there.
func contentSecurityPolicy(others []elsewhere) string {
	var ask strings.Builder
	for _, other := range others {
		if other.Ask {
			ask.WriteString(" " + other.Origin + herePath)
		}
	}
	return "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'" + ask.String() + "; " +
		"form-action 'self'; frame-ancestors 'none'; base-uri 'none'"
}

// whereabouts is what static/live.js needs to go on without this member, as JSON.
func (s *Server) whereabouts(r *http.Request) string {
	group, _ := s.config.Sites()
	// Text and booleans always have a JSON form.
	text, _ := json.Marshal(map[string]any{"member": s.config.Member, "group": group, "others": s.elsewhere(r), "posted": r.Method == http.MethodPost})
	return string(text)
}

// here says yes to who names this member and its group, and nothing else. The page of another origin may hear that: under which name a browser knows that
// origin, no member can tell, and only who has seen a page of the group knows its id. Whatever else listens at a member's address, as the browser sees it,
// does not say yes.
func (s *Server) here(w http.ResponseWriter, r *http.Request) {
	select {
	case <-s.views.closing:
		http.Error(w, "this member is shutting down", http.StatusServiceUnavailable)
		return
	default:
	}
	if group, _ := s.config.Sites(); r.URL.Query().Get("group") != group || r.URL.Query().Get("member") != s.config.Member {
		http.Error(w, "this is another member, or of another group", http.StatusNotFound)
		return
	}
	if origin := r.Header.Get("Origin"); origin != "" {
		w.Header().Set("Access-Control-Allow-Origin", origin)
		// Without that a browser shows no certificate.
		w.Header().Set("Access-Control-Allow-Credentials", "true")
	}
	w.WriteHeader(http.StatusNoContent)
}
