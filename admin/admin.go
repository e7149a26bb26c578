// Package admin is the web page of a member: what `quorate status`, `topology`, `apply`, `maintenance` and `member` show and do, for those who would rather
// look at it. Every member serves it on its HTTP port, and building it needs nothing but Go.
//
// The page has no way of its own into the group. It reads and changes through the gRPC services,
// over the connection inside the process and as whoever asks (Config.Connect), so that roles,
// validation, request ids and the audit are in one place. What it imports of Quorate is the
// protocol alone.
//
// A section has one file here and one template: [sections] lists them. A section has screens, which
// are looked at, and changes, which are made. A screen (screen.go) makes one read, which is of one
// revision, and returns the parts of its page. Whoever only asks gets them as a whole page, also
// without JavaScript. Whoever stays is sent the parts that moved, as server-sent events
// (live_view.go, stream.go): one live view renders for all who look at the same screen with the
// same role. A change (change.go) is first shown, with what will happen and a request id, and made
// when that form is posted. A page whose member is gone goes on at another (elsewhere.go,
// static/live.js).
package admin

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"google.golang.org/grpc"

	"quorate/pki"
)

// root is where the page is on the HTTP port.
const root = "/ui/"

// Config is what a Server needs. Everything but Sites, Logger, Now and Limits is required.
type Config struct {
	// Member is the id of the member that serves the page.
	Member string
	// Version is that of the member; an open page is loaded anew where it differs.
	Version string
	// Connect returns a connection to the services on which every call is made for who.
	Connect func(who pki.Identity, address string) (grpc.ClientConnInterface, error)
	// May tells whether a role may call a method. It decides what is offered; what is allowed, the services decide.
	May func(role pki.Role, method string) bool
	// Changed returns a channel that is closed when the replicated state moves.
	Changed func() <-chan struct{}
	// Subscribe has fn called when what this member itself knows moves, its level and what it sees of other members, sources and origins, until cancel is called. Fn doesn't block.
	Subscribe func(fn func()) (cancel func())
	// Sites returns the id of the group and, in a slice of its own, where its members serve the page; nil means nowhere else. It is called for each request.
	Sites func() (group string, sites []Site)
	// Logger is told of failures; nil means slog.Default.
	Logger *slog.Logger
	// Now is the wall clock; nil means time.Now.
	Now func() time.Time
	// Limits may be lowered or raised; a zero one means its default.
	Limits Limits
}

// Limits bound what visitors can make this member spend.
type Limits struct {
	// MaxStreams bounds the open pages that are live, on this member: 128. One more shows what it was loaded with, and tries again.
	MaxStreams int
	// WriteTimeout is how long a browser may take to accept one message of a stream: 10 s. Then the stream ends, and the browser may come back.
	WriteTimeout time.Duration
	// MaxStreamAge is after what time a stream ends, so that its visitor's certificate is looked at again: 15 min.
	MaxStreamAge time.Duration
	// Beat is between two signs of life on a stream: 1 s. static/live.js takes a longer silence for a member that hangs.
	Beat time.Duration
	// Refresh is after what time a live page is rendered again although nothing has said that anything changed: 2 s. It is for what nobody tells of, such as
	// a member that hangs.
	Refresh time.Duration
	// Patience is how long a live page waits for members that don't answer: 400 ms.
	Patience time.Duration
	// MinPause and MaxPause bound the time between two renderings of a live page, which is longer where rendering takes long: 50 ms and 100 ms.
	MinPause, MaxPause time.Duration
	// MaxOutcomes is how many of the last changes made here are remembered, to be shown once their form was left: 256.
	MaxOutcomes int
	// MaxFormBytes bounds a form that is posted: 96 KiB, for the most migrations that are aborted at once.
	MaxFormBytes int64
	// MaxEditorBytes bounds the form of the topology's editor instead, which may hold the whole document: 2 MiB.
	MaxEditorBytes int64
}

func (l Limits) withDefaults() Limits {
	setDefault(&l.MaxStreams, 128)
	setDefault(&l.WriteTimeout, 10*time.Second)
	setDefault(&l.MaxStreamAge, 15*time.Minute)
	setDefault(&l.Beat, time.Second)
	setDefault(&l.Refresh, 2*time.Second)
	setDefault(&l.Patience, 400*time.Millisecond)
	setDefault(&l.MinPause, 50*time.Millisecond)
	setDefault(&l.MaxPause, 100*time.Millisecond)
	setDefault(&l.MaxOutcomes, 256)
	setDefault(&l.MaxFormBytes, 96<<10)
	setDefault(&l.MaxEditorBytes, 2<<20)
	return l
}

func setDefault[T comparable](value *T, otherwise T) {
	var zero T
	if *value == zero {
		*value = otherwise
	}
}

// Server serves the page. Make it with New and end it with Close.
type Server struct {
	config   Config
	mux      *http.ServeMux
	views    *liveViews
	outcomes *outcomes
}

// New makes a server, which is able to serve once Config.Connect is.
func New(config Config) (*Server, error) {
	switch {
	case config.Member == "":
		return nil, errors.New("admin: Config.Member is missing")
	case config.Connect == nil, config.May == nil, config.Changed == nil, config.Subscribe == nil:
		return nil, errors.New("admin: Config.Connect, May, Changed and Subscribe are required")
	}
	if config.Logger == nil {
		config.Logger = slog.Default()
	}
	if config.Sites == nil {
		config.Sites = func() (string, []Site) { return "", nil }
	}
	if config.Now == nil {
		config.Now = time.Now
	}
	config.Limits = config.Limits.withDefaults()
	s := &Server{config: config, mux: http.NewServeMux(), outcomes: newOutcomes(config.Limits.MaxOutcomes)}
	s.views = &liveViews{server: s, open: make(map[liveViewKey]*liveView), closing: make(chan struct{})}
	s.mux.HandleFunc("GET "+staticPath+"{file}", s.static)
	s.mux.HandleFunc("GET "+herePath, s.here)
	s.mux.HandleFunc("GET "+root+wordsPath, s.showWords)
	s.mux.HandleFunc("GET "+root+wordsPath+"/{word}", s.showWord)
	for _, section := range sections {
		for _, screen := range section.screens {
			s.mux.HandleFunc("GET "+root+screen.pattern, func(w http.ResponseWriter, r *http.Request) { s.show(w, r, screen) })
			s.mux.HandleFunc("GET "+livePath+screen.pattern, func(w http.ResponseWriter, r *http.Request) { s.stream(w, r, screen) })
		}
		for _, change := range section.changes {
			s.mux.HandleFunc("GET "+root+change.pattern, func(w http.ResponseWriter, r *http.Request) { s.propose(w, r, change) })
			s.mux.HandleFunc("POST "+root+change.pattern, func(w http.ResponseWriter, r *http.Request) { s.commit(w, r, change) })
		}
	}
	s.mux.HandleFunc("GET "+root, func(w http.ResponseWriter, r *http.Request) {
		s.fail(w, r, &pageError{Title: "There is no such page", Code: http.StatusNotFound})
	})
	return s, nil
}

// Close ends all streams and what renders for them, and waits for the latter.
func (s *Server) Close() { s.views.close() }

type visitorKey struct{}

// ServePage answers a request of whoever the connection's certificate names.
func (s *Server) ServePage(w http.ResponseWriter, r *http.Request, who pki.Identity) {
	h := w.Header()
	h.Set("Content-Security-Policy", contentSecurityPolicy(s.elsewhere(r)))
	h.Set("Referrer-Policy", "same-origin")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Cache-Control", "no-store")
	s.mux.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), visitorKey{}, who)))
}

// visitor is who made a request; the zero identity, which may do nothing, without ServePage.
func visitor(r *http.Request) pki.Identity {
	who, _ := r.Context().Value(visitorKey{}).(pki.Identity)
	return who
}

// streamCount counts the streams that are open at once.
type streamCount struct {
	mu   sync.Mutex
	open int
}

// enter counts one in, unless as many are in as there may be.
func (c *streamCount) enter(limit int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.open >= limit {
		return false
	}
	c.open++
	return true
}

func (c *streamCount) leave() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.open--
}
