package fstree

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

func TestFileReadsAsAnOSFileDoes(t *testing.T) {
	path, content := filepath.Join(t.TempDir(), "file"), []byte("0123456789")
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
	oracle, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer oracle.Close()
	f, info, err := OpenRegular(path)
	if err != nil || info.Size != int64(len(content)) {
		t.Fatalf("size %d, %v", info.Size, err)
	}
	for off := range info.Size + 2 {
		for length := range info.Size + 2 {
			got, want := make([]byte, length), make([]byte, length)
			n, err := f.ReadAt(got, off)
			wantN, wantErr := oracle.ReadAt(want, off)
			if n != wantN || err != wantErr || !bytes.Equal(got, want) {
				t.Errorf("%d bytes at %d: got %q, %v, want %q, %v", length, off, got[:n], err, want[:wantN], wantErr)
			}
		}
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := f.ReadAt(make([]byte, 1), 0); !errors.Is(err, unix.EBADF) {
		t.Errorf("a read after Close: %v", err)
	}
}

func TestAnythingButARegularFileHasVanished(t *testing.T) {
	dir := t.TempDir()
	in := func(name string) string { return filepath.Join(dir, name) }
	err := errors.Join(os.WriteFile(in("file"), nil, 0o600), os.Symlink("file", in("link")),
		unix.Mkfifo(in("pipe"), 0o600), os.Mkdir(in("directory"), 0o700))
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"link", "pipe", "directory", "missing", "file/below"} {
		if _, _, err := OpenRegular(in(name)); !Vanished(err) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
