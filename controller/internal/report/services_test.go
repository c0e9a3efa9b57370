package report

import (
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func TestOnlyServer(t *testing.T) {
	n := cluster.Node{ID: "db-1", Address: "db-1:7500"}
	servers := []*planev1.Service{{Directory: "/a", Listeners: []string{"0.0.0.0:5432"}}, {Directory: "/b"}}
	if dir, err := OnlyServer(n, "pg", servers[:1]); dir != "/a" || err != nil {
		t.Errorf("one server: %q, %v", dir, err)
	}
	for want, found := range map[string][]*planev1.Service{
		"runs no server": nil, "--dir /a  # db-1:5432\n  --dir /b  # no TCP port": servers,
	} {
		if _, err := OnlyServer(n, "pg", found); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%d servers: %v", len(found), err)
		}
	}
}

func TestHostStepsSurviveTheLocalShell(t *testing.T) {
	for command, want := range map[string]string{
		"systemctl disable redis": "ssh db-1 systemctl disable redis",
		"mv '/a b' /c":            `ssh db-1 "mv '/a b' /c"`,
		"mv '/$a' /c":             `ssh db-1 'mv '\''/$a'\'' /c'`,
	} {
		steps := HostSteps(cluster.Node{Address: "db-1:7500"}, []*planev1.HostStep{{Command: command}})
		if got := steps[0].GetCommand(); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
