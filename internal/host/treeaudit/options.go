package treeaudit

import "github.com/naradctl/naradctl-plane/internal/host/textfile"

// Options are the keys of an exec store's file that decide what a move must preserve. The audit parses the keys
// independently, because a parsing mistake shared with the driver would go undetected.
type Options struct {
	// NumericOwners means that owners keep their IDs instead of their names.
	NumericOwners bool
	// Omitted are the patterns of the files that need not arrive.
	Omitted []string
}

// ReadOptions reads an exec store's file. It leaves the validation of other keys to the driver.
func ReadOptions(path string) (*Options, error) {
	var file struct {
		NumericOwners bool                `yaml:"numeric_owners"`
		Files         map[string][]string `yaml:"files"`
		Others        map[string]any      `yaml:",inline"`
	}
	if err := textfile.DecodeYAML(path, &file); err != nil {
		return nil, err
	}
	return &Options{NumericOwners: file.NumericOwners, Omitted: file.Files["omitted"]}, nil
}
