package web

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"quorate/origins"
)

const (
	// maxTags bounds the entity tags of a header, as each may be a question to the origins.
	maxTags = 8
	// compareFor bounds the wait for origins that can only save a client a download.
	compareFor = time.Second
)

// tags returns the versions in a header of entity tags. Weak ones count only if weak is set.
func tags(values []string, weak bool) (versions []string) {
	for tag := range strings.SplitSeq(strings.Join(values, ","), ",") {
		if tag = strings.TrimSpace(tag); weak {
			tag = strings.TrimPrefix(tag, "W/")
		}
		if len(tag) > 2 && tag[0] == '"' && tag[len(tag)-1] == '"' {
			versions = append(versions, tag[1:len(tag)-1])
		}
	}
	return versions
}

func (q *request) open(ctx context.Context, version string) (*origins.File, error) {
	return q.tree.Open(ctx, q.who, q.path, origins.OpenOptions{Version: version, Fresh: q.fresh, RefuseStale: q.refuseStale})
}

// openRequired opens the version that If-Match or If-Range names, on any replica that has it, or
// else the current one. The tree compares versions, as those of two replicas differ in their text.
func (q *request) openRequired() (*origins.File, error) {
	for _, name := range []string{"If-Match", "If-None-Match", "If-Range"} {
		if len(tags(q.Header.Values(name), true)) > maxTags {
			return nil, fmt.Errorf("%w %s: give at most %d tags", origins.ErrInvalid, name, maxTags)
		}
	}
	match := q.Header.Values("If-Match")
	required := len(match) > 0 && !slices.Contains(match, "*")
	wanted := tags(match, false)
	if !required && q.Header.Get("Range") != "" {
		wanted = tags(q.Header.Values("If-Range"), false)
	}
	file, err := q.openFirst(wanted)
	if file == nil && err == nil {
		if file, err = q.open(q.Context(), ""); err == nil && required {
			err = errPrecondition
		}
	}
	if err != nil {
		return nil, err
	}
	if since, err := http.ParseTime(q.Header.Get("If-Unmodified-Since")); err == nil && len(match) == 0 {
		if modified, ok := lastModified(file); ok && modified.After(since) {
			return nil, errPrecondition
		}
	}
	return file, nil
}

// openFirst returns nil if no replica has any of the versions.
func (q *request) openFirst(versions []string) (*origins.File, error) {
	for _, version := range versions {
		file, err := q.open(q.Context(), version)
		if !errors.Is(err, origins.ErrVersionChanged) && !errors.Is(err, origins.ErrInvalid) {
			return file, err
		}
	}
	return nil, nil
}

// clientHas says whether the client has the file already, and by which version it knows it.
func (q *request) clientHas(file *origins.File) (string, bool) {
	current, noneMatch := file.Info().GetVersion(), q.Header.Values("If-None-Match")
	if len(noneMatch) == 0 {
		since, err := http.ParseTime(q.Header.Get("If-Modified-Since"))
		modified, ok := lastModified(file)
		return current, err == nil && ok && !modified.After(since)
	}
	versions := tags(noneMatch, true)
	if slices.Contains(noneMatch, "*") || slices.Contains(versions, current) {
		return current, true
	}
	ctx, cancel := context.WithTimeout(q.Context(), compareFor)
	defer cancel()
	for _, version := range versions {
		// It must be the served replica that has it: another may lag behind for good.
		if theirs, err := q.open(ctx, version); err == nil && theirs.Trailer().GetOrigin() == file.Trailer().GetOrigin() &&
			theirs.Info().GetStale() == file.Info().GetStale() {
			return version, true
		}
	}
	return "", false
}

// rangeOf returns the header Range, unless If-Range names another version. A date there always
// does: two versions can have the same second, and their bytes would be mixed.
func (q *request) rangeOf(file *origins.File) string {
	if condition := q.Header.Values("If-Range"); len(condition) > 0 && !slices.Contains(tags(condition, false), file.Info().GetVersion()) {
		return ""
	}
	return q.Header.Get("Range")
}

// lastModified returns the time of a file as HTTP has it, if it has one.
func lastModified(file *origins.File) (time.Time, bool) {
	modified := file.Info().GetModified().AsTime().Truncate(time.Second)
	return modified, modified.Unix() > 0
}
