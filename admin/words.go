package admin

import (
	"fmt"
	"html"
	"html/template"
	"net/http"
	"regexp"
	"strings"

	"quorate/glossary"
)

// wordsPath is where words are explained, below root: all of them, and below it each by itself.
const wordsPath = "words"

// explain makes a word, a band or a reason of a level a link to what it means, which opens over the page. Any other text stays text.
func explain(text string) template.HTML {
	e, ok := glossary.Lookup(text)
	if !ok {
		return template.HTML(html.EscapeString(text))
	}
	return template.HTML(fmt.Sprintf(`<a class="explain" href="%[1]s" hx-get="%[1]s" hx-target="#meaning" hx-swap="innerHTML">%s</a>`,
		root+wordsPath+"/"+e.Slug(), html.EscapeString(text)))
}

// commands sets what the glossary has in backquotes as code.
func commands(line string) template.HTML {
	pieces := strings.Split(html.EscapeString(line), "`")
	for i := 1; i < len(pieces); i += 2 {
		pieces[i] = "<code>" + pieces[i] + "</code>"
	}
	return template.HTML(strings.Join(pieces, ""))
}

var tag = regexp.MustCompile(`<[^>]*>`)

// wordsIn returns the entries that pieces of a page use, so that no template has to remember to explain one.
func wordsIn(pieces ...template.HTML) []glossary.Entry {
	var text strings.Builder
	for _, piece := range pieces {
		text.WriteString(tag.ReplaceAllString(string(piece), " . "))
	}
	return glossary.In(text.String())
}

// showWords answers with the whole glossary.
func (s *Server) showWords(w http.ResponseWriter, r *http.Request) {
	l := s.layout(r, "Words")
	l.glossary = true
	l.Main = s.fragment("words.all", glossary.All())
	s.write(w, r, http.StatusOK, "page", l)
}

// showWord answers with one entry: for a dialog, or as a page.
func (s *Server) showWord(w http.ResponseWriter, r *http.Request) {
	e, ok := glossary.Lookup(r.PathValue("word"))
	switch {
	case !ok:
		s.fail(w, r, &pageError{Title: "There is no such word", Code: http.StatusNotFound, Message: "The foot of each page leads to all words."})
	case inDialog(r):
		s.write(w, r, http.StatusOK, "words.dialog", e)
	default:
		l := s.layout(r, e.Name)
		l.Main = s.fragment("words.one", e)
		s.write(w, r, http.StatusOK, "page", l)
	}
}
