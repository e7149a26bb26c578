package gateway

import (
	"container/list"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/gopcua/opcua/ua"

	"quorate/gateway/source"
	"quorate/opcua/space"
)

// A source has few continuation points, which all our clients would share. So a node is browsed to
// its end at once, one request at a time for each source, and clients get pages of what is kept.
const (
	// browseFresh is for how long what a source has answered stands for a new Browse.
	browseFresh = 5 * time.Second
	// browseKept is for how long after its last use it stands for BrowseNext, and is kept at all.
	browseKept = time.Minute
	// browseTimeout bounds the browsing for one request. It goes on when the client has given up, so
	// that no continuation point is left behind, and the client's next try finds the answer.
	browseTimeout = time.Minute
	// browsePage is how many references of a node are asked for at a time.
	browsePage = 5_000
	// maxBrowsed bounds the references that one request fetches from a source, and those that are
	// kept of it. A node that has more gives so many, and is Uncertain.
	maxBrowsed = 250_000
)

// browsed is what is kept of a source's references.
type browsed struct {
	mu       sync.Mutex
	turn     chan struct{} // held by who browses the source
	entries  map[question]*list.Element
	order    list.List // of *answer, the one that was used last in front
	weight   int
	sweeper  *time.Timer
	lastSeen uint64 // the connection that all this came by
}

// question is a BrowseDescription that can be compared.
type question struct {
	node, reference space.Key
	direction       ua.BrowseDirection
	subtypes        bool
	classes         uint32
}

type answer struct {
	question   question
	result     *ua.BrowseResult
	made, used time.Time
}

func questionOf(d *ua.BrowseDescription) question {
	return question{space.KeyOf(d.NodeID), space.KeyOf(d.ReferenceTypeID), d.BrowseDirection, d.IncludeSubtypes, d.NodeClassMask}
}

func (q question) description() *ua.BrowseDescription {
	return &ua.BrowseDescription{
		NodeID: q.node.NodeID(), ReferenceTypeID: q.reference.NodeID(), BrowseDirection: q.direction,
		IncludeSubtypes: q.subtypes, NodeClassMask: q.classes, ResultMask: uint32(ua.BrowseResultMaskAll),
	}
}

func failedBrowse(status ua.StatusCode) *ua.BrowseResult { return &ua.BrowseResult{StatusCode: status} }

// references returns all references of nodes that the source passes on. The results are shared.
func (l *link) references(ctx context.Context, nodes []*ua.BrowseDescription, age time.Duration) []*ua.BrowseResult {
	results := make([]*ua.BrowseResult, len(nodes))
	giveUp := func(status ua.StatusCode) []*ua.BrowseResult {
		for i := range results {
			if results[i] == nil {
				results[i] = failedBrowse(status)
			}
		}
		return results
	}
	status := l.Status()
	if !status.Connected {
		return giveUp(ua.StatusBadNoCommunication)
	}
	missing, turn := l.browsed.find(status.Connections, nodes, results, age)
	if len(missing) == 0 {
		return results
	}
	select {
	case turn <- struct{}{}:
	case <-ctx.Done():
		return giveUp(source.StatusOf(ctx.Err()))
	}
	missing, _ = l.browsed.find(status.Connections, nodes, results, age) // Who had the turn may have asked the same.
	fetched := make(chan map[question]*ua.BrowseResult, 1)
	go func() {
		defer func() { <-turn }()
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), browseTimeout)
		defer cancel()
		answers := l.fetch(ctx, missing)
		l.browsed.keep(status.Connections, answers)
		fetched <- answers
	}()
	select {
	case answers := <-fetched:
		for i, d := range nodes {
			if results[i] == nil {
				results[i] = answers[questionOf(d)]
			}
		}
		return results
	case <-ctx.Done():
		return giveUp(source.StatusOf(ctx.Err()))
	}
}

// fetch browses nodes to their ends. Those for which the source has no continuation point left are
// asked for again when the others have given theirs back.
func (l *link) fetch(ctx context.Context, questions []question) map[question]*ua.BrowseResult {
	answers := make(map[question]*ua.BrowseResult, len(questions))
	budget, size := maxBrowsed, l.Limits().Browse
	for len(questions) > 0 && budget > 0 {
		batch := questions[:min(size, len(questions))]
		questions = questions[len(batch):]
		var again []question
		results, refused := l.drain(ctx, batch, &budget)
		for i, result := range results {
			status := result.StatusCode
			if len(batch) > 1 && (refused || status == ua.StatusBadNoContinuationPoints || status == ua.StatusBadContinuationPointInvalid) {
				again = append(again, batch[i])
			} else {
				answers[batch[i]] = result
			}
		}
		if len(again) == len(batch) {
			size = len(batch) / 2
		}
		questions = append(again, questions...)
	}
	for _, q := range questions {
		answers[q] = failedBrowse(ua.StatusBadTooManyOperations)
	}
	return answers
}

// drain is one Browse, and BrowseNext until the source holds no point of it. refused says that the
// Browse was too much for the source.
func (l *link) drain(ctx context.Context, batch []question, budget *int) (results []*ua.BrowseResult, refused bool) {
	request := &ua.BrowseRequest{View: &ua.ViewDescription{ViewID: ua.NewTwoByteNodeID(0)}, RequestedMaxReferencesPerNode: browsePage}
	var open []*ua.BrowseResult
	for _, q := range batch {
		request.NodesToBrowse, open = append(request.NodesToBrowse, q.description()), append(open, &ua.BrowseResult{})
	}
	results = slices.Clone(open)
	var pages []*ua.BrowseResult
	response, err := source.Call[*ua.BrowseResponse](ctx, l.Source, request)
	if err == nil {
		pages = response.Results
	}
	for refused = tooMuch(source.StatusOf(err)); ; {
		var points [][]byte
		open, points = l.gather(open, pages, err, budget)
		if len(points) == 0 {
			return results, refused
		}
		next := &ua.BrowseNextRequest{ContinuationPoints: points, ReleaseContinuationPoints: *budget <= 0}
		response, failure := source.Call[*ua.BrowseNextResponse](ctx, l.Source, next)
		if err = failure; next.ReleaseContinuationPoints {
			for _, result := range open {
				result.StatusCode = ua.StatusUncertainNotAllNodesAvailable
			}
			return results, false
		} else if err == nil {
			pages = response.Results
		}
	}
}

// gather adds a page to each open result, and returns those that go on, with their points.
func (l *link) gather(open, pages []*ua.BrowseResult, err error, budget *int) (still []*ua.BrowseResult, points [][]byte) {
	if err == nil && len(pages) != len(open) {
		err = ua.StatusBadUnknownResponse
	}
	for i, result := range open {
		if err != nil {
			*result = ua.BrowseResult{StatusCode: source.StatusOf(err)}
			continue
		}
		page := pages[i]
		if isBad(page.StatusCode) {
			*result = ua.BrowseResult{StatusCode: page.StatusCode}
			continue
		}
		*budget -= len(page.References) + 1 // Empty pages without end must end too.
		result.StatusCode = max(result.StatusCode, page.StatusCode)
		for _, r := range page.References {
			if l.passesOn(r) {
				result.References = append(result.References, r)
			}
		}
		if len(page.ContinuationPoint) > 0 {
			still, points = append(still, result), append(points, page.ContinuationPoint)
		}
	}
	return still, points
}

// find fills in the results that are kept, and returns the questions that are left, each once.
func (b *browsed) find(connection uint64, nodes []*ua.BrowseDescription, results []*ua.BrowseResult, age time.Duration) (missing []question, turn chan struct{}) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.turn == nil {
		b.turn, b.entries = make(chan struct{}, 1), map[question]*list.Element{}
	}
	if connection > b.lastSeen {
		b.lastSeen = connection
		b.trim(func(*answer) bool { return true })
	}
	now, asked := time.Now(), map[question]bool{}
	for i, d := range nodes {
		q := questionOf(d)
		if e := b.entries[q]; e != nil {
			if a := e.Value.(*answer); age == browseKept || now.Sub(a.made) < age {
				results[i], a.used = a.result, now
				b.order.MoveToFront(e)
			}
		}
		if results[i] == nil && !asked[q] {
			asked[q], missing = true, append(missing, q)
		}
	}
	return missing, b.turn
}

// keep keeps the answers that are no failures.
func (b *browsed) keep(connection uint64, answers map[question]*ua.BrowseResult) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if connection != b.lastSeen {
		return
	}
	now := time.Now()
	for q, result := range answers {
		if e := b.entries[q]; e != nil {
			b.drop(e)
		}
		if !isBad(result.StatusCode) {
			b.entries[q] = b.order.PushFront(&answer{question: q, result: result, made: now, used: now})
			b.weight += len(result.References) + 1
		}
	}
	b.trim(func(*answer) bool { return b.weight > maxBrowsed && b.order.Len() > 1 })
	if b.sweeper == nil {
		b.sweeper = time.AfterFunc(browseKept, b.sweep)
	}
}

// sweep forgets what nobody has used for browseKept.
func (b *browsed) sweep() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.trim(func(a *answer) bool { return time.Since(a.used) >= browseKept })
	if b.sweeper = nil; b.order.Len() > 0 {
		b.sweeper = time.AfterFunc(browseKept, b.sweep)
	}
}

// trim drops answers, the longest unused first, while it is told to.
func (b *browsed) trim(drop func(*answer) bool) {
	for e := b.order.Back(); e != nil && drop(e.Value.(*answer)); e = b.order.Back() {
		b.drop(e)
	}
}

func (b *browsed) drop(e *list.Element) {
	a := b.order.Remove(e).(*answer)
	delete(b.entries, a.question)
	b.weight -= len(a.result.References) + 1
}
