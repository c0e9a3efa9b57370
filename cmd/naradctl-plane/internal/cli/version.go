package cli

import (
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"

	"github.com/naradctl/naradctl-plane/internal/buildinfo"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
)

func (a *app) versionCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "version",
		Short:   "Print the version, and the commit that it was built from",
		Example: "  naradctl-plane version -o json",
		RunE: func(*cobra.Command, []string) error {
			commit := strings.Trim(buildinfo.Commit(), " ()")
			return a.printFields(map[string]any{"version": buildinfo.Version, "commit": commit}, func(w io.Writer) {
				cmdline.Fprintf(w, "naradctl-plane %s (%s)\n", buildinfo.Version, commit)
			})
		},
	}
	a.outputFlag(cmd)
	return cmd
}

// manCommand generates the man pages, for packagers.
func (a *app) manCommand() *cobra.Command {
	return &cobra.Command{
		Use:    "man DIRECTORY",
		Short:  "Write a manual page for each command",
		Hidden: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := os.MkdirAll(args[0], 0o755); err != nil {
				return err
			}
			root := cmd.Root()
			root.DisableAutoGenTag = true
			return doc.GenManTree(root, &doc.GenManHeader{
				Section: "1", Source: "naradctl-plane " + buildinfo.Version, Manual: "naradctl-plane",
			}, filepath.Clean(args[0]))
		},
	}
}
