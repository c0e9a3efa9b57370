package fstree

import (
	"io/fs"

	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/test/planted/trigger"
)

// The owner is changed last, which clears the setuid bit. The service is busy on the destination.
//
//planted:bug writer-changes-owner-last busy-tree aimed
//planted:wrap writer.setMetadata
func changeOwnerLast(w writer, e Entry) error {
	if err := w.realSetMetadata(e); err != nil {
		return err
	}
	info, err := w.dir.Lstat(string(e.Path))
	trigger.Must(err)
	if info.Mode&fs.ModeSetuid != 0 {
		trigger.Fire()
	}
	return unix.Fchownat(w.dir.fd, string(e.Path), int(info.UID), int(info.GID), unix.AT_SYMLINK_NOFOLLOW)
}
