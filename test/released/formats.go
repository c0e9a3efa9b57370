package main

import (
	"bytes"
	"go/ast"
	"go/parser"
	"go/printer"
	"go/token"
	"path/filepath"
	"strings"
)

// Formats lists the constants that version stored data, as package.constant. Changing one requires a new golden set:
// `make golden`.
var Formats = []string{
	"fsm.NewestLevel",         // which fields and commands the state has
	"fsm.formatVersion",       // the state's key space
	"fsm.pebbleFormat",        // its database's files
	"fsm.snapshotMagic",       // streams between controllers, and the state in a backup
	"fsm.backupMagic",         // the backup file
	"fsm.backupFormat",        //
	"nodeagent.FormatVersion", // the agent's database: identity, journal, cached view
	"nodeagent.pebbleFormat",
	"nodeagent/dataplane.chunkFormat",   // the ingress queue
	"nodeagent/dataplane.receiptFormat", // held by consumers
	"nodeagent/partitionlog.frameVersion",
	"nodeagent/partitionlog.stateVersion",
	aheadFormat,
	"consensus/etcd.format",  // keys and records in etcd
	"transfer.markerVersion", // outbound markers
	"transfer.metaVersion",   // the part of a manifest that a promotion needs
}

// aheadFormat was added to store acknowledgements above a group's committed offset. Versions without it lose them.
const aheadFormat = "nodeagent/partitionlog.progressHeader"

// FormatsOf reads the source text of each constant from a tree. An old tree may lack some.
func FormatsOf(root string) (map[string]string, error) {
	out := map[string]string{}
	for _, name := range Formats {
		dot := strings.LastIndexByte(name, '.')
		value, err := constant(filepath.Join(root, name[:dot]), name[dot+1:])
		if err != nil {
			return nil, err
		}
		if value != "" {
			out[name] = value
		}
	}
	return out, nil
}

func constant(dir, name string) (string, error) {
	files, err := filepath.Glob(filepath.Join(dir, "*.go"))
	if err != nil {
		return "", err
	}
	for _, file := range files {
		fset := token.NewFileSet()
		tree, err := parser.ParseFile(fset, file, nil, parser.SkipObjectResolution)
		if err != nil {
			return "", err
		}
		for _, d := range tree.Decls {
			g, ok := d.(*ast.GenDecl)
			if !ok || g.Tok != token.CONST {
				continue
			}
			for _, s := range g.Specs {
				v := s.(*ast.ValueSpec)
				for i, n := range v.Names {
					if n.Name == name && i < len(v.Values) {
						var b bytes.Buffer
						err := printer.Fprint(&b, fset, v.Values[i])
						return b.String(), err
					}
				}
			}
		}
	}
	return "", nil
}
