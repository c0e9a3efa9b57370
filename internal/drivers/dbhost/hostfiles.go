package dbhost

import (
	"crypto/sha256"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/listen"
)

// FileRole classifies a file in a server's configuration by the file's effect on clients.
type FileRole string

// The roles that a comparison treats specially. Any other file has none.
const (
	Certificate FileRole = "certificate"
	PrivateKey  FileRole = "key"
)

// HostFile describes a file or directory that a server's configuration names, and that a move leaves behind.
type HostFile struct {
	Setting string   `json:"setting"`
	Path    string   `json:"path"`
	Role    FileRole `json:"role,omitempty"`
	Digest  string   `json:"digest"`
	// Subject names a Certificate for the operator.
	Subject string `json:"subject,omitempty"`
}

// HostFiles lists the files that a server uses outside the data directory. The source sends the list to the destination
// for comparison.
type HostFiles []HostFile

// Add records the file that a setting names, unless it moves with the data directory dir or the account cannot read it.
func (files *HostFiles) Add(a Account, dir, setting, path string, role FileRole) {
	if path == "" {
		return
	}
	if !filepath.IsAbs(path) {
		path = filepath.Join(dir, path)
	}
	if strings.HasPrefix(path, dir+"/") {
		// A file in the data directory moves with the data, and needs no record. The target of a link out of the
		// directory stays behind, so record the target.
		if path, _ = os.Readlink(path); !filepath.IsAbs(path) || strings.HasPrefix(path, dir+"/") {
			return
		}
	}
	if f, ok := (HostFile{Setting: setting, Path: path, Role: role}).read(a); ok {
		*files = append(*files, f)
	}
}

// read returns f with the digest and subject of this host's file at f.Path. ok is false if the file is unreadable.
func (f HostFile) read(a Account) (_ HostFile, ok bool) {
	content, ok := a.readTree(f.Path)
	f.Subject = ""
	if f.Role == Certificate {
		content, f.Subject = certificatesIn(content)
	}
	f.Digest = fmt.Sprintf("%x", sha256.Sum256(content))
	return f, ok
}

// readTree returns a regular file's content, or the names and digests of the regular files in a directory. ok is false
// if path is unreadable, or is of another type.
func (a Account) readTree(path string) (content []byte, ok bool) {
	readRegular := func(path string) ([]byte, bool) {
		if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
			return nil, false
		}
		content, err := a.ReadFile(path)
		return content, err == nil
	}
	if info, err := os.Stat(path); err != nil || !info.IsDir() {
		return readRegular(path)
	}
	var entries []os.DirEntry
	err := a.Do(func() (err error) {
		entries, err = os.ReadDir(path)
		return err
	})
	for _, entry := range entries {
		if text, ok := readRegular(filepath.Join(path, entry.Name())); ok {
			content = fmt.Appendf(content, "%q %x\n", entry.Name(), sha256.Sum256(text))
		}
	}
	return content, err == nil
}

// certificatesIn returns the chain in a PEM file, without comments and keys, and the name of its first certificate. It
// returns any other file unchanged.
func certificatesIn(text []byte) (chain []byte, subject string) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			continue
		}
		if chain == nil {
			sum := sha256.Sum256(block.Bytes)
			subject = fmt.Sprintf("SHA-256 %X…", sum[:4])
			if leaf, err := x509.ParseCertificate(block.Bytes); err == nil {
				subject = fmt.Sprintf("%.100q, %s", leaf.Subject, subject)
			}
		}
		chain = append(chain, block.Bytes...)
	}
	if chain == nil {
		return text, ""
	}
	return chain, subject
}

// Compare returns a warning for each of the source's files that has other content on this host. The drivers' own checks
// report a file that is missing.
func (files HostFiles) Compare(a Account) (notes []string) {
	var changed [][2]HostFile
	for _, source := range files {
		if local, ok := source.read(a); ok && local.Digest != source.Digest {
			changed = append(changed, [2]HostFile{source, local})
		}
	}
	newCertificate := slices.ContainsFunc(changed, func(pair [2]HostFile) bool { return pair[0].Role == Certificate })
	for _, pair := range changed {
		switch source, local := pair[0], pair[1]; {
		case source.Role == Certificate:
			which := ""
			if source.Subject != local.Subject {
				which = fmt.Sprintf(" (%s instead of %s)", local.Subject, source.Subject)
			}
			notes = append(notes, fmt.Sprintf("%sclients will get another certificate%s, because %s (%s) differs on "+
				"the new host: copy the certificate and its key there, or check that the clients accept the new one",
				listen.WarningPrefix, which, source.Path, source.Setting))
		case source.Role == PrivateKey && newCertificate: // the certificate's warning covers it
		default:
			notes = append(notes, fmt.Sprintf("%s%s (%s) differs on the new host, and does not move: copy it there, "+
				"unless that is intended", listen.WarningPrefix, source.Path, source.Setting))
		}
	}
	return notes
}
