package cmdline

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestRendering(t *testing.T) {
	restart := New("systemctl", "restart", "db")
	for want, c := range map[string]Command{
		"": Each(),
		"naradctl-plane cluster move start db/0 --to 7": MoveStart.With("db/0", "--to", 7),
		`ls '' 'a b' 'it'\''s'`:                         New("ls", "", "a b", "it's"),
		"ssh db-1 sudo systemctl restart db":            restart.Under("sudo").On("db-1"),
		"ssh db-1 'true && systemctl restart db'":       All(New("true"), restart).On("db-1"),
		`ssh db-1 "ls 'a b'"`:                           New("ls", "a b").On("db-1"),
		"ssh a true; ssh b true  # one is enough": Each(New("true").On("a"),
			New("true").On("b").Noting("one is enough")),
	} {
		if got := c.String(); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	if got, want := fmt.Sprintf("run %q", New("ls", "it's")), `run "ls 'it'\''s'"`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestALossIsNeverOfferedAsSafe(t *testing.T) {
	for _, c := range []Command{
		TopicDelete.With("orders"), MembersForget.With("a").AcceptingLoss(), ShortenRetention("orders"),
		All(Status, PartitionDiscard.With("orders/0")).On("db-1"),
	} {
		if offer := Offer("", Status, c).String(); !c.LosesData() || strings.Contains(offer, "run: ") {
			t.Errorf("%s is offered as%s", c, offer)
		}
	}
	// A name is not a flag, whatever it contains.
	c := MoveRetry.With("naradctl-plane topic delete --accept-loss")
	if Offer("", c).String() != "\n  run: "+c.String() {
		t.Errorf("%s is offered as%s", c, Offer("", c))
	}
}

// FuzzArgumentsSurviveBothShells passes an argument through the operator's shell, and then through a host's.
func FuzzArgumentsSurviveBothShells(f *testing.F) {
	bin := f.TempDir()
	const ssh = "#!/bin/sh\nshift; exec sh -c \"$*\"\n"
	if err := os.WriteFile(filepath.Join(bin, "ssh"), []byte(ssh), 0o700); err != nil {
		f.Fatal(err)
	}
	for _, seed := range []string{
		"", "a b", `it's "my" $HOME; data`, `a\nb`, "a\nb'", "`id`", "[::1]:7400", "~", `\\n'`,
		"a\n  run: b", "-\x1b[2J%s\\\"!$x)", "\xff\u202e1", "a\n\n", "\n",
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, arg string) {
		local := New("printf", "%s", arg)
		for _, c := range []Command{local, local.On("db-1")} {
			shell := exec.CommandContext(t.Context(), "sh", "-c", c.String())
			shell.Env = []string{"PATH=" + bin + ":" + os.Getenv("PATH")}
			if out, err := shell.Output(); err != nil || string(out) != strings.ReplaceAll(arg, "\x00", "?") {
				t.Errorf("%s prints %q: %v", c, out, err)
			}
		}
	})
}
