package cli

import (
	"context"
	"io"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/reporttext"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// printSteps prints what the operator must do on hosts. Each command is a line of its own, ready to paste.
func printSteps(w io.Writer, prefix string, steps []*planev1.HostStep) {
	for _, s := range steps {
		cmdline.Fprintf(w, "%s%s\n", prefix, reporttext.StepText(s))
	}
}

// hasStep reports whether one of the steps addresses a problem, that is, hindrance starts with the step's reason.
func hasStep(steps []*planev1.HostStep, hindrance string) bool {
	return slices.ContainsFunc(steps, func(s *planev1.HostStep) bool {
		return strings.HasPrefix(hindrance, s.GetReason())
	})
}

// printService prints the known details of a service, one on each line.
func printService(w io.Writer, s *planev1.Service) {
	for _, detail := range [][2]string{{"address", s.GetAddress()}, {"directory", s.GetDirectory()},
		{"version", s.GetVersion()}, {"log", s.GetLog()}, {"note", s.GetProblem()}} {
		if detail[1] != "" {
			cmdline.Fprintf(w, "  %-10s %s\n", detail[0]+":", detail[1])
		}
	}
}

// service returns the service of a partition, or nil for a log. It ignores errors, because it only adds to a result.
func (a *app) service(ctx context.Context, p *planev1.Partition) *planev1.Service {
	m, _ := call(ctx, a, clients.DescribeTopic, &planev1.DescribeTopicRequest{Name: p.GetTopic()})
	for _, s := range m.GetServices() {
		if s.GetPartition().GetIndex() == p.GetIndex() {
			return s
		}
	}
	return nil
}
