package report

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/controller/internal/snapshot"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func TestHostCommands(t *testing.T) {
	const restart = "systemctl restart naradctl-plane-agent"
	at := func(address string) cluster.Node { return cluster.Node{ID: "a", Address: address} }
	withController := func(address string) *snapshot.Cluster {
		c := &snapshot.Cluster{State: snapshot.State{Nodes: []cluster.Node{at("127.0.0.1:7502")}}}
		c.Consensus.Members = make([]consensus.MemberStatus, 1)
		c.Consensus.Members[0].Address = address
		return c
	}
	fast := cluster.Topic{Require: "disk=ssd,tier!=db"}
	older := func(detail string) cmdline.Command {
		report := &planev1.HealthReport{Problems: []*planev1.HealthProblem{{Detail: detail}}}
		return hostRemedy(at("db-2:7500"), healthOf(&planev1.HeartbeatRequest{Level: 4, Health: report}).Problems[0])
	}
	typed := func(action, argument string) cmdline.Command {
		return hostRemedy(at("db-2:7500"), &planev1.HealthProblem{Remedy: action, RemedyArgument: argument})
	}
	for _, tc := range []struct {
		got  cmdline.Command
		want string
	}{
		{typed("kill", "71 72"), "ssh db-2 kill -KILL 71 72"},
		{typed("kill", "71; reboot"), ""},
		{typed("unmount", "/srv/wal"), "ssh db-2 umount /srv/wal"},
		{typed("unmount", "/srv/$(reboot)"), ""},
		{restartAgent(at("db-2.example:7500"), at("[fd00::2]:7500")),
			"ssh db-2.example " + restart + "; ssh fd00::2 " + restart},
		{restartAgent(at("127.0.0.1:7501")), restart + "  # without systemd, restart a as before"},
		{restartAgent(at("-v:7500")), "ssh HOST " + restart},
		{restartAgent(at("two words:7500")), "ssh HOST " + restart},
		{restartAgent(), ""},
		{older(`timeout (if redis stays hung, run "kill -KILL 71 72" on its host, which`),
			"ssh db-2 kill -KILL 71 72"},
		{older(`run "kill -KILL -1" on its host`), ""},
		{older("delete: /srv/db.away/wal is a mount point, and deletion stops at mounts"),
			"ssh db-2 umount /srv/db.away/wal"},
		{older("delete: /srv/my /db is a mount point, and deletion stops at mounts"), ""},
		{addAgent(withController("db-1:7400"), fast), "ssh NEW-HOST systemctl enable --now naradctl-plane-agent && " +
			"naradctl-plane cluster members label NEW-NODE disk=ssd"},
		{addAgent(withController("127.0.0.1:7400"), fast), "naradctl-plane agent --node-id node-7503 " +
			"--listen 127.0.0.1:7503 --data-dir node-7503 --controllers 127.0.0.1:7400 --labels disk=ssd"},
	} {
		if tc.got.String() != tc.want {
			t.Errorf("got  %q\nwant %q", tc.got, tc.want)
		}
	}
}

// A path passes through the operator's shell and then, like any argument of ssh, through the host's.
func TestPathsSurviveBothShells(t *testing.T) {
	const path = `/srv/it's "my" $HOME; data`
	bin := t.TempDir()
	for name, script := range map[string]string{
		"ssh": `shift; exec sh -c "$*"`, "stat": `printf %s "$3"`, "du": `printf '%s\n' "$2"`,
	} {
		if err := os.WriteFile(filepath.Join(bin, name), []byte("#!/bin/sh\n"+script+"\n"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	for _, address := range []string{"db-2:7500", "127.0.0.1:7500"} {
		command := largestFiles(cluster.Node{Address: address}, &planev1.Disk{Path: path})
		shell := exec.Command("sh", "-c", command.String())
		shell.Env = []string{"PATH=" + bin + ":" + os.Getenv("PATH")}
		if out, err := shell.CombinedOutput(); err != nil || strings.TrimSpace(string(out)) != path {
			t.Errorf("%s printed %q, %v", command, out, err)
		}
	}
}
