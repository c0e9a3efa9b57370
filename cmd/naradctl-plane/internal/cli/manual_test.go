package cli

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/access"
	"github.com/naradctl/naradctl-plane/internal/rpc/rest"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	"github.com/naradctl/naradctl-plane/internal/settingtext"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// docs/reference.md lists the current commands, calls and settings. The -update flag regenerates them.
func TestReferenceFollowsTheProgram(t *testing.T) {
	const file = "../../../../docs/reference.md"
	text, err := os.ReadFile(file)
	must.OK(t, err)
	page := string(text)
	for head, rows := range map[string]string{
		"| Command | Description |\n|---|---|\n":                         commandRows(),
		"| Controller call | Permission | REST route |\n|---|---|---|\n": callRows("naradplane.v1"),
		"| Agent call | Permission | REST route |\n|---|---|---|\n":      callRows("naradnode.v1"),
		"| Setting | Default | Description |\n|---|---|---|\n":           settingRows(t),
	} {
		before, after, found := strings.Cut(page, head)
		old, rest, _ := strings.Cut(after, "\n\n")
		if !found {
			t.Errorf("%s has no table that begins with\n%s", file, head)
		} else if old+"\n" != rows {
			page = before + head + rows + "\n" + rest
			if !*rewrite {
				t.Errorf("%s has another table; run the test with -update:\n%s", file, rows)
			}
		}
	}
	if *rewrite {
		must.OK(t, os.WriteFile(file, []byte(page), 0o644))
	}
}

// The error table in docs/reference.md lists each reason with its code.
func TestReferenceHasEachReason(t *testing.T) {
	text, err := os.ReadFile("../../../../docs/reference.md")
	must.OK(t, err)
	for _, r := range cluster.Reasons() {
		row := regexp.MustCompile("(?m)^\\|.*`" + r.String() + "`.*\\| (\\w+) \\| .+ \\|$").FindSubmatch(text)
		code := strings.ReplaceAll(wire.CodeOf(r).String(), "_", "")
		if row == nil || !strings.EqualFold(string(row[1]), code) {
			t.Errorf("docs/reference.md does not have %s with the code %s", r, code)
		}
	}
}

func commandRows() string {
	var out strings.Builder
	var walk func(c *cobra.Command, path string)
	walk = func(c *cobra.Command, path string) {
		if c.Hidden || c.Name() == "help" {
			return
		}
		// Skip pure command groups, which have no example.
		if !c.HasSubCommands() || c.Example != "" {
			fmt.Fprintf(&out, "| `%s` | %s |\n", strings.ReplaceAll(path+c.Use, "|", `\|`), c.Short)
		}
		for _, s := range c.Commands() {
			walk(s, path+c.Name()+" ")
		}
	}
	for _, c := range (&app{stdout: os.Stdout, stderr: os.Stderr}).root().Commands() {
		walk(c, "")
	}
	return out.String()
}

func callRows(pkg protoreflect.FullName) string {
	var out strings.Builder
	for _, m := range access.Methods() {
		if access.Need(m) == planev1.Access_ACCESS_NODE || m.ParentFile().Package() != pkg {
			continue
		}
		routes := strings.Join(rest.Patterns(m), "`, `")
		if routes != "" {
			routes = "`" + routes + "`"
		}
		fmt.Fprintf(&out, "| `%s.%s` | %s | %s |\n", m.Parent().Name(), m.Name(), needWord(access.Need(m)), routes)
	}
	return out.String()
}

func settingRows(t *testing.T) string {
	t.Helper()
	m := wire.SettingsToProto(cluster.DefaultSettings()).ProtoReflect()
	fields := m.Descriptor().Fields()
	if fields.Len() != len(cluster.AllSettings) {
		t.Fatalf("the API has %d settings, internal/cluster %d", fields.Len(), len(cluster.AllSettings))
	}
	var out strings.Builder
	for _, x := range cluster.AllSettings {
		fmt.Fprintf(&out, "| `%s` | %s | %s |\n",
			x.Name, settingtext.Value(m, fields.ByName(protoreflect.Name(x.Name))), x.Help)
	}
	return out.String()
}

var (
	family = regexp.MustCompile(`(?m)^# TYPE ((?:naradplane|naradnode)_\w+) `)
	value  = regexp.MustCompile(`(?m)^narad\w+\{.*(?:outcome|phase|reason|status)="(\w+)"`)
)

// inReference checks that docs/reference.md documents each metric and its label values.
func inReference(t *testing.T, metrics string) {
	t.Helper()
	text, err := os.ReadFile("../../../../docs/reference.md")
	must.OK(t, err)
	named := func(words ...string) bool {
		return slices.ContainsFunc(words, func(w string) bool {
			return regexp.MustCompile("`" + w + "[`{]").Match(text)
		})
	}
	for _, m := range family.FindAllStringSubmatch(metrics, -1) {
		if _, both, _ := strings.Cut(m[1], "_"); !named(m[1], "…_"+both) {
			t.Errorf("docs/reference.md does not have the metric %s", m[1])
		}
	}
	for _, m := range value.FindAllStringSubmatch(metrics, -1) {
		if !named(m[1]) {
			t.Errorf("docs/reference.md does not have %s, as in %s", m[1], m[0])
		}
	}
}
