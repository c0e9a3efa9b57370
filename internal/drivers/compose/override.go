package compose

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// overrideHeader begins a generated override file, and identifies it.
const overrideHeader = "# This file of naradctl-plane replaces volumes with directories of the project.\n"

// The files that Compose reads if it is given none, in the order of its preference.
var (
	composeNames  = []string{"compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"}
	overrideNames = []string{
		"compose.override.yml", "compose.override.yaml", "docker-compose.override.yml", "docker-compose.override.yaml",
	}
)

func findComposeFile(dir string) string { return firstExisting(dir, composeNames) }
func findOverride(dir string) string    { return firstExisting(dir, overrideNames) }

func firstExisting(dir string, names []string) string {
	for _, name := range names {
		if _, err := os.Stat(filepath.Join(dir, name)); err == nil {
			return filepath.Join(dir, name)
		}
	}
	return ""
}

func isGenerated(path string) bool {
	text, err := os.ReadFile(path)
	return err == nil && bytes.HasPrefix(text, []byte(overrideHeader))
}

// overridePath returns the override file that plain Compose commands would read in the project's directory. The result
// is "" if Compose would skip the override file, or if the user wrote the file.
func (p *project) overridePath() string {
	dir := p.workDir()
	main, override := findComposeFile(dir), findOverride(dir)
	env, _ := os.ReadFile(filepath.Join(dir, ".env")) // it is optional
	selectsFiles := slices.ContainsFunc(strings.Split(string(env), "\n"), func(line string) bool {
		line = strings.TrimPrefix(strings.Trim(line, " \t\ufeff"), "export ")
		return strings.HasPrefix(line, "COMPOSE_FILE")
	})
	others := slices.DeleteFunc(p.files(p.dir), func(path string) bool { return path == main || path == override })
	switch {
	case main == "" || dir != p.dir || selectsFiles || len(others) > 0 || override != "" && !isGenerated(override):
		return ""
	case override != "":
		return override
	}
	extension := filepath.Ext(main)
	return strings.TrimSuffix(main, extension) + ".override" + extension
}

// bind replaces whatever a service mounts at target. Compose merges the mounts of several files by their targets.
type bind struct {
	service string
	// source is relative to the project's working directory.
	source, target string
	readOnly       bool
}

type overrideFile struct {
	Services map[string]overrideService `yaml:"services"`
	Others   map[string]any             `yaml:",inline"`
}

type overrideService struct {
	Volumes []any          `yaml:"volumes,omitempty"`
	Others  map[string]any `yaml:",inline"`
}

type overrideMount struct {
	Type     string `yaml:"type"`
	Source   string `yaml:"source"`
	Target   string `yaml:"target"`
	ReadOnly bool   `yaml:"read_only,omitempty"`
}

// addBinds returns a Compose file that has the binds, and everything in the existing one, which may be empty.
func addBinds(existing []byte, binds []bind) (string, error) {
	file := overrideFile{Services: map[string]overrideService{}}
	if err := yaml.Unmarshal(existing, &file); err != nil {
		return "", err
	}
	escape := strings.NewReplacer("$", "$$").Replace
	for _, b := range binds {
		s := file.Services[b.service]
		s.Volumes = append(s.Volumes, overrideMount{"bind", "./" + escape(b.source), escape(b.target), b.readOnly})
		file.Services[b.service] = s
	}
	var text strings.Builder
	encoder := yaml.NewEncoder(&text)
	encoder.SetIndent(2)
	if err := encoder.Encode(file); err != nil {
		return "", err
	}
	err := encoder.Close()
	return text.String(), err
}
