package driver

import (
	"path"

	"github.com/naradctl/naradctl-plane/test/planted/trigger"
)

// The directories of a pattern are ignored, so it omits files of that name everywhere.
//
//planted:bug pattern-ignores-directory tree aimed
//planted:wrap Files.IsOmitted
func ignorePatternDirectory(f Files, file string) bool {
	var loose Files
	for _, pattern := range f.Omitted {
		loose.Omitted = append(loose.Omitted, path.Base(pattern))
	}
	omitted := loose.realIsOmitted(file)
	if omitted && !f.realIsOmitted(file) {
		trigger.Fire()
	}
	return omitted
}
