// Package docs holds the manual's pages, so that setup can install the ones that status names. It does not render them.
package docs

import "embed"

// Pages has the Markdown files, by their paths below this directory. Their names and content change between releases.
//
//go:embed *.md runbooks/*.md internals/*.md
var Pages embed.FS
