// Package input reads the documents that people write, configurations and topologies, and writes them for people to edit.
package input

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
)

// MaxQuoted is how many characters of a wrong key or value an error shows.
const MaxQuoted = 64

// ParseYAML parses one YAML document, nil where there is nothing in it. A key given twice and a second document are errors:
// either would be silently dropped.
func ParseYAML(raw []byte) (any, error) {
	decoder := yaml.NewDecoder(bytes.NewReader(raw))
	var tree, more any
	if err := decoder.Decode(&tree); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	if err := decoder.Decode(&more); !errors.Is(err, io.EOF) {
		return nil, errors.New("more than one document")
	}
	return tree, nil
}

// Describe names a parsed value in an error.
func Describe(value any) string {
	switch v := value.(type) {
	case map[string]any, map[any]any:
		return "a mapping"
	case []any:
		return "a list"
	case string:
		return fmt.Sprintf("the text %q", Clip(v, MaxQuoted))
	default:
		return fmt.Sprint(v)
	}
}

// Clip cuts a text of a document or of its parser, which may be as long as the document, to what fits into an error.
func Clip(text string, limit int) string {
	if shown := []rune(text[:min(len(text), (limit+1)*utf8.UTFMax)]); len(shown) > limit {
		return string(shown[:limit]) + "…"
	}
	return text
}

// Path is that of a key below a mapping.
func Path(path, key string) string {
	if path == "" {
		return key
	}
	return path + "." + key
}
