package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// restoreEtcd rolls etcd back to the start of the run, under load. Within statusDeadline no controller may report a
// working cluster. It then follows the recovery procedure of docs/etcd.md. Errors are raised through package must.
func (r *run) restoreEtcd(ctx context.Context) {
	r.poll(ctx, "all controllers have one state", r.oneState)
	all := r.daemons(isController)
	r.mu.Lock()
	for _, d := range all {
		d.held++ // they are expected to exit
	}
	r.mu.Unlock()
	must.Do(r.etcd.RollBack(ctx))
	r.sayf("etcd was restored from a backup")
	backoff.Sleep(ctx, statusDeadline)
	if s, ok := r.sample(ctx); ok {
		must.Do(fmt.Errorf("%s later, %s still leads and reports %s",
			statusDeadline, s.status.GetLeader(), s.status.GetVerdict()))
	}
	var newest string
	var highest uint64
	for _, d := range all {
		must.Do(d.Kill())
		file := filepath.Join(r.Dir, d.Name+".snap")
		out := must.Get(r.cluster.CLI(ctx, "cluster", "snapshot", "save", file, "--data-dir", d.DataDir))
		var revision uint64
		must.Get(fmt.Sscanf(regexp.MustCompile(`revision \d+`).FindString(out), "revision %d", &revision))
		if revision > highest {
			newest, highest = file, revision
		}
		for _, entry := range must.Get(os.ReadDir(d.DataDir)) {
			must.Do(os.RemoveAll(filepath.Join(d.DataDir, entry.Name())))
		}
		d.Args = append(d.Args, "--etcd-prefix", "/restored")
	}
	first := all[0]
	must.Get(r.cluster.CLI(ctx, "cluster", "snapshot", "restore", newest, "--backend", "etcd",
		"--data-dir", first.DataDir, "--name", first.Name, "--advertise", first.Address))
	starting, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	for _, d := range all {
		must.Do(r.cluster.StartAgain(starting, d.Process))
		r.mu.Lock()
		d.held--
		r.mu.Unlock()
	}
	r.sayf("the controllers were restored at revision %d", highest)
}

// startEtcd starts etcd if the run uses it, and returns its endpoints.
func (r *run) startEtcd(ctx context.Context) (endpoints []string, err error) {
	if r.Etcd == "" {
		return nil, nil
	}
	if r.etcd, err = harness.StartEtcd(ctx, r.Etcd, filepath.Join(r.Dir, "etcd"), 1); err != nil {
		return nil, err
	}
	return r.etcd.Endpoints, nil
}
