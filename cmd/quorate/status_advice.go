package main

import (
	"encoding/json"
	"strings"
	"time"

	"quorate/advice"
	quoratev1 "quorate/proto/quorate/v1"
)

// printAdvice prints what the web page has at its top.
func (s overview) printAdvice(p *printer) {
	verdicts, rest := advice.Foremost(advice.Verdicts(s.GetOverviewResponse, s.at), "")
	for _, v := range verdicts {
		p.line("%s: %s", v.Set, s.told(v.Text, v.Wait))
	}
	if rest != "" {
		p.line("%s", rest)
	}
	entries := advice.Brief(advice.Troubles(s.GetOverviewResponse, s.at))
	for _, e := range entries {
		p.line("")
		p.line("%s: %s", strings.ToUpper(e.Severity.String()), s.trouble(e.Trouble))
		for _, t := range e.Follows {
			p.line("  - %s", s.trouble(t))
		}
		printNext(p, e.Next)
	}
	if len(verdicts)+len(entries) > 0 {
		p.line("")
	}
}

func printNext(p *printer, steps []advice.Step) {
	for _, step := range steps {
		if p.line("  Next: %s", singleLine(step.Text)); step.Command != "" {
			p.line("      %s", singleLine(step.Command))
		}
	}
}

func (s overview) trouble(t advice.Trouble) string {
	since := ""
	if !t.Since.IsZero() {
		since = " since " + t.Since.Local().Format(time.DateTime)
	}
	return s.told(t.Title+since+": "+t.Text, t.Wait)
}

func (s overview) told(text string, wait advice.Wait) string {
	return singleLine(strings.TrimSpace(text + " " + wait.Sentence(s.at)))
}

// printVerdict prints the sentence of a set above its table, where the top has no room for all.
func (s overview) printVerdict(p *printer, set *quoratev1.RedundantSet) {
	if len(s.GetGeneration().GetTopology().GetSets()) > advice.MaxForemost {
		v := advice.VerdictOf(s.GetOverviewResponse, set, s.at)
		p.line("%s", s.told(v.Text, v.Wait))
	}
}

// addAdvice adds all verdicts and troubles to the document of -o json. Programs get them unabridged.
func (s overview) addAdvice(document map[string]json.RawMessage) (err error) {
	if document["verdicts"], err = json.Marshal(append([]advice.Verdict{}, advice.Verdicts(s.GetOverviewResponse, s.at)...)); err != nil {
		return err
	}
	document["troubles"], err = json.Marshal(append([]advice.Trouble{}, advice.Troubles(s.GetOverviewResponse, s.at)...))
	return err
}

// unserved is an error if a set has no Healthy server.
func (s overview) unserved() error {
	if text := advice.Unserved(advice.Verdicts(s.GetOverviewResponse, s.at)); text != "" {
		return &unmetError{text}
	}
	return nil
}
