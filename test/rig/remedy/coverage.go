package remedy

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// followedVariable names a directory with a file for each cause whose remedy was followed. Tests that rerun themselves
// in a child process inherit it.
const followedVariable = "CLUSTER_TEST_REMEDIES"

// Followed records that a test followed the remedy of a cause to recovery. Outside of Record it does nothing.
func Followed(cause string) error {
	dir := os.Getenv(followedVariable)
	if dir == "" {
		return nil
	}
	return os.WriteFile(filepath.Join(dir, cause), nil, 0o600)
}

// Record calls run, and returns the causes whose remedies this process and its children followed meanwhile.
func Record(run func()) (followed []string, err error) {
	dir, err := os.MkdirTemp("", "remedies-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	if err := os.Setenv(followedVariable, dir); err != nil {
		return nil, err
	}
	run()
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		followed = append(followed, e.Name())
	}
	return followed, errors.Join(err, os.Unsetenv(followedVariable))
}

// CheckCoverage returns an error if the remedy of a required cause was not followed, or if no cause is required.
func CheckCoverage(required, followed []string) error {
	if len(required) == 0 {
		return errors.New("no test listed the causes that need a remedy")
	}
	causes := slices.Compact(slices.Sorted(slices.Values(required)))
	missing := slices.DeleteFunc(causes, func(cause string) bool { return slices.Contains(followed, cause) })
	if len(missing) > 0 {
		return fmt.Errorf("no test that ran followed the remedy for %s", strings.Join(missing, ", "))
	}
	return nil
}
