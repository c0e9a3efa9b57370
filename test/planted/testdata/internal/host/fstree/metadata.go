package fstree

import (
	"io/fs"
	"iter"
	"path/filepath"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/test/planted/trigger"
)

// The bugs in reading affect every user of this package, on both hosts.

// describeEdited is the real Describe with other metadata.
func describeEdited(r *Reader, path string, info Info, edit func(*Attrs)) (Entry, error) {
	e, err := r.realDescribe(path, info)
	if err == nil {
		before := e.Attrs.key()
		e.Attrs = new(*e.Attrs)
		if edit(e.Attrs); e.Attrs.key() != before {
			trigger.Fire()
		}
	}
	return e, err
}

// The setgid bit is not read.
//
//planted:bug reader-drops-setgid tree blind
//planted:wrap Reader.Describe
func dropSetgid(r *Reader, path string, info Info) (Entry, error) {
	return describeEdited(r, path, info, func(a *Attrs) { a.Mode &^= fs.ModeSetgid })
}

// Hard links are not recognized, so they arrive as separate files.
//
//planted:bug reader-splits-hard-links tree blind
//planted:wrap Reader.Describe
func splitHardLinks(r *Reader, path string, info Info) (Entry, error) {
	return describeEdited(r, path, info, func(a *Attrs) { a.HardLink = "" })
}

// The target of a symbolic link loses its directories.
//
//planted:bug reader-shortens-link tree blind
//planted:wrap Reader.readLink
func shortenLink(r *Reader, path string) (Name, error) {
	target, err := r.realReadLink(path)
	trigger.Fire()
	return Name(filepath.Base(string(target))), err
}

// User attributes are not listed.
//
//planted:bug reader-skips-attributes tree blind
//planted:wrap listXattrs
func skipAttributes(path string) ([]string, error) {
	names, err := realListXattrs(path)
	kept := slices.DeleteFunc(names, func(name string) bool { return strings.HasPrefix(name, "user.") })
	if len(kept) < len(names) {
		trigger.Fire()
	}
	return kept, err
}

// The first hole of a file is taken to reach its end, so the data after it is neither hashed nor copied.
//
//planted:bug reader-extends-hole tree blind
//planted:wrap Holes
func extendHole(f Descriptor, size, align int64) iter.Seq2[int64, int64] {
	return func(yield func(from, to int64) bool) {
		for from := range realHoles(f, size, align) {
			trigger.Fire()
			yield(from, size/align*align)
			return
		}
	}
}

// ACLs are not set, so the group bits of the mode grant what the mask only limited.
//
//planted:bug writer-drops-acl tree blind
//planted:wrap writer.setXattrs
func dropACL(w writer, path string, want []Xattr) error {
	kept := slices.DeleteFunc(slices.Clone(want), func(x Xattr) bool { return x.ACL != nil })
	if len(kept) < len(want) {
		trigger.Fire()
	}
	return w.realSetXattrs(path, kept)
}

// A symbolic link keeps the agent as its owner.
//
//planted:bug writer-skips-link-owner owned-tree blind
//planted:wrap writer.setMetadata
func skipLinkOwner(w writer, e Entry) error {
	if e.Link != "" {
		e.Attrs = new(*e.Attrs)
		e.User, e.Group = "root", "root"
		trigger.Fire()
	}
	return w.realSetMetadata(e)
}

// The modification times of files lose their fractions.
//
//planted:bug writer-rounds-times tree blind
//planted:wrap writer.setMetadata
func roundTimes(w writer, e Entry) error {
	if e.HasContent() && e.ModTime.nsec != 0 {
		e.ModTime.nsec = 0
		trigger.Fire()
	}
	return w.realSetMetadata(e)
}
