package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/naradctl/naradctl-plane/nodeagent/dataplane"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

// grownPartitions is the topic's count after growWithOldAgents.
const grownPartitions = partitions + 4

func (u *upgrade) backupFile() string { return filepath.Join(u.dir, "released.snap") }

// command returns a command line of one version, directed at the cluster.
func (u *upgrade) command(ctx context.Context, binary, line string) *exec.Cmd {
	args := append(strings.Fields(line), u.cluster.Reach(u.cluster.ControllerAddresses()...)...)
	return exec.CommandContext(ctx, binary, args...)
}

// growWithOldAgents upgrades only the controllers, and adds partitions while released agents and clients keep running.
func (u *upgrade) growWithOldAgents(ctx context.Context) error {
	grow := fmt.Sprintf("topic update %s --partitions %d --yes", topic, grownPartitions)
	if _, err := u.cluster.CLI(ctx, "cluster", "snapshot", "save", u.backupFile()); err != nil {
		return err
	}
	help, err := exec.CommandContext(ctx, u.old, "topic", "update", "--help").Output()
	releaseGrows := err == nil && strings.Contains(string(help), "--partitions")
	for _, p := range u.cluster.Controllers {
		if !releaseGrows {
			if out, err := u.command(ctx, u.present, grow).CombinedOutput(); err == nil {
				return fmt.Errorf("the topic grew although %s runs the released version: %s", p.Name, out)
			}
		}
		if err := u.replace(ctx, p, u.present); err != nil {
			return err
		}
	}
	if err := errors.Join(u.runPresent(ctx, grow), u.cluster.API.AwaitOpen(ctx, topic)); err != nil {
		return err
	}
	as, err := u.cluster.API.Assignments(ctx, topic)
	if err != nil {
		return err
	}
	to := u.cluster.Agents[0].Name
	if as[grownPartitions-1].GetOwner() == to {
		to = u.cluster.Agents[1].Name
	}
	move := fmt.Sprintf("cluster move start %s/%d --to %s --wait", topic, grownPartitions-1, to)
	return errors.Join(u.runPresent(ctx, move), u.growUnderOldClients(ctx))
}

// growUnderOldClients checks that a released consumer, started before the growth, reads the added partition.
func (u *upgrade) growUnderOldClients(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	if err := u.runPresent(ctx, "topic create small"); err != nil {
		return err
	}
	consume := u.command(ctx, u.old, "consume small --group old --follow --ack")
	out, err := consume.StdoutPipe()
	if err == nil {
		err = consume.Start()
	}
	if err != nil {
		return err
	}
	defer func() { cancel(); _ = consume.Wait() }()
	key := "k"
	for dataplane.PartitionOf([]byte(key), 2) != 1 {
		key += "k"
	}
	lines := bufio.NewScanner(out)
	arrivesIn := func(partition string) error {
		// The first records may reach an agent that does not know the new count yet.
		for ctx.Err() == nil {
			if out, err := u.command(ctx, u.old, "produce small hello --key "+key).CombinedOutput(); err != nil {
				return fmt.Errorf("produce of the released version: %w: %s", err, out)
			}
			if !lines.Scan() {
				break
			}
			if strings.HasPrefix(lines.Text(), partition+"\t") {
				return nil
			}
		}
		return fmt.Errorf("the released consumer has received nothing from small/%s", partition)
	}
	if err := errors.Join(arrivesIn("0"), u.runPresent(ctx, "topic update small --partitions 2 --yes")); err != nil {
		return err
	}
	return arrivesIn("1")
}

// restoreBeforeGrowth restores the released version's backup, and waits until the released agents' claims have brought
// back the added partitions.
func (u *upgrade) restoreBeforeGrowth(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	for _, p := range u.cluster.Controllers {
		if err := errors.Join(p.Kill(), os.RemoveAll(filepath.Join(u.dir, p.Name))); err != nil {
			return err
		}
	}
	first := u.cluster.Controllers[0]
	out, err := exec.CommandContext(ctx, u.present, "cluster", "snapshot", "restore", u.backupFile(),
		"--data-dir", filepath.Join(u.dir, first.Name), "--name", first.Name, "--advertise", first.Address,
	).CombinedOutput()
	if err != nil {
		return fmt.Errorf("restore: %w: %s", err, out)
	}
	if err := u.cluster.StartAgain(ctx, first); err != nil {
		return err
	}
	return harness.Poll(ctx, "the added partitions are recovered", func() error {
		as, err := u.cluster.API.Assignments(ctx, topic)
		for _, a := range as {
			if a.GetUnconfirmed() || !a.GetOpened() {
				return fmt.Errorf("one is not served: %v", a)
			}
		}
		return errors.Join(err, harness.Check(len(as) == grownPartitions, "the topic has %d", len(as)))
	})
}
