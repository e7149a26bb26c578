package main

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"quorate/glossary"
)

// proseWidth is where explanations are broken into lines.
const proseWidth = 100

func newExplain(o *options) *cobra.Command {
	return &cobra.Command{
		Use:   "explain [WORD]",
		Short: "Say what a word means, or why a server has its level",
		Long: `Explain says what one of Quorate's words means. Of a reason for a level it also says what clients do then, and what you should do.
Without a word it explains all. It needs no running member.`,
		Example: "  quorate explain epoch\n  quorate explain serving lease\n  quorate explain Recovering",
		ValidArgsFunction: func(*cobra.Command, []string, string) (names []string, _ cobra.ShellCompDirective) {
			for _, e := range glossary.All() {
				names = append(names, e.Slug())
			}
			return names, cobra.ShellCompDirectiveNoFileComp
		},
		RunE: func(_ *cobra.Command, arguments []string) error {
			if len(arguments) == 0 {
				return o.showPlain(glossary.All(), func(p *printer) { printWords(p, "", glossary.All()) })
			}
			word := strings.Join(arguments, " ")
			e, ok := glossary.Lookup(word)
			if !ok {
				return unknownWord(word)
			}
			return o.showPlain(e, func(p *printer) {
				if !e.OfLevel() {
					printWords(p, "", []glossary.Entry{e})
					return
				}
				p.line("%s", e.Name)
				printHanging(p, "  What it is  ", e.Is)
				printHanging(p, "  Clients     ", e.Clients)
				printHanging(p, "  What to do  ", e.Do)
			})
		},
	}
}

func unknownWord(word string) error {
	var like []string
	for _, e := range glossary.Like(word) {
		like = append(like, e.Name)
	}
	if len(like) > 0 {
		return fmt.Errorf("%q is not explained; these are: %s", word, strings.Join(like, ", "))
	}
	return fmt.Errorf(`%q is not explained; "quorate explain" lists all words`, word)
}

// printWords prints each word with what it is.
func printWords(p *printer, indent string, entries []glossary.Entry) {
	width := 0
	for _, e := range entries {
		width = max(width, len(e.Name))
	}
	for _, e := range entries {
		printHanging(p, fmt.Sprintf("%s%-*s  ", indent, width, e.Name), e.Is)
	}
}

// printHanging prints a text behind a label, with its further lines below its first.
func printHanging(p *printer, label, text string) {
	line := label
	for i, word := range strings.Fields(strings.ReplaceAll(text, "`", `"`)) {
		if i > 0 && len(line)+len(word) > proseWidth {
			p.line("%s", strings.TrimRight(line, " "))
			line = strings.Repeat(" ", len(label))
		}
		line += word + " "
	}
	p.line("%s", strings.TrimRight(line, " "))
}

// explainInHelp has the help of every command end with the words that it uses.
func explainInHelp(root *cobra.Command) {
	help := root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, arguments []string) {
		help(cmd, arguments)
		used := glossary.In(helpText(cmd))
		if len(used) == 0 {
			return
		}
		p := newPrinter(cmd.OutOrStdout())
		p.line("\nWords (more with \"quorate explain\"):")
		printWords(p, "  ", used)
		if err := p.flush(); err != nil {
			cmd.PrintErrln(err)
		}
	})
}

// helpText is what the help of a command says, without the flags that all commands have.
func helpText(cmd *cobra.Command) string {
	pieces := []string{cmp.Or(cmd.Long, cmd.Short), cmd.UseLine(), cmd.Example, cmd.LocalFlags().FlagUsages()}
	for _, sub := range cmd.Commands() {
		if sub.IsAvailableCommand() {
			pieces = append(pieces, sub.Name(), sub.Short)
		}
	}
	return strings.Join(pieces, " . ")
}
