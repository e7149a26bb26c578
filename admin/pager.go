package admin

import (
	"fmt"
	"net/url"
	"strconv"
	"strings"
)

// pager leads through a list by pages.
type pager struct {
	// First leads back to the first page, empty on that; Next to the next one, empty on the last.
	First, Next string
	// Of is what is listed, for screen readers.
	Of string
	// Range says which of how many are shown, where that is known.
	Range string
}

// skipParam is how many are before the page, in a list that has trouble first and so is in no order of ids.
const skipParam = "skip"

// skipped reads skipParam.
func skipped(a arguments) (int, error) {
	if a[skipParam] == "" {
		return 0, nil
	}
	n, err := strconv.ParseUint(a[skipParam], 10, 30)
	if err != nil {
		return 0, invalid(skipParam, "must be a number, 0 or more")
	}
	return int(n), nil
}

// countedPager is the pager of a list at path that has so many in all, of which some are skipped and some are shown.
func (r *reader) countedPager(path, of string, skip, shown, all int) pager {
	p := pager{Of: of}
	if shown > 0 {
		p.Range = fmt.Sprintf("%s to %s of %s", count(uint64(skip+1)), count(uint64(skip+shown)), count(uint64(all)))
	}
	if skip > 0 {
		p.First = r.address(path, map[string]string{skipParam: ""})
	}
	if skip+shown < all {
		p.Next = r.address(path, map[string]string{skipParam: strconv.Itoa(skip + shown)})
	}
	return p
}

// withQuery adds to an address, which may have a query already.
func withQuery(address string, more url.Values) string {
	if strings.Contains(address, "?") {
		return address + "&" + more.Encode()
	}
	return address + "?" + more.Encode()
}
