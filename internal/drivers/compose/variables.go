package compose

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
)

// The shell that started a project may have given it variables, which the agent lacks. Where the engine reports the
// result, a comparison shows whether they mattered. This file handles the other cases.

// unsetWarning matches Compose's warning about a variable without a value, in any of its log formats.
var unsetWarning = regexp.MustCompile(`(?m)^.*The \\?"(\w+)\\?" variable is not set.*$`)

// unsetVariables returns the sorted names of the variables that Compose's standard error reports as unset.
func unsetVariables(stderr string) (names []string) {
	for _, match := range unsetWarning.FindAllStringSubmatch(stderr, -1) {
		names = append(names, match[1])
	}
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

// quotingError matches those errors of Compose that continue with the malformed line or value.
var quotingError = regexp.MustCompile(`(?is)(unterminated quoted value|unexpected character|invalid template|` +
	`invalid interpolation format(?: for [^\s:]+)?).*`)

// withoutValues removes from Compose's standard error what may be a password. That includes the name of an unset
// variable, because Compose takes the rest of a value after "$" for one.
func withoutValues(stderr string) string {
	text := strings.ReplaceAll(unsetWarning.ReplaceAllString(stderr, "\x00"), "\x00\n", "")
	return quotingError.ReplaceAllString(text, `$1 ("docker compose config" shows the text)`)
}

// trialValue stands in for an unset variable. A number is valid in most settings.
const trialValue = "4099"

// comparedKeys are the settings of a service that difference compares with its containers, or that no start uses.
var comparedKeys = []string{
	"image", "environment", "labels", "command", "entrypoint", "user", "ports", "volumes", "build", "develop",
}

// uncompared returns the settings of the services, and of their networks and volumes, that the drift check does not
// verify against a container. compared reports whether that check covers a service at all.
func (c *config) uncompared(services []string, compared func(service string) bool) map[string]any {
	var tree struct{ Services, Networks, Volumes map[string]map[string]any }
	_ = json.Unmarshal(c.text, &tree) // parseConfig has accepted it
	settings := map[string]any{}
	for _, name := range services {
		for key, value := range tree.Services[name] {
			if !strings.HasPrefix(key, "x-") && !(compared(name) && slices.Contains(comparedKeys, key)) {
				settings[fmt.Sprintf("%s of service %s", key, name)] = value
			}
		}
		for _, f := range c.injectedFiles(c.Services[name]) {
			if !compared(name) {
				settings[fmt.Sprintf("file %s of service %s", f.target, name)] = f.Content
			}
		}
		for key := range c.Services[name].Networks {
			settings["network "+key] = tree.Networks[key]
		}
		for _, m := range c.Services[name].Volumes {
			if m.Type == "volume" {
				settings["volume "+m.Source] = tree.Volumes[m.Source]
			}
		}
	}
	return settings
}

// changedSetting names an uncompared setting that depends on the variables, or returns "".
func (d *Driver) changedSetting(ctx context.Context, s *survey, variables []string) (string, error) {
	trial := *s.config
	trial.env = slices.Clone(trial.env)
	for _, name := range variables {
		trial.env = append(trial.env, name+"="+trialValue)
	}
	other, err := d.render(ctx, trial.configSource, nil)
	if err != nil {
		return "a setting", ctx.Err() // only a setting with a syntax of its own rejects a value
	}
	compared := func(name string) bool {
		return slices.ContainsFunc(s.containers, func(c container) bool {
			// The difference of a stopped container does not block.
			declared := s.config.Services[name]
			return c.service() == name &&
				(c.runs() || s.difference(c, declared) == "" && len(s.config.injectedFiles(declared)) == 0)
		})
	}
	before, after := s.config.uncompared(s.services, compared), other.uncompared(s.services, compared)
	for _, key := range slices.Concat(slices.Sorted(maps.Keys(before)), slices.Sorted(maps.Keys(after))) {
		if !reflect.DeepEqual(before[key], after[key]) {
			return "the " + key, nil
		}
	}
	return "", nil
}

// checkUnset adds a blocker if an unset variable affects a setting that the drift check cannot verify. The user's shell
// may have set the variable, so a restart could silently change that setting.
func (d *Driver) checkUnset(ctx context.Context, s *survey) error {
	names := s.config.unset
	if len(names) == 0 {
		return nil
	}
	setting, err := d.changedSetting(ctx, s, names)
	for len(names) > 1 && setting != "" && err == nil { // bisect to one that matters
		var inHalf string
		if inHalf, err = d.changedSetting(ctx, s, names[:len(names)/2]); inHalf != "" {
			names, setting = names[:len(names)/2], inHalf
		} else if names = names[len(names)/2:]; len(names) == 1 && err == nil {
			inHalf, err = d.changedSetting(ctx, s, names)
			setting = cmp.Or(inHalf, setting)
		}
	}
	switch {
	case setting == "" || err != nil:
	case len(s.referenced(names)) == 0:
		s.block(`%s depends on a value in an environment file in which "$" begins an unset variable: put that value `+
			"in single quotes, or set the variable", setting)
	default:
		s.block("%s depends on the variable %s, which is not set: put the value with which the project was started "+
			"into .env, even if it is empty", setting, names[0])
	}
	return err
}

// referenced returns the variables that the project's Compose files use. Any other may be a part of a password in an
// environment file, so its name must not be shown.
func (p *project) referenced(variables []string) []string {
	var text []byte
	for _, path := range p.sources() {
		if slices.Contains(p.files(p.dir), path) || slices.Contains([]string{".yaml", ".yml"}, filepath.Ext(path)) {
			content, _ := os.ReadFile(path) // Compose has read it
			text = append(append(text, content...), '\n')
		}
	}
	return slices.DeleteFunc(slices.Clone(variables), func(name string) bool {
		return !regexp.MustCompile(`(\$\{|[\s"'=:/]\$)` + regexp.QuoteMeta(name) + `\b`).Match(text)
	})
}

var variableName = regexp.MustCompile(`^[A-Za-z_]\w*$`)

// lookUp returns the values that the project's environment files give to variables. It leaves out the unset ones.
func (d *Driver) lookUp(ctx context.Context, c *config, names []string) (map[string]string, error) {
	environment, values := map[string]string{}, map[string]string{}
	for _, name := range names {
		if variableName.MatchString(name) {
			environment[name] = fmt.Sprintf("${%s+=}${%[1]s-}", name)
		}
	}
	if len(environment) == 0 {
		return values, nil
	}
	query := c.configSource
	query.options = append(c.in.environmentOptions(c.dir), "--file", "-")
	text, err := json.Marshal(map[string]any{
		"services": map[string]any{"query": map[string]any{"image": "none", "environment": environment}},
	})
	if err != nil {
		return nil, err
	}
	answer, err := d.render(ctx, query, text)
	if err != nil {
		return nil, err
	}
	for name, value := range answer.Services["query"].Environment {
		if value != nil && *value != "" {
			values[name] = (*value)[1:]
		}
	}
	return values, nil
}

// shellVariables returns the variables that the running containers seem to have had from a shell.
func (d *Driver) shellVariables(ctx context.Context, p *project, c *config) ([]string, error) {
	s, err := d.newSurvey(ctx, p, c)
	if err != nil {
		return nil, err
	}
	var names []string
	for _, one := range p.containers {
		declared, exists := c.Services[one.service()]
		if !exists || !one.State.Running || s.difference(one, declared) == "" {
			continue
		}
		names = slices.Concat(names, p.referenced(c.unset), s.unexplainedVariables(one, declared))
		for _, f := range c.injectedFiles(declared) {
			names = append(names, f.Environment)
		}
	}
	return d.stillUnset(ctx, c, slices.Compact(slices.Sorted(slices.Values(names))))
}

func (d *Driver) stillUnset(ctx context.Context, c *config, names []string) ([]string, error) {
	values, err := d.lookUp(ctx, c, names)
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		_, set := values[name]
		return set || !variableName.MatchString(name)
	}), err
}

// checkVariables returns an error if new containers would lack variables that their predecessors had.
func (d *Driver) checkVariables(ctx context.Context, p *project, c *config) error {
	names, err := d.stillUnset(ctx, c, p.Variables)
	if err != nil || len(names) == 0 {
		return err
	}
	return errors.New("the project ran with variables that only its user's shell had: put " +
		strings.Join(names, ", ") + ` into .env, or start it with "docker compose up -d"`)
}
