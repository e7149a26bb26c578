package main

import (
	"errors"
	"fmt"
	"io"
	"os"

	"google.golang.org/protobuf/proto"

	"quorate/input"
	quoratev1 "quorate/proto/quorate/v1"
)

// maxDocumentBytes bounds a document before it is parsed. A member has a limit of its own, on the parsed form.
const maxDocumentBytes = 4 << 20

// readTopology reads a topology document, in YAML or JSON, from a file or, for "-", from standard input.
func readTopology(stdin io.Reader, name string) (*quoratev1.Topology, error) {
	if name == "" {
		return nil, errors.New("--file: missing; name a topology document, or - for standard input")
	}
	raw, err := readDocument(stdin, "--file", name)
	if err != nil {
		return nil, err
	}
	topology, err := parseTopology(raw)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return topology, nil
}

// readDocument reads the file that a flag names or, for "-", standard input.
func readDocument(stdin io.Reader, flag, name string) ([]byte, error) {
	source := stdin
	if name != "-" {
		file, err := os.Open(name)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", flag, err)
		}
		defer closeQuietly(file)
		source = file
	}
	raw, err := io.ReadAll(io.LimitReader(source, maxDocumentBytes+1))
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w", flag, name, err)
	}
	if len(raw) > maxDocumentBytes {
		return nil, fmt.Errorf("%s %s: longer than %d bytes", flag, name, maxDocumentBytes)
	}
	return raw, nil
}

func parseTopology(raw []byte) (*quoratev1.Topology, error) {
	topology := &quoratev1.Topology{}
	if _, err := input.ParseMessage(raw, "topology", topology); err != nil {
		return nil, err
	}
	return topology, nil
}

// formatDocument writes a message as the document that input.ParseMessage reads: in YAML, unless JSON is asked for.
func formatDocument(message proto.Message, format string) ([]byte, error) {
	if format == outputJSON {
		return input.FormatMessage(message, input.AsJSON)
	}
	return input.FormatMessage(message, input.AsYAML)
}

// closeQuietly closes a file that was only read: nothing can be lost any more.
func closeQuietly(file io.Closer) { _ = file.Close() }
