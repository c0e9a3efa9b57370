package cli

import (
	"context"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/settingtext"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// completeWithin bounds the API call that a shell completion makes.
const completeWithin = 2 * time.Second

// complete registers shell completion for the arguments and flags that take a topic, node, partition, controller or
// setting. If the cluster is unreachable, nothing is offered.
func (a *app) complete(cmd *cobra.Command) {
	for _, c := range cmd.Commands() {
		a.complete(c)
	}
	if words := arguments(cmd); len(words) > 0 && cmd.ValidArgsFunction == nil {
		cmd.ValidArgsFunction = func(
			cmd *cobra.Command, args []string, begun string,
		) ([]string, cobra.ShellCompDirective) {
			word := words[min(len(args), len(words)-1)]
			if len(args) >= len(words) && !isVariadic(words) {
				return nil, cobra.ShellCompDirectiveNoFileComp
			}
			return a.offer(cmd, bare(word), args, begun)
		}
	}
	cmd.LocalNonPersistentFlags().VisitAll(func(f *pflag.Flag) {
		if word := wordOfFlag[f.Name]; word != "" {
			// This fails, harmlessly, if the flag already has a completion.
			_ = cmd.RegisterFlagCompletionFunc(
				f.Name, func(cmd *cobra.Command, _ []string, begun string) ([]string, cobra.ShellCompDirective) {
					return a.offer(cmd, word, nil, begun)
				})
		}
	})
}

// wordOfFlag maps a flag to the placeholder that a use line would have for its value.
var wordOfFlag = map[string]string{
	"parent": "TOPIC", "follow": "TOPIC", "produce": "TOPIC", "consume": "TOPIC", "to": "NODE", "node": "NODE",
	"drain": "NODE", "from": "NODE", "role": "ROLE",
}

func (a *app) offer(cmd *cobra.Command, word string, args []string, begun string) ([]string, cobra.ShellCompDirective) {
	path := cmd.CommandPath()
	switch {
	case strings.HasSuffix(path, " topic fill") && word == "NODE":
		word = "TOPIC"
	case word == "NAME" && strings.Contains(path, " topic ") && cmd.Name() != "create", word == "FOLLOWER":
		word = "TOPIC"
	case word == "NAME" && strings.Contains(path, " controllers"):
		word = "CONTROLLER"
	case word == "ID":
		word = "NODE"
	case word == "FILE" || word == "DIRECTORY":
		return nil, cobra.ShellCompDirectiveDefault
	}
	out, more := a.names(cmd, word, args, begun), cobra.ShellCompDirectiveNoFileComp
	if word == "KEY=VALUE" || word == "TOPIC/INDEX" && !strings.Contains(begun, "/") {
		more |= cobra.ShellCompDirectiveNoSpace
	}
	return out, more
}

// names returns the completion candidates for a placeholder such as TOPIC.
func (a *app) names(cmd *cobra.Command, word string, args []string, begun string) (out []string) {
	switch word {
	case "ROLE":
		return []string{"viewer", "operator", "admin"}
	case "on|off":
		return []string{"on", "off"}
	}
	// Cobra skips the pre-run hook during completion, so load the connection flags here.
	if a.prepare(cmd) != nil || len(a.saved.SSH) > 0 { // ssh could prompt
		return nil
	}
	a.timeout = min(a.timeout, completeWithin)
	ctx, cancel := context.WithTimeout(cmd.Context(), completeWithin)
	defer cancel()
	switch word {
	case "TOPIC":
		return a.topicNames(ctx)
	case "TOPIC/INDEX":
		topic, _, chosen := strings.Cut(begun, "/")
		if !chosen {
			for _, t := range a.topicNames(ctx) {
				out = append(out, t+"/")
			}
			return out
		}
		m, _ := call(ctx, a, clients.DescribeTopic, &planev1.DescribeTopicRequest{Name: topic})
		for _, as := range m.GetAssignments() {
			out = append(out, cluster.FormatPartition(topic, as.GetPartition().GetIndex())+"\tat "+as.GetOwner())
		}
	case "NODE":
		return a.nodeNames(ctx)
	case "CONTROLLER":
		return a.controllerNames(ctx)
	case "GROUP":
		if len(args) > 0 {
			m, _ := call(ctx, a, clients.ListGroups, &nodev1.ListGroupsRequest{Topic: args[0]})
			for _, g := range m.GetGroups() {
				out = append(out, g.GetGroup())
			}
		}
	case "KEY=VALUE":
		m, _ := call(ctx, a, clients.GetSettings, &planev1.GetSettingsRequest{})
		if s := m.GetSettings().ProtoReflect(); s.IsValid() {
			for i := range s.Descriptor().Fields().Len() {
				f := s.Descriptor().Fields().Get(i)
				out = append(out, string(f.Name())+"=\tnow "+settingtext.Value(s, f))
			}
		}
	}
	return out
}
