package cli

import (
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/naradctl/naradctl-plane/internal/config"
)

// keywordFlags maps flags to the values that they accept in any letter case. An empty list stands for every value.
var keywordFlags = map[string][]string{
	"output": {}, "backend": {}, "store": {}, "log-level": {}, "log-format": {}, "format": {"json", "text"},
}

// normalizeFlags gives the flags of cmd and its subcommands the value syntax of the configuration file.
func normalizeFlags(cmd *cobra.Command) {
	normalize := func(f *pflag.Flag) {
		config.NormalizeFlag(f)
		if keywords, ok := keywordFlags[f.Name]; ok {
			config.AcceptAnyCase(f, keywords...)
		}
	}
	cmd.Flags().VisitAll(normalize)
	cmd.PersistentFlags().VisitAll(normalize)
	for _, sub := range cmd.Commands() {
		normalizeFlags(sub)
	}
}
