package story

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	quoratev1 "quorate/proto/quorate/v1"
)

var errTime = errors.New("must be like 8h or 2d (so long ago), 22:00, yesterday 22:00, 2026-03-01 or 2026-03-01 22:00")

// ParseTime reads a time as people type it, in the zone of now. A time of day is the last one that has been; a day is its beginning.
func ParseTime(text string, now time.Time) (time.Time, error) {
	text = strings.TrimSpace(text)
	if t, err := time.Parse(time.RFC3339, text); err == nil {
		return t, nil
	}
	text = strings.ToLower(text)
	if ago, ok := parseAge(text); ok {
		return now.Add(-ago), nil
	}
	if clock, ok := parseClock(text); ok {
		if t := on(now, 0, clock); !t.After(now) {
			return t, nil
		}
		return on(now, -1, clock), nil
	}
	if len(text) > len(time.DateOnly) && text[len(time.DateOnly)] == 't' {
		text = strings.Replace(text, "t", " ", 1)
	}
	day, rest, _ := strings.Cut(text, " ")
	clock, ok := parseClock(cmp.Or(strings.TrimSpace(rest), "0:00"))
	date, err := time.Parse(time.DateOnly, day)
	switch {
	case !ok:
	case day == "today":
		return on(now, 0, clock), nil
	case day == "yesterday":
		return on(now, -1, clock), nil
	case err == nil && date.Year() > 1:
		return time.Date(date.Year(), date.Month(), date.Day(), clock.Hour(), clock.Minute(), clock.Second(), clock.Nanosecond(), now.Location()), nil
	}
	return time.Time{}, errTime
}

// parseAge reads a duration of Go, or days; with blanks and "min" as the page writes them.
func parseAge(text string) (time.Duration, bool) {
	text = strings.NewReplacer(" ", "", "min", "m").Replace(text)
	if number, ok := strings.CutSuffix(text, "d"); ok {
		days, err := strconv.ParseUint(number, 10, 16)
		return time.Duration(days) * 24 * time.Hour, err == nil
	}
	ago, err := time.ParseDuration(text)
	return ago, err == nil && ago >= 0
}

func parseClock(text string) (time.Time, bool) {
	for _, layout := range []string{"15:04", time.TimeOnly} {
		if t, err := time.Parse(layout, text); err == nil {
			return t, true
		}
	}
	return time.Time{}, false
}

// on is a time of day so many days after that of another time. It goes by the calendar, since a day may have 23 hours or 25.
func on(t time.Time, days int, clock time.Time) time.Time {
	return time.Date(t.Year(), t.Month(), t.Day()+days, clock.Hour(), clock.Minute(), clock.Second(), clock.Nanosecond(), t.Location())
}

// Question is what somebody wants to know, as it was typed. What is empty means all.
type Question struct {
	People                 bool
	By, Since, Until       string
	Set, Server, Partition string
	Kinds                  []string
}

// FieldError names the part of a question that is wrong: since, until or kind.
type FieldError struct{ Field, Message string }

// Error implements error.
func (e *FieldError) Error() string { return e.Field + ": " + e.Message }

// Request returns the request for a question, whose times are of the zone of now.
func (q Question) Request(now time.Time) (*quoratev1.ListEventsRequest, *FieldError) {
	r := &quoratev1.ListEventsRequest{Recall: true, ByPeople: q.People, Actor: strings.TrimSpace(q.By), Set: q.Set, Server: q.Server, Partition: q.Partition}
	for _, word := range q.Kinds {
		names, err := KindsOf(word)
		if err != nil {
			return nil, &FieldError{"kind", err.Error()}
		}
		for _, name := range names {
			if !slices.Contains(r.Kinds, name) {
				r.Kinds = append(r.Kinds, name)
			}
		}
	}
	if q.Since != "" {
		since, err := ParseTime(q.Since, now)
		if err != nil {
			return nil, &FieldError{"since", err.Error()}
		}
		r.Since = timestamppb.New(since)
	}
	if q.Until == "" {
		return r, nil
	}
	until, err := ParseTime(q.Until, now)
	if err != nil {
		return nil, &FieldError{"until", err.Error()}
	}
	if since := r.GetSince().AsTime().In(now.Location()); r.Since != nil {
		// From 22:00 until 06:00 is one night, whenever it is asked.
		if clock, ok := parseClock(strings.TrimSpace(q.Until)); ok {
			if until = on(since, 0, clock); !until.After(since) {
				until = on(since, 1, clock)
			}
		}
		if !until.After(since) {
			return nil, &FieldError{"until", fmt.Sprintf("must be later than since, which is %s; a date means the beginning of that day", since.Format(time.DateTime))}
		}
	}
	r.Until = timestamppb.New(until)
	return r, nil
}
