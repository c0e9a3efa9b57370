// Package docs embeds the manual, from which setup installs the pages that the cluster status refers to. The package
// does not render pages.
package docs

import "embed"

// Pages has the Markdown files, by their paths below this directory. Their names and content change between releases.
//
//go:embed *.md runbooks/*.md internals/*.md
var Pages embed.FS
