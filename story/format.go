package story

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// digestDigits are as many digits of a digest as tell two topologies apart to a person; the command line shows as many.
const digestDigits = 12

// Short is the beginning of a digest.
func Short(digest string) string { return digest[:min(len(digest), digestDigits)] }

// Lasts writes a duration that somebody set: in full, and as short as that can be.
func Lasts(d time.Duration) string {
	switch {
	case d%time.Second != 0 && d < time.Second:
		return strconv.FormatFloat(float64(d)/float64(time.Millisecond), 'f', -1, 64) + " ms"
	case d < 2*time.Minute:
		return strconv.FormatFloat(d.Seconds(), 'f', -1, 64) + " s"
	case d%time.Hour == 0:
		return fmt.Sprintf("%d h", d/time.Hour)
	case d%time.Minute == 0:
		return fmt.Sprintf("%d min", d/time.Minute)
	default:
		return d.String()
	}
}

// Count writes a number with its thousands apart.
func Count(n uint64) string {
	text := strconv.FormatUint(n, 10)
	for i := len(text) - 3; i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}

// mostNamed is how many of the things that changed together are named.
const mostNamed = 5

// named lists the first few.
func named(ids []string) string {
	if len(ids) > mostNamed {
		return strings.Join(ids[:mostNamed], ", ") + ", …"
	}
	return strings.Join(ids, ", ")
}
