package transfer

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/faults"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/transfer/move"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// measure fetches a new manifest from the same source incarnation and measures what is left to copy. After a restart or
// a failed verification it reopens the staging directory, and keeps the staged data whose digests match.
func (r *run) measure(ctx context.Context, st move.State) (move.Event, error) {
	if st.Reaching && len(st.Meta) == 0 {
		// A standby is never promoted without its source, so catching up with a dead one gains nothing.
		return nil, fmt.Errorf("source %s is dead", r.sourceID)
	}
	if r.copier == nil {
		if err := r.stage(ctx); err != nil {
			return nil, err
		}
	}
	if st.Rehearsing {
		if err := r.rehearseCutover(ctx, st); err != nil {
			return nil, err
		}
	}
	if !st.Ready && !st.Reaching {
		// Open them before the manifest is fetched. Afterwards, the delay would add to the tail that the freeze copies.
		r.openConnections(ctx)
	}
	m, err := r.fetchManifest(ctx, st.SourceIncarnation)
	if err != nil {
		return nil, err
	}
	return r.copier.measure(ctx, m, st.SourceIncarnation)
}

// fetchManifest returns the source's manifest, unless the source has restarted since the given incarnation.
func (r *run) fetchManifest(ctx context.Context, copied cluster.Incarnation) (update, error) {
	req := &nodev1.ManifestRequest{Move: moveRef(r.p, r.move), Known: filesToProto(r.known()), Base: r.copy.checksum}
	req.Paced = r.pacing.Paced()
	res, err := askSource(ctx, r, r.m.longCall(), peer.Manifest, req)
	if err != nil {
		return update{}, fmt.Errorf("manifest of partition %s: %w", r.sourceID, err)
	}
	if inc := cluster.Incarnation(res.GetIncarnation()); inc != copied {
		return update{}, fmt.Errorf("source %s has restarted (incarnation %d)", r.sourceID, inc)
	}
	return r.copy.receive(res.GetManifest())
}

func (r *run) copyPass(ctx context.Context) (move.Event, error) {
	start := r.m.cfg.Runtime.Now()
	fetched, err := r.reuseOldCopies(ctx)
	if err != nil {
		return nil, err
	}
	n, err := r.copier.copyPass(ctx)
	if n += fetched; err == nil {
		err = r.noteCopied()
	}
	if err != nil {
		return nil, err
	}
	elapsed := r.m.cfg.Runtime.Now() - start
	if err := r.hit(faults.MoveSealedSynced, 0); err != nil {
		return nil, err
	}
	return move.Copied{Bytes: n, Elapsed: elapsed}, nil
}

// applyManifest makes u the manifest of the next pull. It discards staged bytes that cannot match the listed files, and
// measures what remains to be copied.
func (r *run) applyManifest(ctx context.Context, u update, inc cluster.Incarnation) (move.Measured, error) {
	m := u.Manifest
	if m.Replication != nil {
		return move.Measured{}, fmt.Errorf("source %s is still replicating", r.sourceID)
	}
	r.pause.Store(int64(m.Pause))
	pending, removed := m.Files, u.removed
	if u.incremental {
		pending = fileOrder.Apply(r.unfinished(), u.changed, u.removed)
	} else {
		removed = r.unlisted(m)
	}
	for _, name := range removed { // before anything changes, so that a copy that is kept is whole
		if err := r.checkRedundant(ctx, name); err != nil {
			return move.Measured{}, err
		}
	}
	clear(r.copy.differing)
	out := move.Measured{Total: m.Bytes(), HWM: m.HWM}
	for _, f := range pending {
		have, _ := r.copy.staging.File(f.Name)
		size, err := r.reuseFile(ctx, f, have, inc)
		if err != nil {
			return out, err
		}
		// size counts the staged bytes, less those that are fetched again.
		again := cluster.Bytes(lengthOf(r.copy.differing[f.Name]))
		out.Missing += again + f.DataFrom(size+again)
		if f.Sealed && (size < f.Size || r.copy.confirmed[f.Name] != f.Size) {
			out.Unconfirmed++
		}
	}
	for _, name := range removed {
		// Retention removed it at the source, or it was never part of this log.
		if err := r.copy.staging.Remove(name); err != nil {
			return out, fmt.Errorf("remove staged %s: %w", name, err)
		}
		delete(r.copy.confirmed, name)
		delete(r.copy.identities, name)
	}
	r.copy.manifest, r.copy.incarnation = m, inc
	r.copy.pending, r.copy.checksum, r.copy.batches = pending, u.checksum, u.checksum != 0
	return out, nil
}

// unlisted returns the names of the staged files that m does not list.
func (r *run) unlisted(m store.Manifest) []string {
	staged := r.staged()
	for _, f := range m.Files {
		delete(staged, f.Name)
	}
	return slices.Sorted(maps.Keys(staged))
}

// unfinished returns the pending files that are incomplete or unverified.
func (r *run) unfinished() (files []store.File) {
	for _, j := range r.todo(false) {
		files = append(files, *j.file)
	}
	return files
}

// staged returns the staged files by name.
func (r *run) staged() map[string]store.File {
	out := map[string]store.File{}
	for _, f := range r.copy.staging.Files() {
		out[f.Name] = f
	}
	return out
}

// reuseFile discards the staged bytes of a file that may differ from the source's, and returns how many are kept.
//
// Bytes copied from the same file identity and source incarnation are a valid prefix, because synced data never
// changes. Other bytes are kept up to the last whole block whose digest matches, or entirely if the size and all
// digests match.
func (r *run) reuseFile(ctx context.Context, want, have store.File, inc cluster.Incarnation) (cluster.Bytes, error) {
	if r.patches(want) && have.Size > 0 {
		return r.reuseChanged(want, have)
	}
	keep := min(have.Size, want.Size)
	own := inc == r.copy.incarnation && r.copy.identities[want.Name] == want.Identity
	if want.Blocks != nil {
		keep = min(keep, samePrefix(want, have, own))
	} else if !own {
		// The source omitted the digests of a file that was reported as known, but the staged bytes are of another
		// file.
		keep = 0
	}
	if keep < have.Size {
		if err := r.checkRedundant(ctx, want.Name); err != nil {
			return 0, err
		}
		if err := r.copy.staging.Truncate(want.Name, int64(keep)); err != nil {
			return 0, fmt.Errorf("truncate staged %s: %w", want.Name, err)
		}
		delete(r.copy.confirmed, want.Name)
	}
	if !r.patches(want) {
		r.copy.identities[want.Name] = want.Identity
	}
	return keep, nil
}

// samePrefix returns the length of the staged prefix that matches the source's digests. A partial last block is
// included if its digest matches, or if own is set: the bytes then come from this very file and need no comparison.
func samePrefix(want, have store.File, own bool) cluster.Bytes {
	whole := min(have.Size, want.Size) / store.BlockSize
	for i := range whole {
		if have.Blocks[i] != want.Blocks[i] {
			return i * store.BlockSize
		}
	}
	switch {
	case own:
		return min(have.Size, want.Size)
	case have.Size == want.Size && len(have.Blocks) == len(want.Blocks) &&
		(len(have.Blocks) == int(whole) || have.Blocks[whole] == want.Blocks[whole]):
		return have.Size
	}
	return whole * store.BlockSize
}

// known lists the files whose digests the source need not send again.
func (r *run) known() []store.File {
	if r.copy.batches {
		return nil // the source omits unchanged files altogether
	}
	var out []store.File
	budget := maxKnownBytes
	for _, f := range r.copy.manifest.Files {
		if size, ok := r.copy.confirmed[f.Name]; ok && size == f.Size && f.Sealed && budget > 0 {
			budget -= len(f.Name) + len(f.Identity)
			out = append(out, store.File{Name: f.Name, Identity: f.Identity, Size: f.Size})
		}
	}
	return out
}

// finalManifest returns the adopted manifest with the omitted digests filled in. The source omits them for files that
// have already been verified.
func (r *run) finalManifest() store.Manifest {
	m := r.copy.manifest
	if r.copy.batches {
		return m
	}
	m.Files = slices.Clone(m.Files)
	staged := r.staged()
	for i, f := range m.Files {
		if f.Blocks == nil && r.copy.confirmed[f.Name] == f.Size {
			m.Files[i].Blocks = staged[f.Name].Blocks
		}
	}
	return m
}
