package redis

import (
	"bytes"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// The driver's block in an operator's configuration file. The last of two directives wins, so the block overrides the
// rest. CONFIG REWRITE keeps these comments, and removes the directives that it has written elsewhere.
const (
	blockBegin = "# BEGIN naradctl-plane: these lines make a restart load the files with the latest writes.\n" +
		"# To change them, use CONFIG SET and CONFIG REWRITE.\n"
	blockEnd = "# END naradctl-plane\n"
)

// splitBlock separates the operator's text from the directives in the driver's block. block is nil if there is none.
func splitBlock(text []byte) (own, block []byte) {
	before, rest, found := bytes.Cut(text, []byte(blockBegin))
	block, after, closed := bytes.Cut(rest, []byte(blockEnd))
	if !found || !closed {
		return text, nil
	}
	if len(block) == 0 {
		block = []byte("\n") // CONFIG REWRITE has emptied it
	}
	return slices.Concat(before, after), block
}

// withBlock is the inverse of splitBlock.
func withBlock(own, block []byte) []byte {
	if len(block) == 0 {
		return own
	}
	if len(own) > 0 && !bytes.HasSuffix(own, []byte("\n")) {
		own = append(slices.Clip(own), '\n')
	}
	return slices.Concat(own, []byte(blockBegin), block, []byte(blockEnd))
}

// fileSelectors are the settings that decide which files a start loads, with their defaults.
var fileSelectors = settings{"appendonly": "no", "dbfilename": "dump.rdb", "appendfilename": "appendonly.aof",
	"appenddirname": "appendonlydir"}

// selected fills in the defaults of fileSelectors, and converts appendonly to lower case, to match CONFIG GET.
func selected(configured settings) settings {
	configured = fileSelectors.with(configured)
	configured["appendonly"] = strings.ToLower(configured["appendonly"])
	return configured
}

// noteAgreement updates Agreed from the operator's configuration.
func (s *state) noteAgreement(configured settings) {
	configured, s.Agreed = selected(configured), s.Agreed.with(nil)
	for name := range fileSelectors {
		if s.Settings[name] == configured[name] && s.Undo[name] == "" {
			s.Agreed[name] = configured[name]
		}
	}
}

// guard returns the directives without which a configuration with the given values would load an outdated snapshot or
// append-only file. An operator's edit that awaits a restart is left alone, because the operator may rename or restore
// files to match it.
func (s *state) guard(configured settings) (block []byte) {
	configured = selected(configured)
	for _, name := range slices.Sorted(maps.Keys(fileSelectors)) {
		value := s.Settings[name]
		edited := s.Undo[name] == "" && (value == s.Agreed[name] || name == "appendonly" && value == "no")
		if value != "" && value != configured[name] && !edited {
			block = append(block, directive(name, value)+"\n"...)
		}
	}
	return block
}

// parseDirective returns the lower-case name of a line's directive, and its unquoted arguments. The name is empty for a
// comment.
func parseDirective(line string) (name string, args []string) {
	rest := strings.TrimSpace(line)
	if rest == "" || rest[0] == '#' {
		return "", nil
	}
	for ; rest != ""; rest = strings.TrimSpace(rest) {
		word := rest
		if end := strings.IndexAny(rest, " \t"); end >= 0 {
			word = rest[:end]
		}
		length := len(word)
		if quoted, err := strconv.QuotedPrefix(rest); err == nil && rest[0] == '"' {
			word, _ = strconv.Unquote(quoted) // QuotedPrefix has checked it
			length = len(quoted)
		} else if inner, _, closed := strings.Cut(rest[1:], "'"); closed && rest[0] == '\'' {
			word, length = inner, len(inner)+2
		}
		args, rest = append(args, word), rest[length:]
	}
	return strings.ToLower(args[0]), args[1:]
}

// rebindConfig passes the addresses of each bind directive through rebind. All else stays as it is.
func rebindConfig(text []byte, rebind func([]string) []string) (out []byte) {
	for line := range strings.Lines(string(text)) {
		if name, addresses := parseDirective(line); name == "bind" && !slices.Equal(rebind(addresses), addresses) {
			line = "bind " + strings.Join(rebind(addresses), " ") + "\n"
		}
		out = append(out, line...)
	}
	return out
}

// configuration holds the parsed directives of a configuration file and all included files.
type configuration struct {
	// values holds the first argument of the last directive of each name.
	values settings
	// patterns are the arguments of the include directives, and files what they match.
	patterns, files []string
	// dirs are the arguments of the dir directives.
	dirs []string
}

// scanConfig reads a configuration, and its includes from this host.
func (s *server) scanConfig(text []byte) configuration {
	const maxIncludes = 1000
	c := configuration{values: settings{}}
	var scan func(text []byte)
	scan = func(text []byte) {
		for line := range strings.Lines(string(text)) {
			name, args := parseDirective(line)
			if len(args) == 0 {
				continue
			}
			if name == "dir" {
				c.dirs = append(c.dirs, filepath.Clean(args[0]))
			}
			if c.values[name] = args[0]; name != "include" {
				continue
			}
			pattern := filepath.Clean(args[0])
			if !filepath.IsAbs(pattern) {
				pattern = filepath.Join(c.values["dir"], pattern)
			}
			c.patterns = append(c.patterns, pattern)
			files, _ := filepath.Glob(pattern) // a malformed pattern matches nothing
			for _, file := range files {
				if c.files = append(c.files, file); len(c.files) <= maxIncludes {
					included, _ := s.account.ReadFile(file) // RecordUnit reports a file that cannot be read
					scan(included)
				}
			}
		}
	}
	scan(text)
	return c
}
