package config

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
)

// EnvPrefix begins the name of every environment variable that sets a key.
const EnvPrefix = "NARADPLANE_"

// notKeys are variables with the prefix that other parts of the program read.
var notKeys = []string{"NARADPLANE_FAULTS", "NARADPLANE_ADDR", "NARADPLANE_CONTEXT", "NARADPLANE_TOKEN_FILE"}

// serviceLink matches the variables that Kubernetes injects for a service named naradplane.
var serviceLink = regexp.MustCompile(`^NARADPLANE_(SERVICE_HOST|SERVICE_PORT|PORT)(_|$)`)

// Sources lists the sources of values that override the defaults.
type Sources struct {
	// File is a YAML file; empty for none.
	File string
	// Flags is a set created by AddFlags, or nil. Only flags that were set are used.
	Flags *pflag.FlagSet
	// Environ lists "NAME=value"; os.Environ in the program.
	Environ []string
	// Notice receives warnings, such as when a variable overrides a value in the file. It may be nil.
	Notice func(text string)
}

// Load merges the sources, fills in host-dependent defaults, and returns all errors together. It does not validate:
// each daemon validates the sections that it uses.
func Load(src Sources) (Config, error) {
	c := DefaultConfig()
	f := &file{}
	if src.File != "" {
		var err error
		if f, err = readFile(src.File); err != nil {
			return Config{}, fmt.Errorf("read the configuration file: %w", err)
		}
	}
	for _, text := range f.empty {
		src.notice("%s", text)
	}
	v, err := f.layer()
	if err != nil {
		return Config{}, err
	}
	env := environment(src.Environ)
	faults := f.faults
	for _, k := range keys() {
		// Each Set overrides the file and earlier calls, so apply variables before flags.
		if value, set := env[k.env()]; set {
			delete(env, k.env())
			variable := given{texts: []string{value}, where: k.env()}
			if inFile, ok := f.given[k.name]; ok {
				src.noteOverride(k, inFile, variable)
			}
			v.Set(k.name, variable)
		}
		if flag, set := src.flag(k); set {
			v.Set(k.name, flag)
		}
		by, ok := v.Get(k.name).(given)
		if !ok {
			continue
		}
		err := by.unclear
		if err == nil {
			err = set(reflect.ValueOf(&c).Elem().FieldByIndex(k.index), by.texts)
		}
		if err != nil {
			faults = append(faults, fmt.Errorf("%s: %w (%s)", k.name, err, by.where))
		}
	}
	faults = append(faults, src.unknownEnv(env)...)
	for _, keyword := range []*string{&c.Log.Level, &c.Log.Format, &c.Controller.Backend, &c.Telemetry.OTLPProtocol} {
		*keyword = strings.ToLower(*keyword)
	}
	if len(faults) > 0 {
		return Config{}, fmt.Errorf("configuration: %w (see: %s)", errors.Join(faults...), cmdline.ConfigShow)
	}
	return c, c.resolve()
}

// environment returns the variables with the prefix.
func environment(environ []string) map[string]string {
	env := map[string]string{}
	for _, e := range environ {
		if name, value, ok := strings.Cut(e, "="); ok && strings.HasPrefix(name, EnvPrefix) {
			env[name] = value
		}
	}
	return env
}

// flag returns the value of k's flag, if it was set.
func (src Sources) flag(k key) (given, bool) {
	if src.Flags == nil {
		return given{}, false
	}
	f := src.Flags.Lookup(k.flag())
	if f == nil || !f.Changed || !owns(f, k) {
		return given{}, false
	}
	return given{texts: flagTexts(f), where: "--" + f.Name}, true
}

func (src Sources) notice(format string, args ...any) {
	if src.Notice != nil {
		src.Notice(fmt.Sprintf(format, args...))
	}
}

// noteOverride warns when a variable overrides a value in the file. Default values are exempt, because a file generated
// by "config show" contains all of them.
func (src Sources) noteOverride(k key, inFile, variable given) {
	was, now, def := DefaultConfig(), DefaultConfig(), DefaultConfig()
	at := func(c *Config) reflect.Value { return reflect.ValueOf(c).Elem().FieldByIndex(k.index) }
	if _, flagged := src.flag(k); flagged || inFile.unclear != nil || set(at(&was), inFile.texts) != nil ||
		set(at(&now), variable.texts) != nil {
		return
	}
	if !reflect.DeepEqual(was, now) && !reflect.DeepEqual(was, def) {
		src.notice("%s is %v, by the variable %s; %v (%s) is not used: delete one of the two",
			k.name, at(&now), k.env(), at(&was), inFile.where)
	}
}

// unknownEnv rejects prefixed variables that match no key, and warns about those that match a key but lack the prefix.
func (src Sources) unknownEnv(left map[string]string) []error {
	var names []string
	for _, k := range keys() {
		names = append(names, k.env())
	}
	for _, e := range src.Environ {
		name, _, _ := strings.Cut(e, "=")
		upper := strings.ToUpper(name)
		if strings.HasPrefix(name, EnvPrefix) || !strings.Contains(upper, "NARAD") {
			continue
		}
		if i := slices.IndexFunc(names, func(n string) bool {
			return strings.HasSuffix(upper, n[len(EnvPrefix)-1:])
		}); i >= 0 {
			src.notice("the variable %s is not read; did you mean %s?", name, names[i])
		}
	}
	var out []error
	for n := range left {
		if !slices.Contains(notKeys, n) && !serviceLink.MatchString(n) {
			out = append(out, fmt.Errorf("unknown key in the environment: %s%s", n, DidYouMean(n, names)))
		}
	}
	slices.SortFunc(out, func(a, b error) int { return strings.Compare(a.Error(), b.Error()) })
	return out
}

// resolve defaults the controller name and the node ID to the host name.
func (c *Config) resolve() error {
	if c.Controller.Name != "" && c.Agent.NodeID != "" {
		return nil
	}
	host, err := os.Hostname()
	if err != nil {
		return errors.Join(errors.New("set controller.name and agent.node_id"), err)
	}
	host, _, _ = strings.Cut(strings.ToLower(host), ".")
	c.Controller.Name, c.Agent.NodeID = cmp.Or(c.Controller.Name, host), cmp.Or(c.Agent.NodeID, host)
	return nil
}
