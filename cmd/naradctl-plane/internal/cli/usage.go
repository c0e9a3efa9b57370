package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/config"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// usageErrors makes each command check its arguments against its use line. Wrong arguments and unknown subcommands exit
// with the usage code and a suggestion. A group without a subcommand prints its help.
func usageErrors(cmd *cobra.Command) {
	cmd.SuggestionsMinimumDistance = 2
	for _, c := range cmd.Commands() {
		usageErrors(c)
	}
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		wrong := wrongArguments(arguments(cmd), args)
		switch {
		case wrong == "":
			return nil
		case cmd.HasSubCommands():
			return unknownCommand(cmd, args[0])
		}
		return withCode(codeUsage, fmt.Errorf("%s (usage: %s)", wrong, cmd.UseLine()))
	}
	if cmd.RunE == nil {
		cmd.RunE = func(cmd *cobra.Command, _ []string) error { return cmd.Help() }
	}
}

// arguments returns the placeholders of a use line that precede its flags. Optional ones are in brackets, and a
// repeatable last one ends in dots.
func arguments(cmd *cobra.Command) (out []string) {
	for _, word := range strings.Fields(cmd.Use)[1:] {
		if strings.HasPrefix(word, "-") {
			break
		}
		out = append(out, word)
	}
	return out
}

// bare strips the brackets and dots from a placeholder.
func bare(word string) string { return strings.Trim(word, "[]….") }

// wrongArguments names the missing arguments or the first extra one. It returns "" if args match the placeholders.
func wrongArguments(words, args []string) string {
	var missing []string
	for _, word := range words[min(len(args), len(words)):] {
		if !strings.HasPrefix(word, "[") {
			missing = append(missing, bare(word))
		}
	}
	switch {
	case len(missing) > 0:
		return strings.Join(missing, " and ") + " is missing"
	case len(args) > len(words) && !isVariadic(words):
		return fmt.Sprintf("unexpected argument %q; quote values that contain spaces", args[len(words)])
	}
	return ""
}

// isVariadic reports whether the last placeholder may repeat.
func isVariadic(words []string) bool {
	return len(words) > 0 && strings.ContainsAny(words[len(words)-1], "….")
}

// unknownCommand suggests a similar subcommand of cmd, or else a command of that name in another group, or else the
// subcommands that would take name as an argument, together with flags.
func unknownCommand(cmd *cobra.Command, name string, flags ...string) error {
	meant := cmd.SuggestionsFor(name)
	if len(meant) == 0 {
		meant = commandsNamed(cmd.Root(), name)
	}
	if len(meant) == 0 && cmd.HasParent() && cmd.Flags().NArg() == 1 {
		meant = commandsTaking(cmd, name, flags...)
	}
	hint := ""
	if len(meant) > 0 {
		hint = "; did you mean " + strings.Join(meant, " or ") + "?"
	}
	return withCode(codeUsage, fmt.Errorf("unknown command %q for %s%s (see: %s --help)",
		name, cmd.CommandPath(), hint, cmd.CommandPath()))
}

// commandsTaking helps a user who has left out the subcommand, as in "cluster move orders/0". It returns the group's
// subcommands that have all the given flags. Without flags, arg must look like a partition, and the subcommands must
// take one. Any other word is more likely a wrong command than an argument.
func commandsTaking(group *cobra.Command, arg string, flags ...string) (found []string) {
	for _, c := range group.Commands() {
		words := arguments(c)
		lacks := func(flag string) bool { return c.Flag(flag) == nil }
		if !c.IsAvailableCommand() || len(words) == 0 || slices.ContainsFunc(flags, lacks) {
			continue
		}
		if len(flags) > 0 || strings.Contains(arg, "/") && strings.Contains(words[0], "/INDEX") {
			found = append(found, c.Name()+" "+arg)
		}
	}
	return found
}

// commandsNamed returns the full paths of the shallowest commands below cmd that are called name.
func commandsNamed(cmd *cobra.Command, name string) []string {
	called := func(other string) bool { return strings.EqualFold(other, name) }
	for level := cmd.Commands(); len(level) > 0; {
		var found []string
		var below []*cobra.Command
		for _, c := range level {
			if c.IsAvailableCommand() && (called(c.Name()) || slices.ContainsFunc(c.SuggestFor, called)) {
				found = append(found, c.CommandPath())
			}
			below = append(below, c.Commands()...)
		}
		if len(found) > 0 {
			return found
		}
		level = below
	}
	return nil
}

// helpCommand is like cobra's help command, but fails for an unknown topic.
func helpCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "help [COMMAND…]",
		Short: "Help about any command",
		RunE: func(cmd *cobra.Command, args []string) error {
			about, rest, err := cmd.Root().Find(args)
			if err != nil {
				return withCode(codeUsage, err)
			}
			if len(rest) > 0 {
				return unknownCommand(about, rest[0])
			}
			about.InitDefaultHelpFlag()
			return about.Help()
		},
	}
}

// warnOfUnknownCommand extends help: for "GROUP UNKNOWN --help" it adds a warning to the group's help. The exit code
// stays 0, as in all releases.
func warnOfUnknownCommand(help func(*cobra.Command, []string)) func(*cobra.Command, []string) {
	return func(cmd *cobra.Command, args []string) {
		help(cmd, args)
		if namesUnknownCommand(cmd) {
			cmdline.Fprintf(cmd.ErrOrStderr(), "\nwarning: %v\n", unknownCommand(cmd, cmd.Flags().Arg(0)))
		}
	}
}

// namesUnknownCommand reports whether a group was given an argument, which can only be meant as a subcommand.
func namesUnknownCommand(cmd *cobra.Command) bool {
	return cmd.HasSubCommands() && len(arguments(cmd)) == 0 && cmd.Flags().NArg() > 0
}

// flagError explains an invalid flag and suggests a flag or value.
func flagError(cmd *cobra.Command, err error) error {
	if namesUnknownCommand(cmd) {
		// The flag belongs to a subcommand that does not exist, or that was left out.
		var flags []string
		if unknown, ok := errors.AsType[*pflag.NotExistError](err); ok && unknown.GetSpecifiedShortnames() == "" {
			flags = append(flags, unknown.GetSpecifiedName())
		}
		return unknownCommand(cmd, cmd.Flags().Arg(0), flags...)
	}
	var value *pflag.InvalidValueError
	var unknown *pflag.NotExistError
	switch {
	case errors.As(err, &value):
		f := value.GetFlag()
		err = fmt.Errorf("--%s: %s. %s", f.Name, wrongValue(f.Value.Type(), value.GetValue(), value.Unwrap()), f.Usage)
	case errors.As(err, &unknown) && unknown.GetSpecifiedShortnames() == "":
		var names []string
		cmd.Flags().VisitAll(func(f *pflag.Flag) { names = append(names, "--"+f.Name) })
		err = fmt.Errorf("%w%s", err, config.DidYouMean("--"+unknown.GetSpecifiedName(), names))
	}
	return withCode(codeUsage, fmt.Errorf("%w (see: %s --help)", err, cmd.CommandPath()))
}

// wrongValue explains why a flag's value is invalid.
func wrongValue(kind, value string, cause error) string {
	var err error
	switch kind {
	case "duration", "size", "stringToInt":
		err = cause
	case "on|off":
		err = fmt.Errorf("%q is not on or off", value)
	case "int", "uint", "uint32", "uint64":
		err = fmt.Errorf("%q is not a valid %s: write a whole number in digits", value, kind)
	}
	if err != nil {
		return err.Error()
	}
	return fmt.Sprintf("%q is not a valid %s", value, kind)
}

// suggestTimeout bounds how long fetching suggestions may delay an error.
const suggestTimeout = 2 * time.Second

// suggestName suggests a similar existing name for a not-found error, and the command that lists the names.
func (a *app) suggestName(ctx context.Context, err error) string {
	ctx, cancel := context.WithTimeout(ctx, suggestTimeout)
	defer cancel()
	e := cluster.AsError(err)
	switch {
	case e == nil, suggestsCommand(e):
		return ""
	case e.Reason == cluster.ReasonAlreadyExists:
		return " (see: " + cmdline.TopicList.String() + ")"
	case e.Reason == cluster.ReasonInvalid && e.Kind == cluster.KindNode:
		return config.DidYouMean(e.Name, a.nodeNames(ctx))
	case e.Reason != cluster.ReasonNotFound:
		return ""
	}
	list, names := "topic list", a.topicNames
	switch e.Kind {
	case cluster.KindMove:
		list, names = "cluster moves --history", nil
	case cluster.KindGroup:
		list, names = "group list TOPIC", nil
	case cluster.KindController:
		list, names = "cluster controllers list", a.controllerNames
	case cluster.KindNode:
		list, names = "cluster members", a.nodeNames
	}
	meant := ""
	if names != nil && e.Name != "" {
		meant = config.DidYouMean(e.Name, names(ctx))
	}
	return meant + " (see: naradctl-plane " + list + ")"
}

// topicNames, nodeNames and controllerNames list the existing names. They return nil on error.
func (a *app) topicNames(ctx context.Context) (out []string) {
	m, _ := call(ctx, a, clients.ListTopics, &planev1.ListTopicsRequest{})
	for _, t := range m.GetTopics() {
		out = append(out, t.GetName())
	}
	return out
}

func (a *app) nodeNames(ctx context.Context) (out []string) {
	m, _ := a.members(ctx)
	for _, e := range m.GetMembers() {
		out = append(out, e.GetNode().GetNodeId())
	}
	return out
}

func (a *app) controllerNames(ctx context.Context) (out []string) {
	m, _ := call(ctx, a, clients.ListControllers, &planev1.ListControllersRequest{})
	for _, s := range m.GetControllers() {
		out = append(out, s.GetController().GetName())
	}
	return out
}
