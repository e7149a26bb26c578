package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"quorate/owner"
	"quorate/pki"
)

// warn tells of something that does not stop the command.
func (o *options) warn(of error) { _, _ = fmt.Fprintln(o.std.err, "quorate: warning:", of) }

// warnOfSecrets warns of each key and password of a command that everyone can read. To refuse them
// would stop what runs today.
func (o *options) warnOfSecrets(cmd *cobra.Command) {
	check := func(flag string, files ...string) {
		for _, file := range files {
			if err := owner.Exposed(file); err != nil {
				o.warn(fmt.Errorf("--%s: %w", flag, err))
			}
		}
	}
	given := func(name string) string {
		if flag := cmd.Flags().Lookup(name); flag != nil {
			return flag.Value.String()
		}
		return ""
	}
	check("key", o.keyFile)
	for _, flag := range []string{"password-file", "user-key"} {
		check(flag, given(flag))
	}
	if dir := given("certificate-dir"); dir != "" {
		check("certificate-dir", pki.ApplicationKeyFile(dir))
	}
	if dir := given("dir"); dir != "" {
		check("dir", pki.AuthorityKeyFiles(dir)...)
	}
}
