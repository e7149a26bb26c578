package origins

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"quorate/origins/driver"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// MaxPageEntries bounds a page of a directory.
	MaxPageEntries = 1000
	// MaxPageBytes bounds the text in it.
	MaxPageBytes = 1 << 20
	// pagingAge is up to which age a listing serves the pages after the first, so that a large
	// directory is not listed again and again while it is read.
	pagingAge = time.Minute
)

// source is one origin's part in a listing of the tree.
type source struct {
	candidate
	// listing is nil if the origin has none. With an error it is the last one.
	listing *listing
	err     error
	next    int
}

func (s *source) silent() bool {
	return s.err != nil && !errors.Is(s.err, ErrNotDirectory) && !errors.Is(s.err, driver.ErrNotFound) && !errors.Is(s.err, driver.ErrDenied)
}

// List returns a page of a directory. The token is the last name, so it survives changes.
func (t *Tree) List(ctx context.Context, who pki.Role, request *quoratev1.ListFilesRequest) (*quoratev1.ListFilesResponse, error) {
	path, err := t.admit(ctx, who, request.GetPath())
	if err != nil {
		return nil, err
	}
	after, err := base64.RawURLEncoding.DecodeString(request.GetPageToken())
	if err != nil {
		return nil, fmt.Errorf("%w page token: give the one that came with the last page", ErrInvalid)
	}
	maxAge := freshness(request.GetFresh())
	if len(after) > 0 {
		maxAge = pagingAge
	}
	v := t.view.Load()
	sources := v.listAll(ctx, who, path, maxAge)
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if err := v.nothingToList(who, path, sources); err != nil {
		return nil, err
	}
	response := &quoratev1.ListFilesResponse{}
	for _, s := range sources {
		if s.silent() {
			silent := &quoratev1.SilentOrigin{Origin: s.id, Error: validText(s.err.Error())}
			if s.listing != nil {
				silent.Age = durationpb.New(ageOf(s.listing.seen))
			}
			response.Silent = append(response.Silent, silent)
		}
	}
	m := newMerge(t, v, who, path, sources, string(after))
	size := cmp.Or(min(int(request.GetPageSize()), MaxPageEntries), MaxPageEntries)
	for last, bytes := "", 0; ; {
		key, files := m.next(request.GetHidden())
		if files == nil {
			return response, nil
		}
		if len(response.Files) > 0 && (len(response.Files)+len(files) > size || bytes > MaxPageBytes) {
			response.NextPageToken = base64.RawURLEncoding.EncodeToString([]byte(last))
			return response, nil
		}
		for _, f := range files {
			bytes += len(f.GetPath()) + len(f.GetConflict()) + 66*len(f.GetOrigins())
		}
		last, response.Files = key, append(response.Files, files...)
	}
}

// listAll asks all origins at the same time, and returns them in the order of the route.
func (v *view) listAll(ctx context.Context, who pki.Role, path string, maxAge time.Duration) []*source {
	var sources []*source
	var asking sync.WaitGroup
	for _, c := range v.route(who, path) {
		s := &source{candidate: c}
		sources = append(sources, s)
		asking.Go(func() {
			last := c.lastListing()
			if last != nil && v.tooStale(path, ageOf(last.seen)) {
				last = nil
			}
			ctx := ctx
			if last != nil {
				var cancel context.CancelFunc
				ctx, cancel = context.WithTimeout(ctx, staleAfter)
				defer cancel()
			}
			if s.listing, s.err = c.list(ctx, maxAge); s.silent() {
				s.listing = last
			}
			if errors.Is(s.err, context.DeadlineExceeded) {
				s.err = fmt.Errorf("no listing within %v", staleAfter)
			}
		})
	}
	asking.Wait()
	return sources
}

// nothingToList says why, if neither an origin nor the registry has the directory.
func (v *view) nothingToList(who pki.Role, path string, sources []*source) error {
	var silences []string
	var denied error
	file, answered := false, false
	for _, s := range sources {
		switch {
		case s.listing != nil:
			return nil
		case s.silent():
			if known := s.lastKnown(); known == nil || !known.Absent {
				silences = append(silences, s.id+": "+s.err.Error())
			}
		case errors.Is(s.err, driver.ErrDenied):
			denied = s.err
		default:
			answered, file = true, file || errors.Is(s.err, ErrNotDirectory)
		}
	}
	switch name := "/" + path; {
	case len(v.places(who, path)) > 0:
		return nil
	case len(silences) > 0 && (!answered || v.isPlace(who, path)):
		return fmt.Errorf("%q: %w: %s", name, ErrUnavailable, validText(strings.Join(silences, "; ")))
	case denied != nil:
		return fmt.Errorf("%q: %w by the origin: %s", name, ErrDenied, validText(denied.Error()))
	case v.isPlace(who, path):
		return nil
	case file:
		return fmt.Errorf("%q %w", name, ErrNotDirectory)
	case len(silences) > 0:
		return fmt.Errorf("%q: %w: %s", name, ErrNotProven, validText(strings.Join(silences, "; ")))
	default:
		return fmt.Errorf("%q: %w", name, ErrNotFound)
	}
}
