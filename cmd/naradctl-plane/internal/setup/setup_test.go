package setup

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/cmd/naradctl-plane/internal/setup/plan"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// localHost replaces ssh with a noisy local shell, which records its arguments in the returned file. "make setup-test"
// covers real servers.
func localHost(t *testing.T, login string) (*remote, string) {
	dir := t.TempDir()
	for name, script := range map[string]string{
		"ssh": `echo "$*" >>"$0.arguments"; for last; do :; done; printf welcome; echo banner >&2; ` + login,
		// The scripts under test need no privileges.
		"sudo": `shift; exec "$@"`,
	} {
		must.OK(t, os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+script), 0o755))
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	return &remote{destination: "host"}, filepath.Join(dir, "ssh.arguments")
}

const shellLogin = `sh -c "$last"; echo goodbye`

func TestScriptsKeepTextOutOfCommandLines(t *testing.T) {
	r, arguments := localHost(t, shellLogin)
	const text = "secret '\"$(false) `false` \\ %s !\n"
	got, err := r.run(t.Context(), time.Minute, sh("printf %%s %s; cat", text), strings.NewReader("\x00input"))
	if err != nil || got != text+"\x00input" {
		t.Errorf("got %q, %v", got, err)
	}
	seen, err := os.ReadFile(arguments)
	must.OK(t, err)
	if string(seen) != "-- host "+bootstrap+"\n" {
		t.Errorf("ssh was run with %s", seen)
	}
}

func TestScriptFailures(t *testing.T) {
	for _, c := range []struct {
		login, script, want string
		timeout             time.Duration
	}{
		{shellLogin, "echo cause >&2; false; echo unreached", "cause", time.Minute},
		{"exit 0", "true", "cannot run commands as root: banner", time.Minute},
		{`head -c 40 | sh -c "$last"`, "true", "cannot run commands as root", time.Minute},
		{"exec tail -f /dev/null", "true", "cannot run commands as root: no result within 50ms", 50 * time.Millisecond},
	} {
		r, _ := localHost(t, c.login)
		_, err := r.run(t.Context(), c.timeout, c.script, nil)
		if err == nil || !strings.HasPrefix(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %s", c.login, err, c.want)
		}
	}
}

func TestFilesAreThoseOfThePackages(t *testing.T) {
	var r run
	must.OK(t, r.readInput(t.Context()))
	for copyCommand, have := range map[string]map[string]string{
		"cp deploy/systemd/* cmd/naradctl-plane/internal/setup/units":     r.input.Units,
		"cp deploy/stores/*.*l cmd/naradctl-plane/internal/setup/recipes": r.input.Recipes,
	} {
		files, err := filepath.Glob("../../../../" + strings.Fields(copyCommand)[1])
		if err != nil || len(files) != len(have) {
			t.Fatalf("the packages have %v (%v)", files, err)
		}
		for _, file := range files {
			text, err := os.ReadFile(file)
			must.OK(t, err)
			if have[filepath.Base(file)] != string(text) {
				t.Errorf("%s has changed; run: %s", file, copyCommand)
			}
		}
	}
}

func TestRenewedCAIsStillTrusted(t *testing.T) {
	w, other := &workstation{dir: t.TempDir()}, &workstation{dir: t.TempDir()}
	must.OK(t, w.renew("ca"))
	must.OK(t, other.renew("ca"))
	text, _ := w.certificate("ca")
	h := &host{Host: &plan.Host{Files: map[string]plan.File{plan.CAFile: {}}}, authorities: certificates([]byte(text))}
	must.OK(t, w.renew("ca"))
	_, err := w.issue("ca", []string{"ca"}) // a host of that name must not replace the CA
	must.OK(t, err)
	if w.trust(h) != plan.OwnCA || other.trust(h) != plan.ForeignCA {
		t.Errorf("trust: %v and %v", w.trust(h), other.trust(h))
	}
}

func FuzzSurvey(f *testing.F) {
	f.Add("time 1\nsystem Linux x86_64\nlistening 1CE8\nfile /a b edited\nagent.yaml YWdlbnQ6IHtzdG9yZXM6IGF9\n")
	f.Fuzz(func(t *testing.T, text string) {
		h := &host{Host: &plan.Host{SSH: "host"}}
		if h.parse(text, time.Unix(0, 0), time.Unix(2, 0)) != nil {
			return
		}
		// Without probes, no output of a host may yield a new daemon.
		in := &plan.Input{Hosts: []*plan.Host{h.Host}}
		if p, err := plan.Make(in); err == nil && slices.Contains(h.SparePorts(), plan.Agent.Port()) {
			t.Errorf("steps: %v", p.Steps)
		}
	})
}

func TestTheWholeManualIsInstalled(t *testing.T) {
	var r run
	must.OK(t, r.readInput(t.Context()))
	manual := os.DirFS("../../../../docs")
	must.OK(t, fs.WalkDir(manual, ".", func(name string, _ fs.DirEntry, err error) error {
		if err == nil && strings.HasSuffix(name, ".md") && r.input.Manual[name] == "" {
			t.Errorf("%s is not embedded in package docs", name)
		}
		return err
	}))
}

func TestRemainsTellOldCopiesFromLiveData(t *testing.T) {
	fence := "naradctl-plane adopted the directory that was here." + strings.Repeat(" ", 200)
	root := t.TempDir()
	for name, text := range map[string]string{
		"db/active/1-0/data/file": "", "db/active/2-0/away/file": "", "db/active/2-0/data": "a notice",
		"db/active/3-0/copy.json": `{"adopted":"` + root + `/main"}`, "main.away/file": "", "main": "a notice",
		"db/former/1.path": root + "/it's gone", "it's gone": fence, "lib/unrecorded": fence,
		"db/former/2.path": root + "/reused", "reused": "an operator's file",
		"db/former/3.path": root + "/released", "released/naradctl-plane.id": "",
		"db/foreign/1.path": root + "/old.foreign-1", "old.foreign-1/backup.rdb": "", "db/foreign/1-0-1/file": "",
	} {
		must.OK(t, os.MkdirAll(filepath.Dir(filepath.Join(root, name)), 0o700))
		must.OK(t, os.WriteFile(filepath.Join(root, name), []byte(text), 0o600))
	}
	h, _ := localHost(t, shellLogin)
	variables := sh("stores=%s agent=%[1]s/none controller=%[1]s/none restore= package= searched=%[1]s/lib\n", root)
	out, err := h.run(t.Context(), time.Minute, variables+remainsScript, nil)
	must.OK(t, err)
	for path, want := range map[string]string{
		"/db/active/1-0/data": "keep it", "/db/active/2-0/away": "an old copy", "/main.away": "an old copy",
		"/db/active/2-0/data": "", "/reused": "", "/it's gone": "rm '" + root + `/it'\''s gone')`,
		"/lib/unrecorded": "the fence", "/released/naradctl-plane.id": "to remove: rm ",
		"/old.foreign-1": "no move has copied", "/db/foreign/1-0-1": "no move has copied",
	} {
		_, rest, _ := strings.Cut(out, root+path+" (")
		if got, _, _ := strings.Cut(rest, "\n"); !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("%s is called %q, want %q", path, got, want)
		}
	}
}
