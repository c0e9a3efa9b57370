// Package fstree reads and reproduces the structure and metadata of a directory tree: file types, permissions,
// owners, modification times, hard links, extended attributes and POSIX ACLs. It also finds holes and batches fsyncs.
//
// It does not copy or compare file contents. Access times, inode flags and SELinux labels are not reproduced.
package fstree

import (
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"reflect"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/naradctl/naradctl-plane/internal/delta"
)

const (
	// MaxEntries is the largest number of files, directories and links in a tree.
	MaxEntries = 1_100_000
	// MaxPath is the longest relative path in bytes. The rest of PATH_MAX is left for the tree's location.
	MaxPath = 3072

	specialBits = fs.ModeSetuid | fs.ModeSetgid | fs.ModeSticky
)

// Entry describes one name in a tree. Its JSON form is exchanged between releases.
type Entry struct {
	// Path is relative to the root, which is ".".
	Path Name `json:"path"`
	// ModTime is zero if the time is not reproduced.
	ModTime Time `json:"mtime,omitzero"`
	*Attrs
}

// Attrs is the rest of an Entry. It is immutable, and shared between entries to save memory.
type Attrs struct {
	Mode fs.FileMode `json:"mode"`
	// User and Group are names, because numeric IDs differ between hosts. An ID without a name stays numeric.
	User  string `json:"user,omitempty"`
	Group string `json:"group,omitempty"`
	// Link is the target of a symbolic link.
	Link Name `json:"link,omitempty"`
	// HardLink is the path of an earlier entry with the same inode.
	HardLink Name    `json:"hard_link,omitempty"`
	Xattrs   []Xattr `json:"xattrs,omitempty"`
	// Allocation is neither set by a Reader nor applied by a Mirror, because they open no files.
	Allocation Allocation `json:"allocation,omitempty"`
}

// Order sorts entries as a walk visits them.
var Order = delta.Order[Entry, Name]{Key: func(e *Entry) Name { return e.Path }, Compare: ComparePaths}

// Equal reports whether two entries describe the same thing.
func (e *Entry) Equal(other *Entry) bool {
	a, b := e.Attrs, other.Attrs
	return e.Path == other.Path && e.ModTime == other.ModTime &&
		(a == b || a.key() == b.key() && sameXattrs(a.Xattrs, b.Xattrs))
}

func sameXattrs(a, b []Xattr) bool { return len(a)+len(b) == 0 || reflect.DeepEqual(a, b) }

// attrsKey is Attrs without the extended attributes.
type attrsKey struct {
	mode           fs.FileMode
	user, group    string
	link, hardLink Name
	allocation     Allocation
}

func (a *Attrs) key() attrsKey {
	return attrsKey{a.Mode, a.User, a.Group, a.Link, a.HardLink, a.Allocation}
}

// Interner lets entries share equal Attrs.
type Interner map[attrsKey]*Attrs

// Intern returns the shared copy of a.
func (in Interner) Intern(a Attrs) *Attrs {
	if old := in[a.key()]; old != nil && sameXattrs(a.Xattrs, old.Xattrs) {
		return old
	}
	shared := new(a)
	in[a.key()] = shared
	return shared
}

// CheckCount returns an *UnsupportedError if a tree of n entries exceeds MaxEntries.
func CheckCount(n int) error {
	if n > MaxEntries {
		return unsupported("the partition has more than %d files and directories: split it or omit some", MaxEntries)
	}
	return nil
}

// HasContent reports whether the entry is a file whose bytes must be copied.
func (e Entry) HasContent() bool { return e.Mode.IsRegular() && e.HardLink == "" }

// Extended names a property of the entry beyond its owner, permission bits and time, or returns "".
func (e Entry) Extended() string {
	switch {
	case e.HardLink != "":
		return "is a hard link"
	case len(e.Xattrs) > 0:
		return "has an ACL or extended attributes"
	case e.Mode&specialBits != 0:
		return "has a setuid, setgid or sticky bit"
	case e.Mode&fs.ModeNamedPipe != 0:
		return "is a named pipe"
	case !utf8.ValidString(string(e.Path)) || !utf8.ValidString(string(e.Link)):
		return "has a name that is not UTF-8"
	}
	return ""
}

// Name is a file or attribute name, which may contain any byte except NUL. A JSON string cannot hold invalid UTF-8,
// so such a name is encoded as a NUL followed by its bytes in base64.
type Name string

// MarshalText implements encoding.TextMarshaler.
func (n Name) MarshalText() ([]byte, error) {
	if utf8.ValidString(string(n)) {
		return []byte(n), nil
	}
	return base64.StdEncoding.AppendEncode([]byte{0}, []byte(n)), nil
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (n *Name) UnmarshalText(text []byte) (err error) {
	if len(text) > 0 && text[0] == 0 {
		text, err = base64.StdEncoding.AppendDecode(nil, text[1:])
	}
	*n = Name(text)
	return err
}

// Time is a file time. Its text has a fixed number of fractional digits, so that the size of a listing does not vary
// with the times in it.
type Time struct {
	sec  int64
	nsec int32
	set  bool
}

// TimeOf returns the time with the given Unix seconds and nanoseconds.
func TimeOf(sec, nsec int64) Time { return Time{sec, int32(nsec), true} }

// IsZero reports whether the time is absent.
func (t Time) IsZero() bool { return !t.set }

// Time converts the time.
func (t Time) Time() time.Time { return time.Unix(t.sec, int64(t.nsec)) }

// MarshalText implements encoding.TextMarshaler.
func (t Time) MarshalText() ([]byte, error) {
	return fmt.Appendf(nil, "%d.%09d", t.sec, t.nsec), nil
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (t *Time) UnmarshalText(text []byte) error {
	whole, fraction, _ := strings.Cut(string(text), ".")
	sec, secErr := strconv.ParseInt(whole, 10, 64)
	nsec, nsecErr := strconv.ParseInt(fraction, 10, 32)
	*t = TimeOf(sec, nsec)
	return errors.Join(secErr, nsecErr)
}

// UnsupportedError reports an entry that cannot be reproduced on another host.
type UnsupportedError struct{ message string }

func (e *UnsupportedError) Error() string { return e.message }

// unsupported returns an *UnsupportedError whose message is valid UTF-8, as protobuf requires.
func unsupported(format string, args ...any) error {
	return &UnsupportedError{strings.ToValidUTF8(fmt.Sprintf(format, args...), "?")}
}
