package directory

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/host/openfiles"
)

// This file gathers the facts for the rules in integrity_rule.go. It changes nothing. Unless a comment says otherwise,
// the caller holds ps.opMu.

// baseFacts returns the facts that need neither I/O nor a lock. r may be nil.
func (in *integrity) baseFacts(ps *partitionState, r *record, move cluster.MoveID) fileFacts {
	f := fileFacts{
		partition: ps.p, record: r, move: move, external: !in.opts.Starts,
		knowsFiles: in.opts.hooks().Traits().KnowsFiles, replicates: in.replicates(),
		freezesInMemory: in.freezesInMemory(),
	}
	if r != nil {
		f.directory = ps.files(*r).data
	}
	return f
}

// observeUnlocked returns the facts for the purposes that read only the record and the fingerprint. It needs no lock.
func (in *integrity) observeUnlocked(ps *partitionState, r record, move cluster.MoveID) fileFacts {
	f := in.baseFacts(ps, &r, move)
	f.origin, f.mismatch = in.originOf(ps, r), in.newMismatch(ps, r, move)
	return f
}

// observeFiles returns the facts that mayRelyOn reads for a purpose. The fingerprint is compared after the service is
// checked, so that a restore cannot complete unnoticed between the two.
func (in *integrity) observeFiles(ctx context.Context, ps *partitionState, p purpose, move cluster.MoveID) fileFacts {
	r, _ := ps.active()
	f := in.baseFacts(ps, r, move)
	f.lost, f.startErr = ps.integrity.lostFiles, ps.lifecycle.startResult()
	f.serving, f.exits = ps.serving() != nil, ps.service.exits
	if r == nil {
		return f
	}
	f.origin = in.originOf(ps, *r)
	switch p {
	case toOffer, toReplicate, toReconnect, toCutOver, toConfirm:
		f.mismatch = in.newMismatch(ps, *r, move)
	case toList, toFreeze:
		if f.lost == nil {
			in.observeRestore(ctx, ps, &f)
		}
		f.mismatch = in.newMismatch(ps, *r, max(move, r.LastMove))
	case toProbe:
		in.observeService(ctx, ps, &f)
	case toDiscard:
		if f.checkHistory() == nil && !r.Released && r.Stranded == nil {
			f.location = ps.files(*r).current()
			if f.empty, f.unreadable = holdsNoData(f.location); f.checkPresent() == nil {
				in.observeService(ctx, ps, &f)
			}
		}
		if f.checkHistory() == nil || cluster.MoveID(r.Identity) > move {
			f.mismatch = in.newMismatch(ps, *r, move)
		}
	case toMoveDown:
		f.mismatch = !r.Files.matches(in.opts.Driver, ps.partition(*r)) // a failed thaw has lifted the fence
		f.anchorsLost = r.Files.lostAnchors(f.directory)
		f.dataMissing = r.Files != nil && r.Files.hadData() && in.lacksData(ps.partition(*r))
	case toStart:
		f.emptied = emptied(*r, f.directory)
		f.serverRuns = f.emptied && in.supervisor.serverRuns(f.directory)
		if topic, _ := in.opts.Topic(ps.p.Topic); topic.Imported {
			empty, err := holdsNoData(f.directory)
			f.imported, f.empty = true, empty || errors.Is(err, fs.ErrNotExist)
			f.anchorsLost = f.empty && r.Files.lostAnchors(f.directory)
		}
	case toKeepTrust:
		f.mismatch = !in.sameFiles(ps, *r)
		f.anchorsLost = !r.Frozen && !f.external && r.Files.lostAnchors(f.directory)
	}
	return f
}

// observeService adds the facts for checkServed. The search for processes is slow, and a restore may begin meanwhile,
// so the facts about a restore are read after the search.
func (in *integrity) observeService(ctx context.Context, ps *partitionState, f *fileFacts) {
	if !f.serving {
		return
	}
	if f.serviceErr = in.checkService(ctx, ps, *f.record); f.serviceErr == nil {
		in.observeRestore(ctx, ps, f)
	}
}

// observeRestore adds the facts for checkNotRestoring.
func (in *integrity) observeRestore(ctx context.Context, ps *partitionState, f *fileFacts) {
	if f.record.Frozen || f.external {
		return // the rule suspects neither, and clients wait during a freeze
	}
	if f.uninterrupted = ps.uninterrupted(); f.uninterrupted {
		return
	}
	f.anchorsLost = f.record.Files.lostAnchors(f.directory)
	f.maintenance = in.opts.Maintenance()
	if f.openToRestore() {
		f.serviceErr = in.checkService(ctx, ps, *f.record)
	}
}

func (in *integrity) checkService(ctx context.Context, ps *partitionState, r record) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	return in.supervisor.checkStillRuns(ctx, ps, r)
}

// newMismatch reports a mismatch of the files that the record does not show for the move yet. It needs no lock.
func (in *integrity) newMismatch(ps *partitionState, r record, move cluster.MoveID) bool {
	return move > r.Replaced && !in.sameFiles(ps, r)
}

// sameFiles reports whether the active copy's files match their fingerprint. Fenced files are not compared, because
// their path is not the operator's to use. It needs no lock.
func (in *integrity) sameFiles(ps *partitionState, r record) bool {
	return r.Frozen || r.Files.matches(in.opts.Driver, ps.partition(r))
}

// observeLoss returns the facts for judgeLoss. Every Look calls it, so it searches for processes only when necessary.
func (in *integrity) observeLoss(ps *partitionState) lossFacts {
	r, open := ps.active()
	if r == nil || r.Unopened || r.Released || r.Pending != nil || r.Stranded != nil || r.Frozen && !open {
		return lossFacts{}
	}
	at := ps.files(*r)
	dir := at.data
	if r.Frozen {
		dir = at.current()
	}
	f := lossFacts{
		directory: dir, external: !in.opts.Starts, exited: ps.view.state == stateExited,
		wasLost: ps.integrity.lostFiles != nil, runsEmpty: r.RunsEmpty, listedData: ps.source.listedData(),
	}
	info, err := os.Stat(dir)
	f.missing = (errors.Is(err, fs.ErrNotExist) || err == nil && !info.IsDir()) && !exists(at.away)
	f.emptied = emptied(*r, dir)
	if f.missing || f.emptied || !open {
		return f
	}
	if f.empty, _ = holdsNoData(dir); f.empty {
		fencedInside := r.Frozen && at.mounted() // the files are then in a subdirectory
		f.otherDirectory = !fencedInside && r.Files != nil && !r.Files.isOf(dir)
		f.anchorsLost = r.Files.lostAnchors(dir)
	}
	if f.displaced() {
		return f
	}
	if f.writesDeletedData = in.usesDeletedData(ps, *r, dir); f.writesDeletedData {
		return f
	}
	f.dataGone = in.lostData(ps, *r)
	f.opensDeletedFiles = f.newlyEmpty() && !f.listedData && len(in.deletedFiles(ps, dir)) > 0
	return f
}

// emptied reports whether dir is still the directory whose files were deleted. New files in it prove nothing, because
// the service may have written them, even while it stopped. Only another directory at the path ends the loss, as when a
// disk is mounted again.
func emptied(r record, dir string) bool { return r.Emptied != 0 && r.Emptied == inodeOf(dir) }

func inodeOf(dir string) uint64 {
	var st unix.Stat_t
	_ = unix.Stat(dir, &st) // a missing directory yields zero
	return st.Ino
}

// deletedFiles returns the deleted files that the service has open, and whether it can write to each.
func (in *integrity) deletedFiles(ps *partitionState, dir string) map[string]bool {
	servers, files := ps.service.servers, map[string]bool{}
	if len(servers) == 0 && in.opts.Starts { // no Look has found them since the start
		servers, _ = in.finder.find(dir, ownServer)
	}
	for _, p := range servers {
		maps.Copy(files, p.DeletedFiles(dir))
	}
	return files
}

// usesDeletedData reports whether the service writes to deleted data files, and its directory has no other data files
// or was already lost. A scratch file that was unlinked when it was created is not data.
func (in *integrity) usesDeletedData(ps *partitionState, r record, dir string) bool {
	own := in.opts.hooks().OwnsFile
	if bare, _ := holdsOnly(dir, own); !bare && ps.integrity.lostFiles == nil {
		return false
	}
	for name, writes := range in.deletedFiles(ps, dir) {
		if writes && !own(name) && r.Files.mayHaveIncluded(name) {
			return true
		}
	}
	return false
}

// lostData reports whether a built-in driver's directory has lost both its anchors and its data.
func (in *integrity) lostData(ps *partitionState, r record) bool {
	p := ps.partition(r)
	return !r.Frozen && r.Files.lostAnchors(p.Directory) && r.Files.hadData() && in.lacksData(p)
}

// lacksData reports whether the driver knows that the files with a server's data are missing.
func (in *integrity) lacksData(p driver.Partition) bool {
	lacks := in.opts.extras().LacksData
	return lacks != nil && lacks(p)
}

// uninterrupted reports whether the service still runs as the process that was found after it was opened, on intact
// files. The caller holds ps.opMu.
func (ps *partitionState) uninterrupted() bool {
	return ps.integrity.loss() == nil && !ps.service.processReplaced &&
		slices.ContainsFunc(ps.service.servers, openfiles.Process.Runs)
}

// holdsFiles reports whether the copy's directory has files that a service may use. An empty one may be a mount point
// whose disk returns. The caller holds ps.opMu and has called refresh.
func (ps *partitionState) holdsFiles(r record) bool {
	empty, err := holdsNoData(ps.files(r).data)
	return err == nil && !empty && ps.integrity.loss() == nil
}

// holdsNoData reports whether a directory is empty, except for what a mount point always contains.
func holdsNoData(dir string) (bool, error) { return holdsOnly(dir, func(string) bool { return false }) }

// holdsOnly is holdsNoData for a directory that may also have the entries that ignored accepts.
func holdsOnly(dir string, ignored func(name string) bool) (bool, error) {
	d, err := os.Open(dir)
	if err != nil {
		return false, err
	}
	defer d.Close()
	for {
		names, err := d.Readdirnames(1)
		if err == io.EOF {
			return true, nil
		}
		if err != nil || !ignored(names[0]) && !isFenceEntry(dir, names[0]) {
			return false, err
		}
	}
}
