package input

import (
	"bytes"
	"encoding/json"
	"fmt"
	"unicode"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"sigs.k8s.io/yaml"
)

// FormatMessage writes a message as the document that ParseMessage reads, with the names that the schema has, by AsYAML or AsJSON.
func FormatMessage(message proto.Message, as func(raw []byte) ([]byte, error)) ([]byte, error) {
	raw, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(message)
	if err != nil {
		return nil, fmt.Errorf("write the document: %w", err)
	}
	return as(raw)
}

// AsYAML writes JSON as YAML.
func AsYAML(raw []byte) ([]byte, error) { return yaml.JSONToYAML(Escaped(raw)) }

// AsJSON writes JSON in one stable form: protojson varies its white space on purpose, so that nobody relies on it.
func AsJSON(raw []byte) ([]byte, error) {
	var indented bytes.Buffer
	if err := json.Indent(&indented, Escaped(raw), "", "  "); err != nil {
		return nil, err
	}
	return append(indented.Bytes(), '\n'), nil
}

// Escaped is the same JSON with escapes for the characters that steer a terminal or that YAML does not take as they are.
func Escaped(raw []byte) []byte {
	out := make([]byte, 0, len(raw))
	for _, r := range string(raw) {
		// Those below a blank are escaped already, or are white space between values.
		if r > '~' && Steers(r) || r == 0xfffe || r == 0xffff {
			out = fmt.Appendf(out, `\u%04x`, r)
			continue
		}
		out = utf8.AppendRune(out, r)
	}
	return out
}

// Steers tells whether a character moves the cursor, or turns the direction of what follows.
func Steers(r rune) bool {
	return unicode.In(r, unicode.Cc, unicode.Bidi_Control, unicode.Zl, unicode.Zp)
}
