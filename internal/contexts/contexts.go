// Package contexts stores named connection settings for the CLI, one YAML file each. A context holds paths to
// credentials, never the secrets themselves. The package does not connect to anything.
package contexts

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/config"
	"github.com/naradctl/naradctl-plane/internal/host/atomicfile"
	"github.com/naradctl/naradctl-plane/internal/host/textfile"
)

// None is the reserved name that selects no context.
const None = "none"

const extension = ".yaml"

// ErrNotFound is returned for a context that was never saved.
var ErrNotFound = errors.New("no such context")

var validName = regexp.MustCompile(`^\w[\w.@-]{0,63}$`)

// Context holds the values of the connection flags.
type Context struct {
	Addr      []string `yaml:"addr" json:"addr"`
	CA        string   `yaml:"tls_ca,omitempty" json:"tlsCa"`
	Cert      string   `yaml:"tls_cert,omitempty" json:"tlsCert"`
	Key       string   `yaml:"tls_key,omitempty" json:"tlsKey"`
	TokenFile string   `yaml:"token_file,omitempty" json:"tokenFile"`
	// SSH lists destinations, of which one relays all connections. It is empty for direct connections.
	SSH []string `yaml:"ssh,omitempty" json:"ssh,omitempty"`
	// Logins has the user's logins, by the hosts' advertised names or IP addresses.
	Logins map[string]Login `yaml:"logins,omitempty" json:"logins,omitempty"`
}

// paths returns the fields that name a file.
func (c *Context) paths() (set []*string) {
	for _, p := range []*string{&c.CA, &c.Cert, &c.Key, &c.TokenFile} {
		if *p != "" {
			set = append(set, p)
		}
	}
	return set
}

// Store is a directory of contexts.
type Store struct{ dir string }

// Open returns the user's store. The directory need not exist.
func Open() (Store, error) {
	dir, err := os.UserConfigDir()
	if err != nil {
		return Store{}, fmt.Errorf("locate saved contexts: %w", err)
	}
	return Store{filepath.Join(dir, "naradctl-plane", "contexts")}, nil
}

func (s Store) path(name string) (string, error) {
	if !validName.MatchString(name) || name == None {
		return "", cluster.Invalid("context", "%q must have 1 to 64 letters, digits or _.@- and must not be %q",
			name, None)
	}
	return filepath.Join(s.dir, name+extension), nil
}

func (s Store) currentFile() string { return filepath.Join(s.dir, "current") }

// Names lists the saved contexts.
func (s Store) Names() (names []string, err error) {
	entries, err := os.ReadDir(s.dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		if name, ok := strings.CutSuffix(e.Name(), extension); ok && validName.MatchString(name) {
			names = append(names, name)
		}
	}
	return names, err
}

func (s Store) notFound(name string) error {
	names, _ := s.Names() // only for the suggestion
	return fmt.Errorf("%w: %s%s (see: %s)", ErrNotFound, name, config.DidYouMean(name, names), cmdline.ContextList)
}

// Load reads a context. Relative paths in a hand-written file are relative to the store.
func (s Store) Load(name string) (c Context, err error) {
	path, err := s.path(name)
	if err != nil {
		return c, err
	}
	if err := textfile.DecodeYAML(path, &c); errors.Is(err, fs.ErrNotExist) {
		return c, s.notFound(name)
	} else if _, unreadable := errors.AsType[*fs.PathError](err); unreadable {
		return c, err
	} else if err != nil {
		return c, cluster.Invalid("context", "%v", err)
	}
	if len(c.Addr) == 0 {
		return c, cluster.Invalid("context", "%s: addr is missing", path)
	}
	if err := c.CheckSSH(); err != nil {
		return c, cluster.Invalid("context", "%s: %v", path, err)
	}
	for _, p := range c.paths() {
		if err := config.CheckPath(*p); err != nil {
			return c, cluster.Invalid("context", "%s: %v", path, err)
		}
		if !filepath.IsAbs(*p) {
			*p = filepath.Join(s.dir, *p)
		}
	}
	return c, nil
}

// Save writes a context with absolute paths, and returns its file.
func (s Store) Save(name string, c Context) (string, error) {
	path, err := s.path(name)
	if err != nil {
		return "", err
	}
	for _, p := range c.paths() {
		if *p, err = filepath.Abs(*p); err != nil {
			return "", err
		}
	}
	text, err := yaml.Marshal(c)
	if err != nil {
		return "", err
	}
	return path, s.write(path, text)
}

func (s Store) write(path string, data []byte) error {
	if err := os.MkdirAll(s.dir, 0o700); err != nil {
		return err
	}
	return atomicfile.Replace(path, data, 0o600)
}

// Current returns the name of the default context, or None.
func (s Store) Current() (string, error) {
	if _, err := os.Stat(s.currentFile()); err != nil {
		return None, nil // includes service accounts that cannot enter their home directory
	}
	text, err := textfile.Read(s.currentFile())
	if name := strings.TrimSpace(string(text)); name != "" {
		return name, nil
	}
	return None, err
}

// Use makes a context, or None, the default.
func (s Store) Use(name string) error {
	name = s.Resolve(name)
	if name != None {
		if _, err := s.Load(name); err != nil {
			return err
		}
	}
	return s.write(s.currentFile(), []byte(name+"\n"))
}

// Delete removes a context, but not the files that it names. If it was the default, there is none afterwards.
func (s Store) Delete(name string) error {
	path, err := s.path(name)
	if err != nil {
		return err
	}
	if err := os.Remove(path); errors.Is(err, fs.ErrNotExist) {
		return s.notFound(name)
	} else if err != nil {
		return err
	}
	_ = os.Remove(gatewayFile(path)) // most contexts have none
	if current, err := s.Current(); current != name {
		return err
	}
	return s.Use(None)
}

// Resolve normalizes a context's name. Any capitalization of "none" becomes None, unless a context has that exact name.
// Other names are returned unchanged.
func (s Store) Resolve(name string) string {
	if !strings.EqualFold(name, None) {
		return name
	}
	if _, err := os.Stat(filepath.Join(s.dir, name+extension)); err == nil {
		return name
	}
	return None
}
