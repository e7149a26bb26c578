package web

import (
	"bytes"
	"crypto/sha256"
	_ "embed" // for the page
	"encoding/base64"
	"fmt"
	"html/template"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"quorate/origins"
	quoratev1 "quorate/proto/quorate/v1"
)

var (
	//go:embed directory.html
	pageText string
	//go:embed directory.css
	style string

	pageTemplate = template.Must(template.New("").Funcs(template.FuncMap{
		"style": func() template.CSS { return template.CSS(style) },
		"join":  strings.Join, "size": sizeText, "age": ageText,
	}).Parse(pageText))

	styleSum = sha256.Sum256([]byte(style))
	// A sandbox would keep the page's links from downloading.
	pagePolicy = "default-src 'none'; style-src 'sha256-" + base64.StdEncoding.EncodeToString(styleSum[:]) +
		"'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
)

// page is what the template shows.
type page struct {
	Path string
	// Trail leads from the root to the directory.
	Trail   []anchor
	Rows    []row
	Silent  []*quoratev1.SilentOrigin
	Actions []anchor
	// First and Next are the addresses of those pages, if there are any.
	First, Next string
}

type anchor struct{ Text, Address string }

type row struct {
	anchor
	*quoratev1.FileInfo
}

func (q *request) serveDirectory() error {
	listing, err := q.tree.List(q.Context(), q.who, &quoratev1.ListFilesRequest{
		Path: q.path, PageToken: q.page, Hidden: q.hidden, Fresh: q.fresh,
	})
	if err != nil {
		return err
	}
	stale, age := false, time.Duration(0)
	for _, file := range listing.GetFiles() {
		if file.GetStale() {
			stale, age = true, max(age, file.GetAge().AsDuration())
		}
	}
	if stale && q.refuseStale {
		return fmt.Errorf("%q: %w for some of its entries, and stale copies are refused", q.path, origins.ErrUnavailable)
	}
	var text bytes.Buffer
	if err := pageTemplate.Execute(&text, q.newPage(listing)); err != nil {
		return err
	}
	if stale {
		q.markStale(age)
	}
	q.w.Header().Set("Content-Security-Policy", pagePolicy)
	q.w.Header().Set("Content-Type", "text/html; charset=utf-8")
	q.w.Header().Set("Content-Length", strconv.Itoa(text.Len()))
	if q.Method != http.MethodHead {
		_, _ = q.body.Write(text.Bytes()) // A client that went away is no one to tell.
	}
	return nil
}

// link returns an address that keeps the reader's choices.
func (q *request) link(path string, hidden bool, more ...string) string {
	query := slices.Clone(more)
	if hidden {
		query = append(query, "hidden")
	}
	if q.refuseStale {
		query = append(query, "stale=refuse")
	}
	return link(path, strings.Join(query, "&"))
}

func (q *request) newPage(listing *quoratev1.ListFilesResponse) page {
	p := page{Path: q.path, Silent: listing.GetSilent(), Trail: []anchor{{"files", q.link("/", q.hidden)}}}
	dir := "/"
	for name := range strings.FieldsFuncSeq(q.path, func(r rune) bool { return r == '/' }) {
		dir += name + "/"
		p.Trail = append(p.Trail, anchor{name, q.link(dir, q.hidden)})
	}
	for _, file := range listing.GetFiles() {
		a := anchor{path.Base(file.GetPath()), q.link(file.GetPath(), false)}
		if file.GetDirectory() {
			a = anchor{a.Text + "/", q.link(file.GetPath()+"/", q.hidden)}
		}
		p.Rows = append(p.Rows, row{a, file})
	}
	toggle := "Show hidden files"
	if q.hidden {
		toggle = "Leave out hidden files"
	}
	p.Actions = []anchor{{"Ask the origins now", q.link(q.path, q.hidden, "fresh")}, {toggle, q.link(q.path, !q.hidden)}}
	if q.page != "" {
		p.First = q.link(q.path, q.hidden)
	}
	if token := listing.GetNextPageToken(); token != "" {
		p.Next = q.link(q.path, q.hidden, "page="+url.QueryEscape(token))
	}
	return p
}

func sizeText(size int64) string {
	if size < 1024 {
		return fmt.Sprintf("%d B", size)
	}
	value, unit := float64(size)/1024, 0
	for ; value >= 1023.95; unit++ {
		value /= 1024
	}
	return fmt.Sprintf("%.1f %ciB", value, "KMGTPE"[unit])
}

func ageText(age *durationpb.Duration) string { return age.AsDuration().Round(time.Second).String() }
