// Command sbom prints the bill of materials of a binary, as CycloneDX 1.5.
//
//	sbom BINARY VERSION PACKAGE-LOCK
//
// It lists the Go modules that the binary records, and the npm packages that are bundled into its web console. The
// output has no time or serial number, so it is as reproducible as the binary.
package main

import (
	"bytes"
	"crypto/sha256"
	"debug/buildinfo"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

type component struct {
	Type       string     `json:"type"`
	Name       string     `json:"name"`
	Version    string     `json:"version"`
	PURL       string     `json:"purl,omitempty"`
	Hashes     []hash     `json:"hashes,omitempty"`
	Properties []property `json:"properties,omitempty"`
}

type hash struct {
	Algorithm string `json:"alg"`
	Content   string `json:"content"`
}

type property struct {
	Name  string `json:"name"`
	Value string `json:"value"`
}

func main() {
	if len(os.Args) != 4 {
		fmt.Fprintln(os.Stderr, "usage: sbom BINARY VERSION PACKAGE-LOCK")
		os.Exit(2)
	}
	if err := write(os.Args[1], os.Args[2], os.Args[3]); err != nil {
		fmt.Fprintln(os.Stderr, "sbom:", err)
		os.Exit(1)
	}
}

func write(binary, version, lockFile string) error {
	content, err := os.ReadFile(binary)
	if err != nil {
		return err
	}
	info, err := buildinfo.Read(bytes.NewReader(content))
	if err != nil {
		return fmt.Errorf("%s: %w", binary, err)
	}
	bundled, err := npmPackages(lockFile)
	if err != nil {
		return fmt.Errorf("%s: %w", lockFile, err)
	}
	product := component{
		Type: "application", Name: filepath.Base(binary), Version: version,
		Hashes: []hash{{"SHA-256", fmt.Sprintf("%x", sha256.Sum256(content))}},
	}
	out := json.NewEncoder(os.Stdout)
	out.SetIndent("", "  ")
	return out.Encode(map[string]any{
		"bomFormat": "CycloneDX", "specVersion": "1.5", "version": 1,
		"metadata":   map[string]any{"component": product},
		"components": append(goModules(info), bundled...),
	})
}

// purlEscapes encodes the characters of module paths, package names and versions that a package URL reserves.
var purlEscapes = strings.NewReplacer("@", "%40", "+", "%2B")

func library(ecosystem, name, version string) component {
	purl := "pkg:" + ecosystem + "/" + purlEscapes.Replace(name) + "@" + purlEscapes.Replace(version)
	return component{Type: "library", Name: name, Version: version, PURL: purl}
}

// goModules returns the standard library and the linked modules.
func goModules(info *buildinfo.BuildInfo) []component {
	all := []component{library("golang", "stdlib", strings.TrimPrefix(info.GoVersion, "go"))}
	for _, m := range info.Deps {
		if m.Replace != nil {
			m = m.Replace
		}
		c := library("golang", m.Path, m.Version)
		c.Properties = []property{{"go.sum", m.Sum}} // it covers a file tree, so it is no CycloneDX hash
		all = append(all, c)
	}
	return all
}

// npmPackages returns the packages of a lock file, except those that only development needs.
func npmPackages(lockFile string) (all []component, err error) {
	text, err := os.ReadFile(lockFile)
	if err != nil {
		return nil, err
	}
	var lock struct {
		Packages map[string]struct {
			Version string
			Dev     bool
		}
	}
	if err := json.Unmarshal(text, &lock); err != nil {
		return nil, err
	}
	const parent = "node_modules/"
	for _, path := range slices.Sorted(maps.Keys(lock.Packages)) {
		if at := strings.LastIndex(path, parent); at >= 0 && !lock.Packages[path].Dev {
			all = append(all, library("npm", path[at+len(parent):], lock.Packages[path].Version))
		}
	}
	return all, nil
}
