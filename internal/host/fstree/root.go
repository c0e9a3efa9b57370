package fstree

import (
	"os"
)

// DescribeRoot returns the owner, mode, time and extended attributes of a directory.
func DescribeRoot(path string) (Entry, error) {
	d, err := Open(path)
	if err != nil {
		return Entry{}, err
	}
	defer d.Close()
	info, err := d.Lstat(".")
	if err != nil {
		return Entry{}, err
	}
	return NewReader(path).Describe(".", info)
}

// RestoreRoot durably gives a directory the metadata that DescribeRoot returned.
func RestoreRoot(path string, e Entry) error {
	d, err := Open(path)
	if err != nil {
		return err
	}
	defer d.Close()
	if err := newWriter(d).setMetadata(e); err != nil {
		return err
	}
	return d.Sync(".")
}

// ID tells a file from one that has replaced it. It survives renames and reboots.
type ID struct {
	Inode uint64 `json:"inode"`
	// Born is the creation time in Unix nanoseconds, or zero if it is unknown. File systems reuse inode numbers.
	Born int64 `json:"born,omitempty"`
}

// IDOf returns the ID of the file at path, without following a symbolic link.
func IDOf(path string) (ID, error) {
	info, err := os.Lstat(path)
	if err != nil {
		return ID{}, err
	}
	return ID{Inode: stat(info).Ino, Born: birthTime(path)}, nil
}
