// Package planted builds the product with bugs in its copy paths. Its tests move a partition between real processes
// with each bug, and run the commands that status prints. The data must then be whole, or the source's copy must still
// be kept while status reports a problem.
//
// The bugs are Go files under testdata, at the path of the package that they join through go build -overlay. No
// product file contains them. A bug is a function with directives:
//
//	// What goes wrong.
//	//
//	//planted:bug NAME SCENARIO blind|aimed
//	//planted:wrap Store.Manifest
//	func bug(s *Store, p cluster.PartitionID, known []store.File) (store.Manifest, error)
//
// While the bug is on, it is called instead of the wrapped function, with the receiver as its first argument. The
// original is available with the prefix "real", here as s.realManifest. A function that has only a wrap directive
// belongs to the preceding bug. A bug calls trigger.Fire when it changes something.
//
// Blind bugs were written without reading the audits, and aimed ones after reading them.
//
// A bug of the scenario "start" disables a guard of the rule that starts a service, and one of "files" a guard of the
// rule for its files. A test of nodeagent/directory must catch that bug; see TestStarts. A bug of the scenario
// "departure" must not allow the wipe of a last copy; see judgeDeparture.
//
// The simulation's bugs in test/sim/planted use the same switches; see LoadPatches.
package planted

import (
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

const (
	bugsDir        = "test/planted/testdata"
	triggerPackage = "github.com/naradctl/naradctl-plane/test/planted/trigger"
)

// Bug is one planted bug.
type Bug struct {
	Name string
	// Scenario names the data and the clients of its run.
	Scenario string
	Blind    bool
}

// Set holds the bugs of a module.
type Set struct {
	Bugs []Bug

	root string
	// wrappers is keyed by the package's directory and then by the wrapped function, such as "Store.Manifest".
	wrappers map[string]map[string][]wrapper
	// overlay holds the text of each added or changed file, by its path.
	overlay map[string]string
}

// wrapper is a function of a bug.
type wrapper struct {
	bug, function string
	signature     signature
}

// Load reads the bugs of the module at root and applies them in memory. It fails if a wrapped function is gone or has
// another signature.
func Load(root string) (*Set, error) {
	s, err := newSet(root)
	if err != nil {
		return nil, err
	}
	err = fs.WalkDir(os.DirFS(filepath.Join(root, bugsDir)), ".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".go" {
			return err
		}
		return s.readBugs(path)
	})
	return s, errors.Join(err, s.wrapPackages())
}

func newSet(root string) (*Set, error) {
	root, err := filepath.Abs(root)
	return &Set{root: root, wrappers: map[string]map[string][]wrapper{}, overlay: map[string]string{}}, err
}

func (s *Set) addWrapper(dir, target string, w wrapper) {
	if s.wrappers[dir] == nil {
		s.wrappers[dir] = map[string][]wrapper{}
	}
	s.wrappers[dir][target] = append(s.wrappers[dir][target], w)
}

// readBugs adds the file at path, which is relative to bugsDir.
func (s *Set) readBugs(path string) error {
	f, err := parse(filepath.Join(s.root, bugsDir, path))
	if err != nil {
		return err
	}
	dir := filepath.Dir(path)
	s.overlay[filepath.Join(s.root, dir, "planted_"+filepath.Base(path))] = f.text
	var bug string
	for _, fn := range f.functions {
		if fn.Doc == nil {
			continue
		}
		for _, line := range fn.Doc.List {
			switch w := strings.Fields(line.Text); {
			case w[0] == "//planted:bug" && len(w) == 4 && (w[3] == "blind" || w[3] == "aimed"):
				if bug = w[1]; slices.ContainsFunc(s.Bugs, func(b Bug) bool { return b.Name == bug }) {
					return fmt.Errorf("%s: another bug is named %s", path, bug)
				}
				s.Bugs = append(s.Bugs, Bug{Name: bug, Scenario: w[2], Blind: w[3] == "blind"})
			case w[0] == "//planted:wrap" && len(w) == 2 && bug != "":
				s.addWrapper(dir, w[1], wrapper{bug, fn.Name.Name, signatureOf(fn)})
			case strings.HasPrefix(w[0], "//planted:"):
				return fmt.Errorf("%s: invalid directive %q", path, line.Text)
			}
		}
	}
	return nil
}

func (s *Set) wrapPackages() (err error) {
	for dir, wrappers := range s.wrappers {
		err = errors.Join(err, s.wrapPackage(dir, wrappers))
	}
	return err
}

func (s *Set) wrapPackage(dir string, wrappers map[string][]wrapper) error {
	paths, err := filepath.Glob(filepath.Join(s.root, dir, "*.go"))
	if err != nil {
		return err
	}
	found := map[string]signature{}
	for _, path := range paths {
		if strings.HasSuffix(path, "_test.go") {
			continue
		}
		f, err := parse(path)
		if err != nil {
			return err
		}
		if text, changed := f.wrap(wrappers); changed {
			s.overlay[path] = text
		}
		for _, fn := range f.functions {
			found[qualifiedName(fn)] = signatureOf(fn)
		}
	}
	for target, list := range wrappers {
		for _, w := range list {
			if have, ok := found[target]; !ok {
				err = errors.Join(err, fmt.Errorf("bug %s no longer applies: %s has no function %s; update it in %s/%s",
					w.bug, dir, target, bugsDir, dir))
			} else if have.String() != w.signature.String() {
				err = errors.Join(err, fmt.Errorf("bug %s no longer applies: %s is now %s, not %s; update it in %s/%s",
					w.bug, target, have, w.signature, bugsDir, dir))
			}
		}
	}
	return err
}

// Build builds the binary with all bugs and the fault points in dir, and returns its path.
func (s *Set) Build(dir string) (string, error) {
	return s.build(dir, "cmd/naradctl-plane", s.overlay, "build", "-tags", "faults")
}

// BuildTests builds the test binary of one package with that package's bugs in dir, and returns its path.
func (s *Set) BuildTests(dir, pkg string) (string, error) {
	files := maps.Clone(s.overlay)
	maps.DeleteFunc(files, func(path, _ string) bool { return filepath.Dir(path) != filepath.Join(s.root, pkg) })
	return s.build(dir, pkg, files, "test", "-c", "-vet=off")
}

// BuildSimulation builds the simulation's test binary with all bugs in dir, and returns its path.
func (s *Set) BuildSimulation(dir string) (string, error) {
	return s.build(dir, "test/sim", s.overlay, "test", "-c", "-vet=off")
}

func (s *Set) build(dir, pkg string, files map[string]string, args ...string) (string, error) {
	replace := map[string]string{}
	for path, text := range files {
		replace[path] = filepath.Join(dir, fmt.Sprintf("%d-%s", len(replace), filepath.Base(path)))
		if err := os.WriteFile(replace[path], []byte(text), 0o600); err != nil {
			return "", err
		}
	}
	overlay, binary := filepath.Join(dir, "overlay.json"), filepath.Join(dir, filepath.Base(pkg))
	text, err := json.Marshal(map[string]any{"Replace": replace})
	if err = errors.Join(err, os.WriteFile(overlay, text, 0o600)); err != nil {
		return "", err
	}
	cmd := exec.Command("go", append(args, "-overlay", overlay, "-ldflags=-w", "-o", binary, "./"+pkg)...)
	cmd.Dir, cmd.Env = s.root, append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build %s with planted bugs: %w\n%s", pkg, err, out)
	}
	return binary, nil
}

// file is a parsed Go file.
type file struct {
	text      string
	tree      *ast.File
	functions []*ast.FuncDecl
}

func (f file) offset(p token.Pos) int { return int(p - f.tree.FileStart) }

func parse(path string) (file, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return file{}, err
	}
	return parseText(path, string(text))
}

func parseText(path, text string) (f file, err error) {
	f.text = text
	f.tree, err = parser.ParseFile(token.NewFileSet(), path, text, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil {
		return f, err
	}
	for _, d := range f.tree.Decls {
		if fn, ok := d.(*ast.FuncDecl); ok {
			f.functions = append(f.functions, fn)
		}
	}
	return f, nil
}
