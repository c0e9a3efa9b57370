package compose

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// sources returns the existing files that define the project: the Compose files and every file referenced from there.
// The references are followed here, because Compose's output omits some files. A path with a variable is left to Check
// on the destination.
func (p *project) sources() (found []string) {
	var visit func(path, base string, isCompose bool)
	visit = func(path, base string, isCompose bool) {
		if _, err := os.Stat(path); err != nil || slices.Contains(found, path) {
			return
		}
		found = append(found, path)
		if !isCompose {
			return
		}
		text, _ := os.ReadFile(path) // Compose has read it
		included, others := references(text)
		for _, other := range others {
			visit(absolute(base, other), "", false)
		}
		for _, other := range included {
			other = absolute(base, other)
			visit(other, filepath.Dir(other), true)
		}
	}
	for _, path := range p.files(p.dir) {
		visit(path, p.workDir(), true)
	}
	for _, path := range append(slices.Clone(p.EnvFiles), filepath.Join(p.WorkDir, ".env")) {
		visit(absolute(p.dir, path), "", false)
	}
	slices.Sort(found)
	return found
}

// references returns the Compose files and the other files that a Compose file reads, as it spells them.
func references(text []byte) (included, others []string) {
	var file struct {
		Include  []any
		Services map[string]map[string]any
	}
	_ = yaml.Unmarshal(text, &file) // it keeps what it could decode
	for _, entry := range file.Include {
		included = append(included, pathsIn(entry, "path")...)
		if object, ok := entry.(map[string]any); ok {
			others = append(others, pathsIn(object["env_file"], "path")...)
		}
	}
	for _, s := range file.Services {
		if object, ok := s["extends"].(map[string]any); ok {
			included = append(included, pathsIn(object, "file")...)
		}
		others = slices.Concat(others, pathsIn(s["env_file"], "path"), pathsIn(s["label_file"], "path"))
	}
	return included, others
}

// pathsIn returns the paths in a string, in an object's key, or in a list of either.
func pathsIn(value any, key string) (paths []string) {
	switch value := value.(type) {
	case string:
		if !strings.Contains(value, "$") {
			paths = append(paths, value)
		}
	case map[string]any:
		return pathsIn(value[key], key)
	case []any:
		for _, entry := range value {
			paths = append(paths, pathsIn(entry, key)...)
		}
	}
	return paths
}
