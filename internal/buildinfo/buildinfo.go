// Package buildinfo identifies this build. It does not describe stored formats or feature levels; see fsm.Level.
package buildinfo

import (
	"fmt"
	"runtime/debug"
)

// Version is set by the linker in released binaries.
var Version = "0.2.0-dev"

// Commit returns the source revision as a suffix for the version, or "" if the build did not record it.
func Commit() string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return ""
	}
	of := map[string]string{}
	for _, s := range info.Settings {
		of[s.Key] = s.Value
	}
	switch {
	case of["vcs.revision"] == "":
		return ""
	case of["vcs.modified"] == "true":
		return fmt.Sprintf(" (%.12s, changed)", of["vcs.revision"])
	}
	return fmt.Sprintf(" (%.12s)", of["vcs.revision"])
}
