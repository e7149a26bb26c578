package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"

	"github.com/spf13/cobra"

	"quorate/input"
	quoratev1 "quorate/proto/quorate/v1"
)

var sha256Digits = regexp.MustCompile(`^[0-9a-f]{64}$`)

func newOriginVerify(o *options) *cobra.Command {
	cmd := o.pathVerb("verify PATH", "Read every replica of a file whole, and compare their SHA-256")
	cmd.Long = `Verify reads a file from each origin that holds it, past the cache. It ends with exit code 3 if a replica can't be read, or differs from the
pin, from its own checksum, or from the first replica. With -o json it prints one line for each replica.`
	cmd.Example = "  quorate origin verify /firmware/plc-2.4.1.bin"
	cmd.RunE = o.withPath(func(ctx context.Context, c originClients, path string, _ []string) error {
		var replicas []*quoratev1.VerifyFileResponse
		err := c.group.atAnyMember(ctx, func(ctx context.Context, files quoratev1.FileServiceClient, _ func()) error {
			replicas = nil
			stream, err := files.VerifyFile(ctx, &quoratev1.VerifyFileRequest{Path: path})
			for err == nil {
				var replica *quoratev1.VerifyFileResponse
				if replica, err = stream.Recv(); replica.GetOrigin() != "" {
					replicas = append(replicas, replica)
				}
			}
			if errors.Is(err, io.EOF) {
				return nil
			}
			return err
		}, nil)
		if err != nil {
			return err
		}
		return o.showReplicas(path, replicas)
	})
	return cmd
}

func (o *options) showReplicas(path string, replicas []*quoratev1.VerifyFileResponse) (err error) {
	var rows [][]cell
	var wrong []string
	for _, r := range replicas {
		result, size := cell{"good", good}, ""
		if r.GetProblem() != "" {
			result, wrong = cell{r.GetProblem(), bad}, append(wrong, r.GetOrigin())
		}
		if r.GetSha256() != "" {
			size = fmt.Sprint(r.GetSize())
		}
		rows = append(rows, text(r.GetOrigin(), size, r.GetSha256(), result))
		if o.output != outputTable && err == nil {
			err = o.showEvent(r)
		}
	}
	if o.output == outputTable {
		err = o.show(nil, func(p *printer) { p.table([]string{"ORIGIN", "SIZE", "SHA-256", "RESULT"}, rows) })
	}
	switch {
	case err != nil:
		return err
	case len(replicas) == 0:
		return &unmetError{"no replica of " + shownName(path) + " was read"}
	case len(wrong) > 0:
		return &unmetError{shownName(path) + " has a problem on " + strings.Join(wrong, ", ")}
	}
	return nil
}

func newOriginPin(o *options) *cobra.Command {
	cmd := o.pathVerb("pin PATH SHA256", "Agree on a file's digest: no member serves other bytes under that path")
	cmd.Long = "Pin sets or replaces the digest of a path, which need not exist yet. origin verify shows what the replicas have now."
	cmd.Example = `  quorate origin pin /firmware/plc-2.4.1.bin "$(sha256sum < plc-2.4.1.bin | cut -c1-64)"`
	cmd.Args = cobra.ExactArgs(2)
	cmd.RunE = o.withPath(func(ctx context.Context, c originClients, path string, more []string) error {
		// PowerShell's Get-FileHash prints capitals.
		digest := strings.ToLower(strings.TrimSpace(more[0]))
		if !sha256Digits.MatchString(digest) {
			return fmt.Errorf("SHA256: must be 64 hexadecimal digits, as sha256sum prints them, got %q", input.Clip(more[0], 2*input.MaxQuoted))
		}
		answer, err := c.PinFile(ctx, &quoratev1.PinFileRequest{RequestId: o.newRequestID(), Path: path, Sha256: digest})
		if err != nil {
			return err
		}
		return o.show(answer, func(p *printer) { p.line("pinned %s to %s", shownName(path), digest) })
	})
	return cmd
}

func newOriginUnpin(o *options) *cobra.Command {
	cmd := o.pathVerb("unpin PATH", "Remove a pin, so that a path is served whatever its bytes are")
	confirm := &confirmation{}
	confirm.add(cmd)
	cmd.RunE = o.withPath(func(ctx context.Context, c originClients, path string, _ []string) error {
		if err := confirm.ask(o, "remove the pin of "+shownName(path)); err != nil {
			return err
		}
		answer, err := c.PinFile(ctx, &quoratev1.PinFileRequest{RequestId: o.newRequestID(), Path: path})
		if err != nil {
			return err
		}
		return o.show(answer, func(p *printer) { p.line("%s has no pin", shownName(path)) })
	})
	return cmd
}

func newOriginPins(o *options) *cobra.Command {
	cmd := &cobra.Command{Use: "pins", Short: "List the pins, by path", Args: cobra.NoArgs}
	read := addReadFlags(cmd)
	cmd.RunE = o.withOrigins(func(ctx context.Context, c originClients, _ []string) (err error) {
		request, all := &quoratev1.ListPinsRequest{}, &quoratev1.ListPinsResponse{}
		if request.Read, err = read.options(); err != nil {
			return err
		}
		for more := true; more; more = request.GetPageToken() != "" {
			page, err := c.ListPins(ctx, request)
			if err != nil {
				return err
			}
			all.Header, all.Pins, request.PageToken = page.GetHeader(), append(all.Pins, page.GetPins()...), page.GetNextPageToken()
		}
		return o.show(all, func(p *printer) {
			rows := make([][]cell, 0, len(all.GetPins()))
			for _, pin := range all.GetPins() {
				rows = append(rows, text(shownName(pin.GetPath()), pin.GetSha256()))
			}
			p.table([]string{"PATH", "SHA-256"}, rows)
		})
	})
	return cmd
}
