package treeaudit

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/internal/host/users"
)

// Named is an Entry in terms that mean the same on another host.
type Named struct {
	Path           string
	Mode           fs.FileMode
	User, Group    string
	Modified       Time
	Link, HardLink string
	Xattrs         []NamedXattr
	// Size and Blocks are set for a file with content. Blocks is nil if they are unknown.
	Size   int64
	Blocks []uint64
}

// NamedXattr is an extended attribute. A POSIX ACL has ACL instead of Value.
type NamedXattr struct {
	Name, Value string
	ACL         []Grant
}

// Grant is one entry of a POSIX ACL. Account is set for named users and groups.
type Grant struct {
	Tag, Perm uint16
	Account   string
}

const aclUser, aclGroup = 0x02, 0x08

// Namer translates the IDs of this host's accounts. Its zero value is ready, and is not safe for concurrent use.
type Namer struct {
	// Numeric names every account by its ID.
	Numeric bool

	known map[lookup]string
	// Err is the first failure of a name service. The results are invalid if it is set.
	Err error
}

type lookup struct {
	key           string
	group, byName bool
}

// translate returns the name of a decimal ID or the reverse. An unknown key stands for itself.
func (n *Namer) translate(q lookup) string {
	if answer, ok := n.known[q]; ok {
		return answer
	}
	answer, err := q.ask()
	if err != nil && !errors.Is(err, users.ErrUnknown) {
		n.Err = cmp.Or(n.Err, fmt.Errorf("look up account %s: %w", q.key, err))
	}
	if n.known == nil {
		n.known = map[lookup]string{}
	}
	n.known[q] = cmp.Or(answer, q.key)
	return n.known[q]
}

func (q lookup) ask() (string, error) {
	switch {
	case q.group && q.byName:
		g, err := users.GroupByName(q.key)
		return field(g, err, func() string { return g.Gid })
	case q.group:
		g, err := users.GroupByID(q.key)
		return field(g, err, func() string { return g.Name })
	case q.byName:
		u, err := users.ByName(q.key)
		return field(u, err, func() string { return u.Uid })
	}
	u, err := users.ByID(q.key)
	return field(u, err, func() string { return u.Username })
}

func field[T any](found *T, err error, get func() string) (string, error) {
	if err != nil || found == nil {
		return "", err
	}
	return get(), nil
}

// name returns a name for a user or group ID on this host. An ID can have several names, including the decimal number.
// The first preferred name that resolves to the ID wins.
func (n *Namer) name(group bool, id uint32, preferred ...string) string {
	decimal := strconv.FormatUint(uint64(id), 10)
	if n.Numeric {
		return decimal
	}
	for _, name := range preferred {
		if name != "" && n.translate(lookup{name, group, true}) == decimal {
			return name
		}
	}
	return n.translate(lookup{decimal, group, false})
}

var modeBits = map[uint32]fs.FileMode{
	unix.S_IFDIR: fs.ModeDir, unix.S_IFLNK: fs.ModeSymlink, unix.S_IFIFO: fs.ModeNamedPipe,
	unix.S_IFSOCK: fs.ModeSocket, unix.S_IFCHR: fs.ModeDevice, unix.S_IFBLK: fs.ModeDevice,
	unix.S_ISUID: fs.ModeSetuid, unix.S_ISGID: fs.ModeSetgid, unix.S_ISVTX: fs.ModeSticky,
}

// Name converts e to its host-independent form. like is the other host's entry, whose value is used wherever the two
// are equivalent: another name of the same account, another order of an ACL, or a time within tick, the file system's
// resolution.
func (n *Namer) Name(e *Entry, like Named, tick time.Duration) Named {
	out := Named{
		Path: e.Path, Mode: fs.FileMode(e.Mode & 0o777), Modified: e.Modified, Link: e.Link, HardLink: e.HardLink,
		User: n.name(false, e.UID, like.User), Group: n.name(true, e.GID, like.Group),
	}
	for _, mask := range []uint32{unix.S_IFMT, unix.S_ISUID, unix.S_ISGID, unix.S_ISVTX} {
		out.Mode |= modeBits[e.Mode&mask]
	}
	if lost := like.Modified.time().Sub(e.Modified.time()); lost > 0 && lost < tick {
		out.Modified = like.Modified
	}
	if e.HasContent() {
		out.Size, out.Blocks = e.Size, append([]uint64{}, e.Blocks...)
	}
	for _, x := range e.Xattrs {
		named := NamedXattr{Name: x.Name, Value: x.Value}
		if strings.HasPrefix(x.Name, "system.posix_acl_") {
			named.Value, named.ACL = "", n.grants([]byte(x.Value), like.Xattr(x.Name).ACL)
		}
		out.Xattrs = append(out.Xattrs, named)
	}
	return out
}

// Xattr returns the attribute with a name, or the zero value.
func (e Named) Xattr(name string) NamedXattr {
	if i := slices.IndexFunc(e.Xattrs, func(x NamedXattr) bool { return x.Name == name }); i >= 0 {
		return e.Xattrs[i]
	}
	return NamedXattr{}
}

// grants decodes an ACL: a version of four bytes, then a tag, permissions and an ID for each entry.
func (n *Namer) grants(acl []byte, like []Grant) (out []Grant) {
	var names []string
	for _, g := range like {
		names = append(names, g.Account)
	}
	for b := acl[min(4, len(acl)):]; len(b) >= 8; b = b[8:] {
		g := Grant{Tag: binary.LittleEndian.Uint16(b), Perm: binary.LittleEndian.Uint16(b[2:])}
		if g.Tag == aclUser || g.Tag == aclGroup {
			g.Account = n.name(g.Tag == aclGroup, binary.LittleEndian.Uint32(b[4:]), names...)
		}
		out = append(out, g)
	}
	if sameGrants(out, like) {
		return like
	}
	return out
}

// sameGrants reports whether two ACLs have the same entries. The order is ignored, because it follows each host's IDs.
func sameGrants(a, b []Grant) bool {
	sorted := func(grants []Grant) []Grant {
		return slices.SortedFunc(slices.Values(grants), func(x, y Grant) int {
			return cmp.Or(cmp.Compare(x.Tag, y.Tag), cmp.Compare(x.Account, y.Account), cmp.Compare(x.Perm, y.Perm))
		})
	}
	return slices.Equal(sorted(a), sorted(b))
}

// Tick returns the resolution of a file system's times. It is taken from the change times, which no process can set.
func Tick(entries []*Entry) time.Duration {
	tick := time.Second
	for i := range entries {
		for entries[i].Changed.Nsec%int64(tick) != 0 {
			tick /= 10
		}
	}
	return tick
}

// Matching returns a function for List that skips what a pattern matches. A pattern without a slash matches base names.
func Matching(patterns []string) func(string) bool {
	return func(name string) bool {
		return slices.ContainsFunc(patterns, func(pattern string) bool {
			subject := name
			if !strings.Contains(pattern, "/") {
				subject = path.Base(name)
			}
			matched, _ := path.Match(pattern, subject) // a malformed pattern matches nothing
			return matched
		})
	}
}

// Listing is a tree's entries in the order of List. At converts one entry at a time, because a slice of Named would
// double the memory of a large tree.
type Listing struct {
	Len int
	At  func(i int) Named
}

// Compare reports each path at which the destination differs from the source.
func Compare(source, destination Listing, report func(path, difference string)) {
	for i, j := 0, 0; i < source.Len || j < destination.Len; {
		var ours, theirs Named
		if i < source.Len {
			ours = source.At(i)
		}
		if j < destination.Len {
			theirs = destination.At(j)
		}
		switch {
		case j == destination.Len || i < source.Len && order(ours.Path, theirs.Path) < 0:
			report(ours.Path, "missing on the destination")
			i++
		case i == source.Len || ours.Path != theirs.Path:
			report(theirs.Path, "exists only on the destination")
			j++
		default:
			if d := difference(&ours, &theirs); d != "" {
				report(ours.Path, d)
			}
			i, j = i+1, j+1
		}
	}
}

func difference(ours, theirs *Named) string {
	var found []string
	differ := func(what, a, b string) {
		if a != b {
			found = append(found, fmt.Sprintf("%s %s, but %s on the destination", what, a, b))
		}
	}
	differ("has mode", ours.Mode.String(), theirs.Mode.String())
	differ("belongs to", ours.User+":"+ours.Group, theirs.User+":"+theirs.Group)
	differ("links to", cmp.Or(ours.Link, "nothing"), cmp.Or(theirs.Link, "nothing"))
	differ("is a hard link to", cmp.Or(ours.HardLink, "nothing"), cmp.Or(theirs.HardLink, "nothing"))
	for _, x := range slices.Concat(ours.Xattrs, theirs.Xattrs) {
		a, b := ours.Xattr(x.Name), theirs.Xattr(x.Name)
		if a.Name != b.Name || a.Value != b.Value || !sameGrants(a.ACL, b.ACL) {
			found = append(found, "differs in attribute "+x.Name)
			break
		}
	}
	switch {
	case ours.Blocks == nil:
	case theirs.Blocks == nil:
		found = append(found, "has no contents on the destination")
	case ours.Size != theirs.Size:
		found = append(found, fmt.Sprintf("has %d bytes, but %d on the destination", ours.Size, theirs.Size))
	case !slices.Equal(ours.Blocks, theirs.Blocks):
		i := 0
		for i < min(len(ours.Blocks), len(theirs.Blocks)) && ours.Blocks[i] == theirs.Blocks[i] {
			i++
		}
		found = append(found, fmt.Sprintf("differs on the destination, first in MiB %d", i))
	}
	// A directory of the source gets a later time if an omitted entry or a fence changes in it.
	a, b := ours.Modified.time(), theirs.Modified.time()
	if len(found) == 0 && !a.Equal(b) && !(ours.Mode.IsDir() && a.After(b)) {
		differ("was modified at", a.UTC().Format(time.RFC3339Nano), b.UTC().Format(time.RFC3339Nano))
	}
	return strings.Join(found, ", and ")
}
