package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
)

// sizeKey stores a file's original size. Trailing zeros are not archived, because logs are preallocated.
const sizeKey = "NARADCTL.size"

// pack writes the named entries of a directory as an archive.
func pack(file, dir string, names []string) error {
	var b bytes.Buffer
	z, err := gzip.NewWriterLevel(&b, gzip.BestCompression)
	if err != nil {
		return err
	}
	t := tar.NewWriter(z)
	for _, name := range names {
		err := filepath.WalkDir(filepath.Join(dir, name), func(path string, d fs.DirEntry, err error) error {
			if err != nil {
				return err
			}
			rel, err := filepath.Rel(dir, path)
			if err != nil || d.IsDir() {
				return errors.Join(err, t.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: rel + "/", Mode: 0o755}))
			}
			return packFile(t, path, rel)
		})
		if err != nil {
			return err
		}
	}
	if err := errors.Join(t.Close(), z.Close()); err != nil {
		return err
	}
	return os.WriteFile(file, b.Bytes(), 0o644)
}

func packFile(t *tar.Writer, path, name string) error {
	content, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	cut := bytes.TrimRight(content, "\x00")
	err = t.WriteHeader(&tar.Header{
		Typeflag: tar.TypeReg, Name: name, Mode: 0o600, Size: int64(len(cut)), Format: tar.FormatPAX,
		PAXRecords: map[string]string{sizeKey: strconv.Itoa(len(content))},
	})
	if err != nil {
		return err
	}
	_, err = t.Write(cut)
	return err
}

// unpack restores what pack wrote; zeros at the end of files are holes.
func unpack(file, dir string) error {
	f, err := os.Open(file)
	if err != nil {
		return err
	}
	defer f.Close()
	z, err := gzip.NewReader(f)
	if err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}
	for t := tar.NewReader(z); ; {
		h, err := t.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("%s: %w", file, err)
		}
		path := filepath.Join(dir, filepath.FromSlash(h.Name))
		if h.Typeflag == tar.TypeDir {
			err = os.MkdirAll(path, 0o755)
		} else {
			err = unpackFile(t, path, h)
		}
		if err != nil {
			return err
		}
	}
}

func unpackFile(r io.Reader, path string, h *tar.Header) error {
	size, err := strconv.ParseInt(h.PAXRecords[sizeKey], 10, 64)
	if err != nil {
		return fmt.Errorf("%s: %w", h.Name, err)
	}
	f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, r)
	return errors.Join(err, f.Truncate(size), f.Close())
}
