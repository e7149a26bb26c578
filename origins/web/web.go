// Package web serves the tree of origins over HTTP: files with ranges and conditions, and a plain
// page for each directory. It shares its address with the admin page, so no file is ever sent as
// something that a browser would show or run.
package web

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"quorate/origins"
	"quorate/pki"
)

// prefix is where the tree's root is.
const prefix = "/files"

// retryAfter is what a client is told when no origin answers, in seconds.
const retryAfter = "5"

// New returns the handler of GET and HEAD /files/….
func New(tree *origins.Tree) func(http.ResponseWriter, *http.Request, pki.Identity) {
	return func(w http.ResponseWriter, r *http.Request, who pki.Identity) {
		w.Header().Set("X-Content-Type-Options", "nosniff")
		w.Header().Set("Content-Security-Policy", "sandbox; default-src 'none'; frame-ancestors 'none'")
		w.Header().Set("Cross-Origin-Resource-Policy", "same-origin")
		q := &request{Request: r, w: w, tree: tree, who: who.Role}
		if err := q.parse(); err != nil {
			q.fail(err)
			return
		}
		q.body = newPacedWriter(w)
		defer q.body.pace()
		if err := q.serve(); err != nil {
			q.fail(err)
		}
	}
}

// request is one request with its answer.
type request struct {
	*http.Request
	w    http.ResponseWriter
	body *pacedWriter
	tree *origins.Tree
	who  pki.Role

	path                       string
	fresh, hidden, refuseStale bool
	page                       string
}

func (q *request) parse() error {
	var ok bool
	switch q.path, ok = strings.CutPrefix(q.URL.Path, prefix); {
	case !ok || !strings.HasPrefix(q.path, "/"):
		return fmt.Errorf("%w path: it must begin with %s/", origins.ErrInvalid, prefix)
	case strings.Contains(strings.ToUpper(q.URL.RawPath), "%2F"):
		return fmt.Errorf("%w path: a name has no slash: separate names by /, not by %%2F", origins.ErrInvalid)
	case q.ContentLength != 0: // Nothing would bound the time that it takes to arrive.
		return fmt.Errorf("%w request: it takes no body", origins.ErrInvalid)
	}
	query, err := url.ParseQuery(q.URL.RawQuery)
	if err != nil {
		return fmt.Errorf("%w query: %w", origins.ErrInvalid, err)
	}
	for _, name := range slices.Sorted(maps.Keys(query)) {
		if err := q.set(name, query[name]); err != nil {
			return fmt.Errorf("%w parameter %.64q: %w", origins.ErrInvalid, name, err)
		}
	}
	return nil
}

func (q *request) set(name string, values []string) (err error) {
	switch value := values[0]; {
	case len(values) > 1:
		return errors.New("give it once")
	case name == "fresh":
		q.fresh, err = flag(value)
	case name == "hidden":
		q.hidden, err = flag(value)
	case name == "page":
		q.page = value
	case name != "stale":
		return errors.New("there are fresh, hidden, stale and page")
	case value != "refuse" && value != "serve":
		return errors.New("give refuse or serve")
	default:
		q.refuseStale = value == "refuse"
	}
	return err
}

func flag(value string) (bool, error) {
	set, err := strconv.ParseBool(value)
	if err != nil && value != "" {
		return false, errors.New("give true, false or no value")
	}
	return set || value == "", nil
}

func (q *request) serve() error {
	if strings.HasSuffix(q.path, "/") {
		return q.serveDirectory()
	}
	err := q.serveFile()
	if errors.Is(err, origins.ErrVersionChanged) {
		// It changed between its description and its first byte, and nothing was sent yet.
		q.fresh = true
		err = q.serveFile()
	}
	if errors.Is(err, origins.ErrIsDirectory) {
		http.Redirect(q.w, q.Request, link(q.path+"/", q.URL.RawQuery), http.StatusFound)
		return nil
	}
	return err
}

// link returns the address of a path of the tree.
func link(path, query string) string {
	return (&url.URL{Path: prefix + path, RawQuery: query}).String()
}

var (
	errPrecondition = errors.New("the file is not the version that the request asks for: read it from the start")
	errRange        = errors.New("the range can't be served")
)

func statusOf(err error) int {
	for _, c := range []struct {
		err    error
		status int
	}{
		{origins.ErrInvalid, http.StatusBadRequest},
		{origins.ErrDenied, http.StatusForbidden},
		{origins.ErrNotFound, http.StatusNotFound},
		{origins.ErrNotDirectory, http.StatusNotFound},
		{errPrecondition, http.StatusPreconditionFailed},
		{errRange, http.StatusRequestedRangeNotSatisfiable},
		{origins.ErrPinMismatch, http.StatusBadGateway},
		{origins.ErrCorrupt, http.StatusBadGateway},
		{origins.ErrNotProven, http.StatusServiceUnavailable}, // A mirror would delete its copy on 404.
		{origins.ErrUnavailable, http.StatusServiceUnavailable},
		{origins.ErrVersionChanged, http.StatusServiceUnavailable},
		{context.Canceled, http.StatusServiceUnavailable},
		{context.DeadlineExceeded, http.StatusServiceUnavailable},
	} {
		if errors.Is(err, c.err) {
			return c.status
		}
	}
	return http.StatusInternalServerError
}

func (q *request) fail(err error) {
	status := statusOf(err)
	if status == http.StatusServiceUnavailable {
		q.w.Header().Set("Retry-After", retryAfter)
	}
	http.Error(q.w, err.Error(), status)
}

// markStale says that no origin vouches for an answer, and since when.
func (q *request) markStale(age time.Duration) {
	q.w.Header().Set("Quorate-Stale", "true")
	q.w.Header().Set("Age", strconv.FormatInt(int64(max(age, 0)/time.Second), 10))
}
