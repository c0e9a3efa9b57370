package cli

import (
	"flag"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/config"
	"github.com/naradctl/naradctl-plane/internal/rpc/rest"
	"github.com/naradctl/naradctl-plane/internal/settingtext"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// releasedSurface lists the released names that scripts, dashboards and configuration files rely on, one per line.
const releasedSurface = "../../../../test/released/surface/names.txt"

var release = flag.Bool("release", false, "write down what the present version offers, for a release only")

// No released command, flag, exit code, key, variable, setting, route, reason or metric has been removed or has changed
// its type. A renamed one must keep its old name as an alias.
func TestReleasedNamesRemain(t *testing.T) {
	t.Setenv("NARADPLANE_ADDR", "")
	present := slices.Concat(commandNames(), exitCodes(), keyNames(), variables(t), settingNamesAndTypes(), routes(),
		metricNames(t))
	slices.Sort(present)
	present = slices.Compact(present)
	if *release {
		must.OK(t, os.WriteFile(releasedSurface, []byte(strings.Join(present, "\n")+"\n"), 0o644))
	}
	text, err := os.ReadFile(releasedSurface)
	must.OK(t, err)
	for line := range strings.Lines(string(text)) {
		if line = strings.TrimSpace(line); !slices.Contains(present, line) {
			t.Errorf("the released version has %q, this one has not: keep it, or its name as an alias", line)
		}
	}
}

// commandNames lists commands with their aliases, and the flags of each, hidden ones too.
func commandNames() []string {
	var out []string
	var walk func(c *cobra.Command, path string)
	walk = func(c *cobra.Command, path string) {
		c.InheritedFlags() // merges the parents' flags into Flags
		out = append(out, "command "+path)
		c.Flags().VisitAll(func(f *pflag.Flag) {
			takes := "=VALUE"
			if f.NoOptDefVal != "" {
				takes = "" // the value is optional
			}
			out = append(out, fmt.Sprintf("flag %s --%s%s", path, f.Name, takes))
			if f.Shorthand != "" {
				out = append(out, fmt.Sprintf("flag %s -%s", path, f.Shorthand))
			}
		})
		for _, s := range c.Commands() {
			for _, name := range append([]string{s.Name()}, s.Aliases...) {
				walk(s, path+" "+name)
			}
		}
	}
	root := (&app{stdout: os.Stdout, stderr: os.Stderr}).root()
	walk(root, root.Name())
	return out
}

// exitCodes lists the exit code for each error reason.
func exitCodes() []string {
	out := []string{fmt.Sprintf("exit %d usage", codeUsage), fmt.Sprintf("exit %d timeout", codeTimeout)}
	for _, r := range cluster.Reasons() {
		out = append(out, fmt.Sprintf("exit %d %s", exitCode(refusal(r, "")), r),
			fmt.Sprintf("reason %s %d", r, planev1.ErrorReason_value["ERROR_REASON_"+r.String()]))
	}
	return out
}

func keyNames() []string {
	var out []string
	for _, k := range config.Keys() {
		out = append(out, "key "+k)
	}
	return out
}

// variables lists the environment variables that the sources name; those of configuration keys follow from the keys.
func variables(t *testing.T) []string {
	t.Helper()
	var out []string
	files, err := filepath.Glob("*.go")
	must.OK(t, err)
	pattern := regexp.MustCompile(`Getenv\("(NARADPLANE_[A-Z_]+)"\)`)
	for _, f := range files {
		text, err := os.ReadFile(f)
		must.OK(t, err)
		for _, m := range pattern.FindAllSubmatch(text, -1) {
			out = append(out, "variable "+string(m[1]))
		}
	}
	return out
}

func settingNamesAndTypes() []string {
	var out []string
	fields := (&planev1.Settings{}).ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		out = append(out, fmt.Sprintf("setting %s %s", f.Name(), f.Kind()))
		for j := 1; f.Enum() != nil && j < f.Enum().Values().Len(); j++ {
			out = append(out, fmt.Sprintf("setting %s=%s", f.Name(), settingtext.Choice(f, f.Enum().Values().Get(j))))
		}
	}
	return out
}

func routes() []string {
	var out []string
	for file := range protoregistry.GlobalFiles.RangeFiles {
		if !strings.HasPrefix(string(file.Package()), "narad") {
			continue
		}
		for i := range file.Services().Len() {
			s := file.Services().Get(i)
			for j := range s.Methods().Len() {
				for _, p := range rest.Patterns(s.Methods().Get(j)) {
					out = append(out, "route "+p)
				}
			}
		}
	}
	return out
}

var (
	metricType = regexp.MustCompile(`(?m)^# TYPE (narad\w+) (\w+)$`)
	seriesName = regexp.MustCompile(`(?m)^(narad\w+)\{([^}]*)\}`)
	labelName  = regexp.MustCompile(`(\w+)="`)
)

// metricNames reads the metrics, with their types and labels, as a controller and an agent show them after a move.
func metricNames(t *testing.T) []string {
	t.Helper()
	d := start(t, "dev", "--data-dir", t.TempDir())
	controller, agent := d.address(t, "ctl-1"), d.address(t, "node-1")
	addr := "--addr=" + controller
	eventually(t, "three nodes", func() bool {
		return strings.Count(run(t, "", "cluster", "members", addr).stdout, "alive") == 3
	})
	for _, path := range []string{"/healthz", "/readyz", "/openapi.yaml", "/metrics"} {
		for _, a := range []string{controller, agent} {
			eventually(t, "GET "+path+" of a daemon that is well", func() bool {
				code, _ := get(t, "http://"+a+path)
				return code == http.StatusOK
			})
		}
	}
	ok(t, "", "topic", "create", "orders", "--partitions", "1", addr)
	to := "node-1"
	eventually(t, "orders/0 is open", func() bool {
		out := run(t, "", "topic", "describe", "orders", addr).stdout
		if strings.Contains(out, "node-1") {
			to = "node-2"
		}
		return strings.Contains(out, "node-") && run(t, "", "cluster", "move", "start", "orders/0", "--to", to,
			addr).code == codeDone
	})
	page := ""
	eventually(t, "a move has ended", func() bool {
		_, page = get(t, "http://"+controller+"/metrics")
		return strings.Contains(page, "naradplane_move_freeze_seconds")
	})
	_, more := get(t, "http://"+agent+"/metrics")
	d.end(t).is(t, codeDone)
	return metricsOf(page + more)
}

func metricsOf(page string) []string {
	var out []string
	for _, m := range metricType.FindAllStringSubmatch(page, -1) {
		out = append(out, fmt.Sprintf("metric %s %s", m[1], m[2]))
	}
	for _, m := range seriesName.FindAllStringSubmatch(page, -1) {
		for _, l := range labelName.FindAllStringSubmatch(m[2], -1) {
			out = append(out, fmt.Sprintf("metric %s{%s}", m[1], l[1]))
		}
	}
	return out
}
