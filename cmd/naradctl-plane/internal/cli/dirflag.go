package cli

import (
	"context"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/config"
	"github.com/naradctl/naradctl-plane/internal/feature"
)

// dirFlag is the directory of a move. It stays nil unless it is given, and is empty for the agent's stores_dir.
type dirFlag struct{ value **string }

func (dirFlag) Type() string { return "path" }

func (f dirFlag) String() string {
	if *f.value == nil {
		return ""
	}
	return cluster.FormatDirectory(**f.value)
}

func (f dirFlag) Set(text string) error {
	if config.IsKeyword(text, cluster.DefaultDirectory) {
		*f.value = new("")
		return nil
	}
	*f.value = new(cluster.CleanDirectory(text))
	return cluster.ValidateDirectory(**f.value)
}

// checkDirectorySupport fails if needed is set and a controller would ignore the directory of a request.
func (a *app) checkDirectorySupport(ctx context.Context, needed bool) error {
	if !needed {
		return nil
	}
	return a.checkLevel(ctx, feature.MoveDirectory, "choosing the directory of a move")
}
