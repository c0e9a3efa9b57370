package directory

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/internal/host/fstree"
	"github.com/naradctl/naradctl-plane/internal/host/treeaudit"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// This file is the destination's side of an audit. An arrival describes a copy as a move installed it. The format is
// the arrival's kind, a newline, and a gzip stream of the kind's files, each preceded by its length as a big-endian
// uint64. The kind's files, or the auditListing that yields them, stay next to the copy's record for as long as the
// copy exists.

// arrivalKind names the format of an arrival. A new format needs a new kind.
type arrivalKind string

const (
	// arrivedFiles is the arrival of a file move. In a record, it means that release 0.4 has stored its files.
	arrivedFiles arrivalKind = "files/1"
	// arrivedRead appears only in a record, whose auditListing is sent as arrivedFiles.
	arrivedRead arrivalKind = "reading/1"
	// arrivedStandby is the result of a warm move whose driver took an inventory.
	arrivedStandby arrivalKind = "inventory/1"
	// arrivedUnlisted is the result of any other warm move. It has no arrival.
	arrivedUnlisted arrivalKind = "none"

	inventoryName = "inventory"
)

var arrivalFiles = map[arrivalKind][]string{
	arrivedFiles:   {treeName, changesName, digestLogName},
	arrivedStandby: {inventoryName},
}

var _ store.ArrivalAuditor = (*Store)(nil)

func notAuditable(reason string) error { return fmt.Errorf("%w: %s", store.ErrNotAuditable, reason) }

const noInventory = "the store's driver has no inventory"

// recordInventory durably stores the inventory of a proven standby. Its name becomes durable with the copy's record.
func (a *auditor) recordInventory(ctx context.Context, ps *partitionState, r record) (arrivalKind, error) {
	d := a.opts.abilities.Auditor
	if d == nil {
		return arrivedUnlisted, nil
	}
	inventory, err := d.Inventory(ctx, ps.partition(r))
	if errors.Is(err, errors.ErrUnsupported) {
		return arrivedUnlisted, nil
	}
	if err != nil {
		return "", err
	}
	path := filepath.Join(ps.activeDir(), inventoryName)
	f, err := destroy.Create(path, 0o600, destroy.Scratch("the inventory of a standby"))
	if err != nil {
		return "", err
	}
	_, err = f.Write(inventory)
	return arrivedStandby, errors.Join(err, f.Sync(), f.Close())
}

// Arrival implements store.ArrivalAuditor.
func (s *Store) Arrival(ctx context.Context, p cluster.PartitionID, move cluster.MoveID) ([]byte, error) {
	r, path, err := s.locate(p, store.Identity(move))
	switch {
	case err != nil:
		return nil, err
	case r.Arrival == arrivedUnlisted:
		return nil, notAuditable(noInventory)
	case r.Arrival != arrivedRead && arrivalFiles[r.Arrival] == nil:
		return nil, notAuditable("another release installed the copy")
	}
	var parts map[string]arrivalPart
	kind := r.Arrival
	if kind == arrivedRead {
		kind = arrivedFiles
		parts, err = describeAuditListing(path)
	} else {
		parts, err = storedParts(path, kind)
	}
	if err = cmp.Or(err, ctx.Err()); err != nil {
		return nil, fmt.Errorf("read what arrived of %s: %w", r.Name, err)
	}
	out := bytes.NewBufferString(string(kind) + "\n")
	w, _ := gzip.NewWriterLevel(out, gzip.BestSpeed) // the level is valid
	// The buffer is large, because a treeFile encodes a chunk twice if a read ends inside the chunk.
	buf := make([]byte, 1<<20)
	for _, name := range arrivalFiles[kind] {
		size := parts[name].Size()
		_, _ = w.Write(binary.BigEndian.AppendUint64(nil, uint64(size))) // Close returns any error
		if _, err := io.CopyBuffer(w, io.NewSectionReader(parts[name], 0, size), buf); err != nil {
			return nil, fmt.Errorf("encode what arrived of %s: %w", r.Name, err)
		}
	}
	err = w.Close()
	return out.Bytes(), err
}

// arrivalPart is one file of an arrival. It is a reader, so that a large tree is encoded in chunks.
type arrivalPart interface {
	io.ReaderAt
	Size() int64
}

// storedParts returns the parts of an arrival whose files are in dir.
func storedParts(dir string, kind arrivalKind) (map[string]arrivalPart, error) {
	contents, err := readParts(dir, arrivalFiles[kind]...)
	parts := map[string]arrivalPart{}
	for name, content := range contents {
		parts[name] = bytes.NewReader(content)
	}
	return parts, err
}

func readParts(dir string, names ...string) (_ map[string][]byte, err error) {
	parts := map[string][]byte{}
	for _, name := range names {
		parts[name], err = os.ReadFile(filepath.Join(dir, name))
		optional := name == changesName || name == changedName || name == reportName
		if err != nil && !(optional && errors.Is(err, fs.ErrNotExist)) {
			return nil, err
		}
	}
	return parts, nil
}

// describeAuditListing returns the parts of an arrival for the auditListing in dir. The source's listing contributes
// only what this host cannot show: see treeaudit.Namer.Name and withoutMountPoint.
func describeAuditListing(dir string) (map[string]arrivalPart, error) {
	parts, err := readParts(dir, treeName, changesName, changedName, reportName)
	if err != nil {
		return nil, err
	}
	listing, err := decodeArrivedTree(parts[treeName], parts[changesName])
	delete(parts, treeName) // frees the text before the auditListing is loaded
	if err == nil && listing.Scope != nil && parts[changedName] != nil {
		err = json.Unmarshal(parts[changedName], &listing.Scope.Changed)
	}
	if err != nil {
		return nil, err
	}
	read, err := loadAuditListing(dir)
	if err != nil {
		return nil, err
	}
	arrived := tree{Scope: listing.Scope, Entries: make([]fstree.Entry, 0, len(read.Entries))}
	if arrived.Scope != nil {
		arrived.Scope.Report = string(parts[reportName])
	}
	var namer treeaudit.Namer
	var digests []byte
	tick, shared := treeaudit.Tick(read.Entries), fstree.Interner{}
	for i := range read.Entries {
		var like treeaudit.Named
		if j, ok := fstree.Order.Find(listing.Entries, fstree.Name(read.Entries[i].Path)); ok {
			like = namedOf(listing.Entries[j])
		}
		e := namer.Name(read.Entries[i], like, tick)
		if read.Mounted {
			e = withoutMountPoint(e, like)
		}
		if e.Path != "" {
			arrived.Entries = append(arrived.Entries, entryOf(e, shared))
		}
		if e.Blocks != nil {
			digests = appendDigestRecord(digests, e.Path, fileDigests{e.Size, e.Blocks})
		}
	}
	f, err := arrived.encode(treeName)
	if err = cmp.Or(namer.Err, err); err != nil {
		return nil, err
	}
	return map[string]arrivalPart{
		treeName: f, changesName: bytes.NewReader(nil), digestLogName: bytes.NewReader(digests),
	}, nil
}

// withoutMountPoint removes from an entry what belongs to the mount point instead of the move: the root's time and
// additional attributes, and lost+found. like is the source's entry, or zero.
func withoutMountPoint(e, like treeaudit.Named) treeaudit.Named {
	switch {
	case e.Path == ".":
		e.Modified = like.Modified
		additional := func(x treeaudit.NamedXattr) bool { return like.Xattr(x.Name).Name == "" }
		e.Xattrs = slices.DeleteFunc(e.Xattrs, additional)
	case e.Path == lostAndFound, like.Path == "" && strings.HasPrefix(e.Path, lostAndFound+"/"):
		return like
	}
	return e
}

func namedOf(e fstree.Entry) treeaudit.Named {
	at := e.ModTime.Time()
	n := treeaudit.Named{
		Path: string(e.Path), Mode: e.Mode, User: e.User, Group: e.Group, Link: string(e.Link),
		HardLink: string(e.HardLink), Modified: treeaudit.Time{Sec: at.Unix(), Nsec: int64(at.Nanosecond())},
	}
	for _, x := range e.Xattrs {
		named := treeaudit.NamedXattr{Name: string(x.Name), Value: string(x.Value)}
		for _, g := range x.ACL {
			named.ACL = append(named.ACL, treeaudit.Grant(g))
		}
		n.Xattrs = append(n.Xattrs, named)
	}
	return n
}

func entryOf(n treeaudit.Named, shared fstree.Interner) fstree.Entry {
	a := fstree.Attrs{
		Mode: n.Mode, User: n.User, Group: n.Group, Link: fstree.Name(n.Link), HardLink: fstree.Name(n.HardLink),
	}
	for _, named := range n.Xattrs {
		x := fstree.Xattr{Name: fstree.Name(named.Name), Value: []byte(named.Value)}
		for _, g := range named.ACL {
			x.ACL = append(x.ACL, fstree.ACLEntry(g))
		}
		a.Xattrs = append(a.Xattrs, x)
	}
	at := fstree.TimeOf(n.Modified.Sec, n.Modified.Nsec)
	return fstree.Entry{Path: fstree.Name(n.Path), ModTime: at, Attrs: shared.Intern(a)}
}

// decodeArrival returns the kind of an arrival, and the contents of its files by name.
func decodeArrival(arrival []byte) (arrivalKind, map[string][]byte, error) {
	const maxFile = 1 << 30
	head, body, _ := bytes.Cut(arrival, []byte("\n"))
	kind := arrivalKind(head)
	if arrivalFiles[kind] == nil {
		if !bytes.ContainsRune(head, '/') {
			return "", nil, errors.New("it has no header")
		}
		return "", nil, notAuditable("the destination runs a newer release")
	}
	r, err := gzip.NewReader(bytes.NewReader(body))
	if err != nil {
		return "", nil, err
	}
	files := map[string][]byte{}
	for _, name := range arrivalFiles[kind] {
		var size uint64
		if err := binary.Read(r, binary.BigEndian, &size); err != nil {
			return "", nil, err
		}
		if size > maxFile {
			return "", nil, fmt.Errorf("%s exceeds %d bytes", name, maxFile)
		}
		var content bytes.Buffer
		if _, err := io.CopyN(&content, r, int64(size)); err != nil {
			return "", nil, err
		}
		files[name] = content.Bytes()
	}
	// Reading to the end verifies the checksum.
	if _, err := io.ReadFull(r, make([]byte, 1)); err != io.EOF {
		return "", nil, cmp.Or(err, errors.New("it has trailing data"))
	}
	return kind, files, nil
}

// reportName holds what a database has said about the files of a file move, for the audit. It is not fsynced, because
// clients are waiting. Without it, the audit only compares the files.
const reportName = "report"

// saveReport stores the driver's report on a copy that has not been served yet. The first report counts, because the
// server has changed the files since.
func (a *auditor) saveReport(ps *partitionState, r record) {
	audit, path := a.opts.extras().FileAudit, filepath.Join(ps.activeDir(), reportName)
	if audit == nil || r.Arrival != arrivedRead || r.Files != nil || exists(path) {
		return
	}
	report := audit.Report(ps.partition(r))
	if report == "" {
		return
	}
	f, err := destroy.Create(path, 0o600, ownMetadata)
	if err == nil {
		_, err = f.WriteString(report)
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		a.log.Warn("cannot record the server's report for the audit", zap.String("partition", r.Name), zap.Error(err))
	}
}
