package fstree

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
)

// Xattr is an extended attribute. A POSIX ACL is decoded, so that its users and groups travel by name.
type Xattr struct {
	Name  Name       `json:"name"`
	Value []byte     `json:"value,omitempty"`
	ACL   []ACLEntry `json:"acl,omitempty"`
}

// ACLEntry is one entry of a POSIX ACL. Account is set for named users and groups.
type ACLEntry struct {
	Tag     uint16 `json:"tag"`
	Perm    uint16 `json:"perm"`
	Account string `json:"account,omitempty"`
}

const (
	// maxXattrBytes is the kernel's limit for one value and for the list of names.
	maxXattrBytes = 64 << 10
	aclPrefix     = "system.posix_acl_"
	aclVersion    = 2
	aclHeaderSize = 4
	aclEntrySize  = 8
	aclNoID       = ^uint32(0)
)

// namedTags are the ACL tags whose entries carry an ID: ACL_USER and ACL_GROUP.
var namedTags = map[uint16]accountKind{0x02: userAccount, 0x08: groupAccount}

// hostXattrs are assigned by each host's security policy, and are neither copied nor removed.
var hostXattrs = []string{"security.selinux", "security.ima", "security.evm"}

// rawACLEntry is struct posix_acl_xattr_entry.
type rawACLEntry struct {
	Tag, Perm uint16
	ID        uint32
}

var xattrBuffers = sync.Pool{New: func() any { return new([maxXattrBytes]byte) }}

// listXattrs returns the sorted attribute names of path.
func listXattrs(path string) ([]string, error) {
	buf := xattrBuffers.Get().(*[maxXattrBytes]byte)
	defer xattrBuffers.Put(buf)
	// Ask for the size first: the kernel allocates the whole buffer, and most files have no attributes.
	n, err := unix.Llistxattr(path, nil)
	if err == nil && n > 0 {
		n, err = unix.Llistxattr(path, buf[:])
	}
	if errors.Is(err, errors.ErrUnsupported) || err == nil && n == 0 {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("list the extended attributes of %q: %w", path, err)
	}
	names := strings.Split(string(buf[:n-1]), "\x00")
	slices.Sort(names)
	return slices.DeleteFunc(names, func(name string) bool { return slices.Contains(hostXattrs, name) }), nil
}

func (r *Reader) xattrs(path string) ([]Xattr, error) {
	names, err := listXattrs(path)
	if err != nil {
		return nil, err
	}
	buf := xattrBuffers.Get().(*[maxXattrBytes]byte)
	defer xattrBuffers.Put(buf)
	var out []Xattr
	for _, name := range names {
		n, err := unix.Lgetxattr(path, name, buf[:])
		if errors.Is(err, unix.ENODATA) {
			continue // removed since it was listed
		}
		if err != nil {
			return nil, fmt.Errorf("read attribute %q of %q: %w", name, path, err)
		}
		x := Xattr{Name: Name(name)}
		if !strings.HasPrefix(name, aclPrefix) {
			x.Value = slices.Clone(buf[:n])
		} else if x.ACL, err = decodeACL(buf[:n], r.accounts); err != nil {
			return nil, fmt.Errorf("read the ACL of %q: %w", path, err)
		}
		out = append(out, x)
	}
	return out, nil
}

// setXattrs replaces the attributes of path. That includes removing an ACL inherited from the tree's location.
func (w writer) setXattrs(path string, want []Xattr) error {
	have, err := listXattrs(path)
	if err != nil {
		return err
	}
	for _, name := range have {
		if err := unix.Lremovexattr(path, name); err != nil {
			return fmt.Errorf("remove attribute %q: %w", name, err)
		}
	}
	// In reverse order, user attributes come before an ACL that may take away the permission to write them.
	for _, x := range slices.Backward(want) {
		if x.ACL != nil {
			if x.Value, err = encodeACL(x.ACL, w.accounts); err != nil {
				return err
			}
		}
		if err := unix.Lsetxattr(path, string(x.Name), x.Value, 0); err != nil {
			return fmt.Errorf("set attribute %q: %w", x.Name, err)
		}
	}
	return nil
}

func decodeACL(value []byte, a *accounts) ([]ACLEntry, error) {
	if len(value)%aclEntrySize != aclHeaderSize || binary.LittleEndian.Uint32(value) != aclVersion {
		return nil, errors.New("unknown ACL format")
	}
	raw := make([]rawACLEntry, len(value)/aclEntrySize)
	if _, err := binary.Decode(value[aclHeaderSize:], binary.LittleEndian, raw); err != nil {
		return nil, err
	}
	acl := make([]ACLEntry, len(raw))
	for i, e := range raw {
		acl[i] = ACLEntry{Tag: e.Tag, Perm: e.Perm}
		if kind, named := namedTags[e.Tag]; named {
			name, err := a.name(kind, e.ID)
			if err != nil {
				return nil, err
			}
			acl[i].Account = name
		}
	}
	return acl, nil
}

func encodeACL(acl []ACLEntry, a *accounts) (_ []byte, err error) {
	raw := make([]rawACLEntry, len(acl))
	for i, e := range acl {
		raw[i] = rawACLEntry{Tag: e.Tag, Perm: e.Perm, ID: aclNoID}
		if kind, named := namedTags[e.Tag]; named {
			if raw[i].ID, err = a.id(kind, e.Account); err != nil {
				return nil, err
			}
		}
	}
	slices.SortFunc(raw, func(x, y rawACLEntry) int {
		return cmp.Or(cmp.Compare(x.Tag, y.Tag), cmp.Compare(x.ID, y.ID))
	})
	return binary.Append(binary.LittleEndian.AppendUint32(nil, aclVersion), binary.LittleEndian, raw)
}
