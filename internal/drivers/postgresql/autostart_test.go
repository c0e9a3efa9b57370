package postgresql

import (
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestAutostartIsDisabledAndRestored(t *testing.T) {
	// The commands for root are left out.
	asOwner := regexp.MustCompile(`(sudo )?runuser -u \S+ -- | && .*`)
	for _, start := range []string{"", "auto\n", "# auto, manual or disabled\n\n  auto # the default\n"} {
		root := t.TempDir()
		conf := filepath.Join(root, "99", "it.s")
		must.OK(t, os.MkdirAll(conf, 0o755))
		must.OK(t, os.WriteFile(filepath.Join(conf, mainFile), []byte("data_directory = '/srv/db'\n"), 0o600))
		if start != "" {
			must.OK(t, os.WriteFile(filepath.Join(conf, startFile), []byte(start), 0o600))
		}
		clusters := debianClusters(root)
		run := func(command cmdline.Command) {
			must.OK(t, exec.Command("sh", "-c", asOwner.ReplaceAllString(command.String(), "")).Run())
		}
		steps := disableAutostart(t.Context(), clusters, "/srv/db")
		if other := disableAutostart(t.Context(), clusters, "/srv/other"); len(steps) != 1 || other != nil {
			t.Fatalf("with %q, the steps are %v, and %v for another directory", start, steps, other)
		}
		run(steps[0].Command)
		if steps := disableAutostart(t.Context(), clusters, "/srv/db"); steps != nil {
			t.Errorf("with %q, %v remain", start, steps)
		}
		run(clusters[0].successor(t.Context()).Prepare().Command)
		text, _ := os.ReadFile(filepath.Join(conf, startFile))
		if !clusters[0].startsAutomatically() || start != "" && string(text) != strings.Replace(start, "  ", "", 1) {
			t.Errorf("%q has become %q", start, text)
		}
	}
}

func FuzzSplitSecretsKeepsTheConfiguration(f *testing.F) {
	f.Add("port = 5\narchive_command = 'put hunter2'\n#primary_conninfo = 'password=hunter2'\napp.key hunter2\n")
	f.Add("archive_command = 'a'\narchive_command = ''\n#restore_command = ''\n")
	f.Fuzz(func(t *testing.T, text string) {
		public, secret := splitSecrets([]byte(text))
		got := effective(public)
		for name, value := range got {
			if value != "" && maybeSecret.MatchString(name) {
				t.Errorf("%s is public", name)
			}
		}
		if maps.Copy(got, effective(secret)); !maps.Equal(got, effective([]byte(text))) {
			t.Errorf("the settings have become %v", got)
		}
	})
}

func TestACommentedOutSecretIsHidden(t *testing.T) {
	public, _ := splitSecrets([]byte("#primary_conninfo = 'password=hunter2'\n#archive_command = ''\n# e.g. this\n"))
	want := "# see postgresql.auto.conf for primary_conninfo\n#archive_command = ''\n# e.g. this\n"
	if string(public) != want {
		t.Errorf("got %q", public)
	}
}
