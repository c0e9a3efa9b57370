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
// the caller holds sl.structure.

// baseFacts returns the facts that need neither I/O nor a lock. r may be nil.
func (in *integrity) baseFacts(sl *slot, r *record, move cluster.MoveID) fileFacts {
	f := fileFacts{
		partition: sl.p, record: r, move: move, external: !in.opts.Starts,
		knowsFiles: in.opts.hooks().Traits().KnowsFiles, replicates: in.replicates(),
		freezesInMemory: in.freezesInMemory(),
	}
	if r != nil {
		f.directory = sl.files(*r).data
	}
	return f
}

// observeUnlocked returns the facts for the purposes that read only the record and the fingerprint. It needs no lock.
func (in *integrity) observeUnlocked(sl *slot, r record, move cluster.MoveID) fileFacts {
	f := in.baseFacts(sl, &r, move)
	f.mismatch = in.newMismatch(sl, r, move)
	return f
}

// observeFiles returns the facts that mayRelyOn reads for a purpose. The fingerprint is compared after the service is
// checked, so that a restore cannot complete unnoticed between the two.
func (in *integrity) observeFiles(ctx context.Context, sl *slot, p purpose, move cluster.MoveID) fileFacts {
	r, _ := sl.active()
	f := in.baseFacts(sl, r, move)
	f.lost, f.startErr = sl.integrity.lostFiles, sl.lifecycle.startResult()
	f.serving, f.exits = sl.serving() != nil, sl.service.exits
	if r == nil {
		return f
	}
	switch p {
	case toOffer, toReplicate, toReconnect, toCutOver, toConfirm:
		f.mismatch = in.newMismatch(sl, *r, move)
	case toList, toFreeze:
		if in.observeInterruption(sl, &f); f.lost == nil && f.openToRestore() {
			f.serviceErr = in.checkService(ctx, sl, *r)
		}
		f.mismatch = in.newMismatch(sl, *r, max(move, r.LastMove))
	case toProbe:
		if f.serving {
			in.observeInterruption(sl, &f)
			f.serviceErr = in.checkService(ctx, sl, *r)
		}
	case toDiscard:
		f.location = sl.files(*r).current()
		f.empty, f.unreadable = holdsNoData(f.location)
		if f.serving && f.checkHistory() == nil && f.checkPresent() == nil { // an external driver may be slow to answer
			in.observeInterruption(sl, &f)
			f.serviceErr = in.checkService(ctx, sl, *r)
		}
		f.mismatch = in.newMismatch(sl, *r, move)
	case toMoveDown:
		f.mismatch = !r.Files.matches(in.opts.Driver, sl.partition(*r)) // a failed thaw has lifted the fence
		f.anchorsLost = r.Files.lostAnchors(f.directory)
		f.dataMissing = r.Files != nil && r.Files.hadData() && in.lacksData(sl.partition(*r))
	case toStart:
		f.emptied = emptied(*r, f.directory)
		f.serverRuns = f.emptied && in.supervisor.serverRuns(f.directory)
	case toKeepTrust:
		f.mismatch = !in.sameFiles(sl, *r)
		f.anchorsLost = r.Files.lostAnchors(f.directory)
	}
	return f
}

// observeInterruption adds the facts that show whether a restore could have begun.
func (in *integrity) observeInterruption(sl *slot, f *fileFacts) {
	f.uninterrupted = sl.uninterrupted()
	f.anchorsLost = f.record.Files.lostAnchors(f.directory)
	f.maintenance = in.opts.Maintenance()
}

func (in *integrity) checkService(ctx context.Context, sl *slot, r record) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	return in.supervisor.checkStillRuns(ctx, sl, r)
}

// newMismatch reports a mismatch of the files that the record does not show for the move yet. It needs no lock.
func (in *integrity) newMismatch(sl *slot, r record, move cluster.MoveID) bool {
	return move > r.Replaced && !in.sameFiles(sl, r)
}

// sameFiles reports whether the active copy's files match their fingerprint. Fenced files are not compared, because
// their path is not the operator's to use. It needs no lock.
func (in *integrity) sameFiles(sl *slot, r record) bool {
	return r.Frozen || r.Files.matches(in.opts.Driver, sl.partition(r))
}

// observeLoss returns the facts for judgeLoss. Every Look calls it, so it searches for processes only when necessary.
func (in *integrity) observeLoss(sl *slot) lossFacts {
	r, open := sl.active()
	if r == nil || r.Unopened || r.Released || r.Pending != nil || r.Stranded != nil || r.Frozen && !open {
		return lossFacts{}
	}
	at := sl.files(*r)
	dir := at.data
	if r.Frozen {
		dir = at.current()
	}
	f := lossFacts{
		directory: dir, external: !in.opts.Starts, exited: sl.view.state == stateExited,
		wasLost: sl.integrity.lostFiles != nil, runsEmpty: r.RunsEmpty, listedData: sl.source.listedData(),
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
	if f.writesDeletedData = in.usesDeletedData(sl, *r, dir); f.writesDeletedData {
		return f
	}
	f.dataGone = in.lostData(sl, *r)
	f.opensDeletedFiles = f.newlyEmpty() && !f.listedData && len(in.deletedFiles(sl, dir)) > 0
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
func (in *integrity) deletedFiles(sl *slot, dir string) map[string]bool {
	servers, files := sl.service.servers, map[string]bool{}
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
func (in *integrity) usesDeletedData(sl *slot, r record, dir string) bool {
	own := in.opts.hooks().OwnsFile
	if bare, _ := holdsOnly(dir, own); !bare && sl.integrity.lostFiles == nil {
		return false
	}
	for name, writes := range in.deletedFiles(sl, dir) {
		if writes && !own(name) && r.Files.mayHaveIncluded(name) {
			return true
		}
	}
	return false
}

// lostData reports whether a built-in driver's directory has lost both its anchors and its data.
func (in *integrity) lostData(sl *slot, r record) bool {
	p := sl.partition(r)
	return !r.Frozen && r.Files.lostAnchors(p.Directory) && r.Files.hadData() && in.lacksData(p)
}

// lacksData reports whether the driver knows that the files with a server's data are missing.
func (in *integrity) lacksData(p driver.Partition) bool {
	lacks := in.opts.extras().LacksData
	return lacks != nil && lacks(p)
}

// uninterrupted reports whether the service still runs as the process that was found after it was opened, on intact
// files. The caller holds sl.structure.
func (sl *slot) uninterrupted() bool {
	return sl.integrity.loss() == nil && !sl.service.succeeded &&
		slices.ContainsFunc(sl.service.servers, openfiles.Process.Runs)
}

// holdsFiles reports whether the copy's directory has files that a service may use. An empty one may be a mount point
// whose disk returns. The caller holds sl.structure and has called checkFiles.
func (sl *slot) holdsFiles(r record) bool {
	empty, err := holdsNoData(sl.files(r).data)
	return err == nil && !empty && sl.integrity.loss() == nil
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
