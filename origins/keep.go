package origins

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"quorate/origins/cache"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
)

// keepEvery lies between two passes over the subtrees to keep; after the first one that missed
// something, settleTime does.
const keepEvery = time.Minute

// keeping is one such pass.
type keeping struct {
	*Tree
	keys   []cache.Key
	missed int
	first  error
}

// keep fetches the subtrees to keep, from the first Apply on.
func (t *Tree) keep() {
	var again <-chan time.Time
	for reported := ""; ; {
		select {
		case <-t.ctx.Done():
			return
		case <-t.keepNow:
		case <-again:
		}
		k, wanted := &keeping{Tree: t}, false
		for _, s := range t.Subtrees() {
			if s.GetKeep() {
				wanted = true
				k.directory(registered(s.GetPath()), 0)
			}
		}
		if t.ctx.Err() != nil {
			return
		}
		t.config.Cache.Keep(k.keys)
		problem := ""
		if k.missed > 0 {
			// Every viewer sees this, so the path is in the log only.
			problem = fmt.Sprintf("%d files or directories to keep are not in the cache; the member's log names the first", k.missed)
		}
		switch again = nil; {
		case problem != "" && problem != reported:
			again = time.After(settleTime)
		case wanted:
			again = time.After(keepEvery)
		}
		if t.keepError.Store(&problem); problem != reported && problem != "" {
			t.config.Logger.Warn("not all that is to be kept is in the cache", "missing", k.missed, "first", k.first)
		}
		reported = problem
	}
}

func (k *keeping) miss(err error) { k.missed, k.first = k.missed+1, cmp.Or(k.first, err) }

func (k *keeping) directory(path string, depth int) {
	if depth > MaxDepth {
		k.miss(fmt.Errorf("%q is more than %d directories deep", "/"+path, MaxDepth))
		return
	}
	for _, c := range k.view.Load().route(pki.RoleAdministrator, path) {
		k.keys = append(k.keys, c.key("listing", c.rel), c.key("record", c.rel))
	}
	request := &quoratev1.ListFilesRequest{Path: "/" + path}
	for k.ctx.Err() == nil {
		page, err := k.List(k.ctx, pki.RoleAdministrator, request)
		if err != nil {
			k.miss(err)
			return
		}
		for _, info := range page.GetFiles() {
			if info.GetDirectory() {
				k.directory(info.GetPath()[1:], depth+1)
			} else if err := k.file(info.GetPath()); err != nil && !errors.Is(err, ErrNotFound) {
				k.miss(err)
			}
		}
		if request.PageToken = page.GetNextPageToken(); request.GetPageToken() == "" {
			return
		}
	}
}

func (k *keeping) file(path string) error {
	f, err := k.open(k.ctx, pki.RoleAdministrator, path, OpenOptions{})
	if err != nil {
		return err
	}
	whole := func() bool { return f.current.wholeInCache(f.knownReplicas(f.version)...) }
	switch {
	case whole():
	case !f.current.settled():
		err = fmt.Errorf("%q has just changed", path)
	default:
		if err = f.lend(k.ctx, 0, -1, func(_ []byte, release func()) error { release(); return nil }); err == nil && !whole() {
			err = fmt.Errorf("%q finds no room in the cache", path)
		}
	}
	for _, r := range f.knownReplicas(f.version) {
		k.keys = append(k.keys, r.chunksKey(), r.digestKey(), r.key("record", r.rel))
	}
	return err
}
