// Package buildinfo identifies this build. It does not describe stored formats or feature levels; see fsm.Level.
package buildinfo

import (
	_ "embed"
	"fmt"
	"runtime/debug"
	"strings"
)

// Version is set by the linker in released binaries.
var Version = "0.10.0-dev"

// linkedCommit is set by the Makefile, because Go records no commit in a git worktree or with -buildvcs=false.
var linkedCommit string

// archivedCommit is filled in by git archive.
//
//go:embed archive.txt
var archivedCommit string

// Commit returns the source revision as a suffix for the version.
func Commit() string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		info = &debug.BuildInfo{}
	}
	return " (" + describe(info, linkedCommit, archivedCommit) + ")"
}

func describe(info *debug.BuildInfo, linked, archived string) string {
	settings := map[string]string{}
	for _, s := range info.Settings {
		settings[s.Key] = s.Value
	}
	commit, modified := strings.CutSuffix(linked, "-dirty")
	if commit == "" {
		commit, modified = settings["vcs.revision"], settings["vcs.modified"] == "true"
	}
	switch {
	case !strings.HasPrefix(archived, "$"):
		return fmt.Sprintf("%.12s", archived)
	case modified:
		return fmt.Sprintf("%.12s, changed", commit)
	case commit != "":
		return fmt.Sprintf("%.12s", commit)
	case strings.HasPrefix(info.Main.Version, "v"):
		return info.Main.Version
	}
	return "commit unknown"
}
