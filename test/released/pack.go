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
	"time"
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
			if err != nil || d.Type() == fs.ModeSocket { // a killed agent leaves its socket
				return err
			}
			rel, err := filepath.Rel(dir, path)
			if err != nil {
				return err
			}
			return packEntry(t, path, rel)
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

func packEntry(t *tar.Writer, path, name string) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	h := &tar.Header{Typeflag: tar.TypeDir, Name: name + "/", Mode: int64(info.Mode().Perm()),
		ModTime: info.ModTime(), Format: tar.FormatPAX}
	if info.IsDir() {
		return t.WriteHeader(h)
	}
	content, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	cut := bytes.TrimRight(content, "\x00")
	h.Typeflag, h.Name, h.Size = tar.TypeReg, name, int64(len(cut))
	h.PAXRecords = map[string]string{sizeKey: strconv.Itoa(len(content))}
	if err := t.WriteHeader(h); err != nil {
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
	times := map[string]time.Time{} // set last, because creating an entry changes its directory's time
	for t := tar.NewReader(z); ; {
		h, err := t.Next()
		if errors.Is(err, io.EOF) {
			break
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
		if err := errors.Join(err, os.Chmod(path, fs.FileMode(h.Mode))); err != nil {
			return err
		}
		if h.ModTime.Unix() > 0 { // older sets have no times
			times[path] = h.ModTime
		}
	}
	for path, modified := range times {
		if err := os.Chtimes(path, modified, modified); err != nil {
			return err
		}
	}
	return nil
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
