package input

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"sort"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// An error is one line that people read, however large the document is.
const (
	// MaxParserText is how many characters it shows of what the parser says, which quotes as well.
	MaxParserText = 256
	// MaxProblems is how many wrong fields it names.
	MaxProblems = 16
)

// ParseMessage parses a document whose schema is the protobuf message, and returns its tree too. JSON is YAML too, so there is one way
// for both. Keys are snake_case or lowerCamelCase, as protobuf's JSON form has it; any other key is an error that names it.
func ParseMessage(raw []byte, kind string, into proto.Message) (map[string]any, error) {
	tree, err := ParseYAML(raw)
	if err != nil {
		return nil, fmt.Errorf("not a YAML or JSON document: %s%s", Clip(err.Error(), MaxParserText), likelyCause(raw))
	}
	if tree == nil {
		return nil, fmt.Errorf("the %s document is empty", kind)
	}
	var problems []string
	checkMessage("", tree, into.ProtoReflect().Descriptor(), &problems)
	if more := len(problems) - MaxProblems; more > 0 {
		problems = append(problems[:MaxProblems], fmt.Sprintf("and %d more", more))
	}
	if len(problems) > 0 {
		return nil, errors.New(strings.Join(problems, "; "))
	}
	fields, _ := tree.(map[string]any) // Anything else is among the problems.
	if err := Fill(fields, into); err != nil {
		return nil, fmt.Errorf("not a valid %s document: %w", kind, err)
	}
	return fields, nil
}

// likelyCause names what pasting and editors leave in a text that does not parse, and the parser does not name.
func likelyCause(raw []byte) string {
	number := 0
	for line := range bytes.Lines(raw) {
		number++
		switch bare := bytes.TrimSpace(line); {
		case bytes.HasPrefix(bare, []byte("```")):
			return fmt.Sprintf("; remove the ``` of line %d", number)
		case bytes.HasPrefix(bare, []byte("//")):
			return fmt.Sprintf("; line %d has a comment with //, where # is needed", number)
		case bytes.ContainsRune(line, '\u00a0'):
			return fmt.Sprintf("; line %d has a no-break space, where a plain one is needed", number)
		case line[0] == '\t' && !bytes.HasPrefix(bytes.TrimSpace(raw), []byte("{")):
			return fmt.Sprintf("; line %d is indented by a tab, where YAML needs spaces", number)
		}
	}
	return ""
}

// Fill sets a message to a tree that has protobuf's JSON form.
func Fill(tree map[string]any, into proto.Message) error {
	asJSON, err := json.Marshal(tree)
	if err != nil {
		return err
	}
	return protojson.Unmarshal(asJSON, into)
}

// FieldOf returns the field that a key of a document names, or nil.
func FieldOf(message protoreflect.MessageDescriptor, key string) protoreflect.FieldDescriptor {
	if field := message.Fields().ByJSONName(key); field != nil {
		return field
	}
	return message.Fields().ByTextName(key)
}

// IsDuration says whether a field is a google.protobuf.Duration.
func IsDuration(field protoreflect.FieldDescriptor) bool {
	return field.Message() != nil && field.Message().FullName() == "google.protobuf.Duration"
}

// InSeconds writes a duration in the only form that protobuf's JSON has for it.
func InSeconds(d time.Duration) string {
	return fmt.Sprintf("%d.%09ds", d/time.Second, d%time.Second)
}

// checkDuration takes a duration as people write it, such as 5m, and returns it in seconds.
func checkDuration(path string, value any, problems *[]string) string {
	d, err := time.ParseDuration(fmt.Sprint(value))
	if err != nil || d < 0 {
		*problems = append(*problems, fmt.Sprintf("%s: must be a duration such as 500ms, 30s, 5m or 24h, got %s", path, Describe(value)))
	}
	return InSeconds(d)
}

// checkMessage compares the tree with the message's fields, so that every wrong key and value is named by its path. The
// parser behind it would name one, by its place in a text that the user never saw. Durations are rewritten as that parser wants them.
func checkMessage(path string, tree any, message protoreflect.MessageDescriptor, problems *[]string) {
	if tree == nil {
		return
	}
	fields, ok := tree.(map[string]any)
	if !ok {
		*problems = append(*problems, fmt.Sprintf("%s: must be a mapping, got %s", orTop(path), Describe(tree)))
		return
	}
	keys := make([]string, 0, len(fields))
	for key := range fields {
		keys = append(keys, key)
	}
	sort.Strings(keys)
	for _, key := range keys {
		at := Path(path, Clip(key, MaxQuoted))
		switch field := FieldOf(message, key); {
		case field == nil:
			*problems = append(*problems, fmt.Sprintf("%s: unknown key, known are %s", at, KnownKeys(message)))
		case IsDuration(field) && fields[key] != nil:
			fields[key] = checkDuration(at, fields[key], problems)
		default:
			checkField(at, fields[key], field, problems)
		}
	}
}

func checkField(path string, value any, field protoreflect.FieldDescriptor, problems *[]string) {
	if !field.IsList() {
		checkValue(path, value, field, problems)
		return
	}
	if value == nil {
		return
	}
	list, ok := value.([]any)
	if !ok {
		*problems = append(*problems, fmt.Sprintf("%s: must be a list, got %s", path, Describe(value)))
		return
	}
	for i, element := range list {
		at := fmt.Sprintf("%s[%d]", path, i)
		if element == nil {
			*problems = append(*problems, at+": is empty")
			continue
		}
		checkValue(at, element, field, problems)
	}
}

func checkValue(path string, value any, field protoreflect.FieldDescriptor, problems *[]string) {
	if value == nil {
		return
	}
	switch field.Kind() {
	case protoreflect.MessageKind:
		checkMessage(path, value, field.Message(), problems)
	case protoreflect.StringKind:
		if _, ok := value.(string); !ok {
			*problems = append(*problems, fmt.Sprintf("%s: must be text, got %s", path, Describe(value)))
		}
	case protoreflect.BoolKind:
		if _, ok := value.(bool); !ok {
			*problems = append(*problems, fmt.Sprintf("%s: must be true or false, got %s", path, Describe(value)))
		}
	case protoreflect.Uint32Kind:
		// Some programs write 2 as 2.0.
		if f, ok := value.(float64); ok && f >= 0 && f <= math.MaxUint32 && f == math.Trunc(f) {
			return
		}
		if n, ok := value.(int); !ok || n < 0 || n > math.MaxUint32 {
			*problems = append(*problems, fmt.Sprintf("%s: must be a number from 0 to %d, got %s", path, uint32(math.MaxUint32), Describe(value)))
		}
	}
}

func orTop(path string) string {
	if path == "" {
		return "the document"
	}
	return path
}

// KnownKeys lists the keys that a message takes, for an error.
func KnownKeys(message protoreflect.MessageDescriptor) string {
	names := make([]string, message.Fields().Len())
	for i := range names {
		names[i] = message.Fields().Get(i).TextName()
	}
	return strings.Join(names, ", ")
}
