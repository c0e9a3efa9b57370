package dbaudit

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// This file reads Redis's snapshots and append-only files. It claims nothing about a format that it does not know.

// HasKeys reports whether a snapshot is known to hold keys.
func HasKeys(path string) bool {
	f, _, err := openRegular(path)
	if err != nil {
		return false
	}
	defer f.Close()
	return selectsDatabase(bufio.NewReader(f))
}

// selectsDatabase reports whether a snapshot contains a database. Redis omits empty databases, so such a snapshot has
// keys.
func selectsDatabase(r *bufio.Reader) bool {
	const magicAndVersion, function, auxiliary, selectDatabase = 9, 0xF5, 0xFA, 0xFE
	head, _ := r.Peek(magicAndVersion)
	if !bytes.HasPrefix(head, []byte("REDIS")) && !bytes.HasPrefix(head, []byte("VALKEY")) {
		return false
	}
	for _, err := r.Discard(magicAndVersion); err == nil; {
		switch opcode, _ := r.ReadByte(); opcode {
		case auxiliary:
			err = errors.Join(skipString(r), skipString(r))
		case function:
			err = skipString(r)
		default:
			return opcode == selectDatabase
		}
	}
	return false
}

func skipString(r *bufio.Reader) error {
	const compressed = 3
	n, special, err := readLength(r)
	switch {
	case special && n == compressed:
		if n, _, err = readLength(r); err == nil {
			_, _, err = readLength(r) // the original length
		}
	case special:
		n = 1 << min(n, 2) // an integer
	}
	if err == nil {
		_, err = r.Discard(int(min(n, 1<<30)))
	}
	return err
}

// readLength reads an RDB length field. If special is set, n identifies a string encoding instead of a length.
func readLength(r *bufio.Reader) (n uint64, special bool, _ error) {
	first, err := r.ReadByte()
	var rest [8]byte
	switch {
	case err != nil, first < 0x40, first >= 0xC0:
		return uint64(first & 0x3F), first >= 0xC0, err
	case first < 0x80:
		rest[6] = first & 0x3F
		_, err = io.ReadFull(r, rest[7:])
	case first == 0x80:
		_, err = io.ReadFull(r, rest[4:])
	default:
		_, err = io.ReadFull(r, rest[:])
	}
	return binary.BigEndian.Uint64(rest[:]), false, err
}

// measureAOF returns the snapshot that a server with appendonly would load, if any, and how many bytes of append-only
// files it would accept.
func measureAOF(ctx context.Context, dir string, named redisFiles) (snapshot string, total int64, _ error) {
	manifest, err := readStart(filepath.Join(dir, named.LogDir, named.LogName+".manifest"), 1<<20)
	if errors.Is(err, fs.ErrNotExist) {
		if _, err := os.Lstat(filepath.Join(dir, named.LogName)); err == nil {
			return "", 0, nil // the format before Redis 7, which the first start converts
		}
		return named.Snapshot, 0, nil // the driver has the server load that before it enables appendonly
	}
	for line := range strings.Lines(string(manifest)) {
		words := strings.Fields(line) // file NAME seq NUMBER type TYPE
		if len(words) < 6 || words[0] != "file" || words[5] != "b" && words[5] != "i" || words[1][0] == '"' {
			continue
		}
		path := filepath.Join(named.LogDir, words[1])
		f, size, err := openRegular(filepath.Join(dir, path))
		if err != nil {
			return "", 0, err
		}
		if words[5] == "b" {
			snapshot = path
		} else {
			size = completeCommands(bufio.NewReaderSize(f, 64<<10))
		}
		total += size
		if err := errors.Join(f.Close(), ctx.Err()); err != nil {
			return "", 0, err
		}
	}
	return snapshot, total, err
}

// completeCommands returns the length of an append-only file without a torn command or an open transaction at its end.
func completeCommands(r *bufio.Reader) (complete int64) {
	var read int64
	// header reads a line such as "*3" or "$5".
	header := func(kind byte) (int, bool) {
		line, err := r.ReadSlice('\n')
		for ; err == nil && line[0] == '#'; line, err = r.ReadSlice('\n') { // a timestamp
			read += int64(len(line))
		}
		if read += int64(len(line)); err != nil || line[0] != kind {
			return 0, false
		}
		n, err := strconv.ParseUint(strings.TrimSpace(string(line[1:])), 10, 30)
		return int(n), err == nil
	}
	for inTransaction := false; ; {
		arguments, ok := header('*')
		for i := 0; ok && i < arguments; i++ {
			var n int
			if n, ok = header('$'); ok && i == 0 {
				name, _ := r.Peek(min(n, len("multi")+1))
				inTransaction = (inTransaction || bytes.EqualFold(name, []byte("multi"))) &&
					!bytes.EqualFold(name, []byte("exec"))
			}
			skipped, err := r.Discard(n + len("\r\n"))
			read, ok = read+int64(skipped), ok && err == nil
		}
		if !ok {
			return complete
		}
		if !inTransaction {
			complete = read
		}
	}
}
