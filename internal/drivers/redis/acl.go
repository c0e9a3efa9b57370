package redis

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// aclRules splits a line of ACL LIST into the user's name and rules.
func aclRules(line string) []string {
	return strings.Split(strings.TrimPrefix(line, "user "), " ")
}

// usersByName returns each user's rules in a form that is equal on two servers with the same permissions. Redis 7.0
// adds sanitize-payload, the default, to each user that it loads. It also lists single commands in the order of a hash
// table, which differs between processes.
func usersByName(lines []string) map[string]string {
	isCommand := func(rule string) bool { return len(rule) > 1 && (rule[0] == '+' || rule[0] == '-') && rule[1] != '@' }
	users := map[string]string{}
	for _, line := range lines {
		var rules []string
		for _, rule := range aclRules(line) {
			if last, endsSelector := strings.CutSuffix(rule, ")"); endsSelector && isCommand(last) {
				rules = append(rules, last, ")")
			} else if rule != "sanitize-payload" {
				rules = append(rules, rule)
			}
		}
		// Adjacent rules for commands are independent, except that a command precedes its subcommands.
		for start, end := 1, 1; end <= len(rules); end++ {
			if end == len(rules) || !isCommand(rules[end]) {
				slices.SortStableFunc(rules[start:end], func(a, b string) int { return strings.Compare(a[1:], b[1:]) })
				start = end + 1
			}
		}
		if len(rules) > 0 {
			users[rules[0]] = strings.Join(rules[1:], " ")
		}
	}
	return users
}

// denial describes the first of some commands that the client cannot run, or returns "". In a command, "_" stands for
// a required argument.
func (c *client) denial(ctx context.Context, commands ...string) (string, error) {
	user, err := c.text(ctx, "acl", "whoami")
	if err != nil {
		return "", fmt.Errorf("the driver needs the ACL command: %w", err)
	}
	for _, command := range commands {
		args := []any{"dryrun", user}
		for word := range strings.FieldsSeq(command) {
			args = append(args, word)
		}
		verdict, err := c.text(ctx, "acl", args...)
		if err != nil && !refused(err, "ERR") {
			return "", fmt.Errorf("check the driver's permissions: %w", err)
		}
		if verdict != "OK" {
			name := strings.TrimRight(command, " _")
			return fmt.Sprintf("the command %s is renamed, or denied to user %s", name, user), nil
		}
	}
	return "", nil
}

// require returns an error unless the client can run the commands.
func (c *client) require(ctx context.Context, commands ...string) error {
	denial, err := c.denial(ctx, commands...)
	if denial != "" {
		return fmt.Errorf("%s: the driver needs it under its own name, and a user with +@all", denial)
	}
	return err
}

// applyUsers makes the running server's users those of the state.
func (s *server) applyUsers(ctx context.Context) error {
	lines, err := s.client.users(ctx)
	if err != nil {
		return err
	}
	live, wanted := usersByName(lines), usersByName(s.Users)
	var commands []command
	for _, user := range s.Users {
		if rules := aclRules(user); live[rules[0]] != wanted[rules[0]] {
			set := command{"acl", "setuser", rules[0], "reset"}
			for _, rule := range rules[1:] {
				set = append(set, rule)
			}
			commands = append(commands, set)
		}
	}
	// One command, and the last, because deleting the driver's user closes its connection.
	remove := command{"acl", "deluser"}
	for name := range live {
		if _, ok := wanted[name]; !ok {
			remove = append(remove, name)
		}
	}
	if len(remove) > 2 {
		commands = append(commands, remove)
	}
	if len(commands) == 0 {
		return nil
	}
	if err := s.client.pipeline(ctx, commands...); err != nil {
		return err
	}
	// Later calls need a login that still works.
	return s.connect(ctx)
}

func digest(data []byte) string { return fmt.Sprintf("%x", sha256.Sum256(data)) }

// checkACLFile verifies that this host has the source's ACL file, unless the move brings it. Such a file belongs
// to the operator, and the driver never writes it.
func (s *server) checkACLFile(from spec) error {
	path := s.Settings["aclfile"]
	if !filepath.IsAbs(path) || s.Unit.Carries(path) || s.Unit != nil && strings.HasPrefix(path, s.Dir+"/") {
		return nil
	}
	text, err := s.account.ReadFile(path)
	if err != nil {
		return fmt.Errorf("copy the source's aclfile to this host, readable for user %s: %w", s.account.Name, err)
	}
	if from.ACLDigest != "" && digest(text) != from.ACLDigest {
		return fmt.Errorf("the aclfile %s differs from the source's: copy it to this host", path)
	}
	return nil
}

// Redis and Valkey replay an append-only file as the default user. Inside MULTI, which also wraps the effects of
// scripts, they silently skip each command that this user may not run.

const replayWarning = "Redis replays its append-only file as the default user, so a restart that the agent does not " +
	"perform loses the transactions and scripts that this user may not run: give the default user all permissions " +
	"and no login, " +
	`as in "user default off ~* &* +@all"`

// restrictsDefault reports whether ACL lines deny the default user any command or key.
func restrictsDefault(lines []string) bool {
	return slices.ContainsFunc(lines, func(line string) bool {
		rules := strings.Fields(strings.ToLower(line))
		if len(rules) < 2 || rules[0] != "user" || rules[1] != "default" {
			return false
		}
		var keys, commands bool
		for _, rule := range rules[2:] {
			switch {
			case rule == "~*" || rule == "allkeys":
				keys = true
			case rule == "+@all" || rule == "allcommands":
				commands = true
			case rule == "resetkeys":
				keys = false
			case rule == "nocommands" || strings.HasPrefix(rule, "-"):
				commands = false
			case rule == "reset":
				keys, commands = false, false
			}
		}
		return !keys || !commands
	})
}

// replayLosesWrites reports whether the server's ACLs would make it skip writes in an append-only file.
func (s *server) replayLosesWrites() bool {
	lines := s.Users
	if path := s.path("aclfile"); path != "" && s.Settings["aclfile"] != aclFile {
		if text, err := s.account.ReadFile(path); err == nil { // the server does not start without the file
			lines = strings.Split(string(text), "\n")
		}
	}
	return restrictsDefault(lines)
}

// aofHasTransactions reports whether any append-only file may contain MULTI.
func (s *server) aofHasTransactions() (found bool, err error) {
	err = s.account.Do(func() error {
		paths := []string{s.resolve(s.aofName())}
		entries, _ := os.ReadDir(s.aofDir()) // a file from before version 7.0 has no directory
		for _, entry := range entries {
			if strings.HasSuffix(entry.Name(), ".aof") {
				paths = append(paths, filepath.Join(s.aofDir(), entry.Name()))
			}
		}
		for _, path := range paths {
			f, err := os.Open(path)
			if os.IsNotExist(err) {
				continue
			}
			if err == nil {
				found, err = containsMulti(f)
				_ = f.Close()
			}
			if found || err != nil {
				return err
			}
		}
		return nil
	})
	return found, err
}

func containsMulti(r io.Reader) (bool, error) {
	const upper, lower = "\r\nMULTI\r\n", "\r\nmulti\r\n"
	buf := make([]byte, 256<<10)
	for buffered := 0; ; {
		n, err := r.Read(buf[buffered:])
		data := buf[:buffered+n]
		if bytes.Contains(data, []byte(upper)) || bytes.Contains(data, []byte(lower)) {
			return true, nil
		}
		if err == io.EOF {
			return false, nil
		}
		if err != nil {
			return false, err
		}
		buffered = copy(buf, data[max(0, len(data)-len(upper)):])
	}
}

// compactAOF makes the append-only file of a stopped server safe to replay under any ACL. A private server without
// users loads the file and rewrites it, which leaves no transactions.
func (s *server) compactAOF(ctx context.Context, binary string) error {
	if s.existingAOF() == "" || !s.replayLosesWrites() {
		return nil
	}
	if found, err := s.aofHasTransactions(); !found {
		return err
	}
	s.memory.compacted.Store(true)
	private := s.state
	private.Users, private.ReplicaOf = nil, ""
	private.Directives = slices.DeleteFunc(slices.Clone(s.Directives), func(line string) bool {
		return strings.Contains(strings.ToLower(line), "bgrewriteaof")
	})
	values := s.Settings.with(settings{"aclfile": "", "requirepass": "", "save": "", "maxmemory": "0",
		"tls-port": "0", "tls-replication": "no"})
	err := s.runPrivately(ctx, binary, func(string) (state, settings, error) { return private, values, nil },
		[]credentials{{}}, func(ctx context.Context, c *client) error {
			if err := c.awaitLoaded(ctx); err != nil {
				return err
			}
			if err := c.run(ctx, "bgrewriteaof"); err != nil && !strings.Contains(err.Error(), "already in progress") {
				return err
			}
			_, err := c.await(ctx, "the rewrite", func(info settings) (bool, error) {
				return aofComplete(info), aofError(info)
			})
			return err
		})
	if err != nil {
		return fmt.Errorf("rewrite the append-only file, whose transactions the default user may not replay: %w", err)
	}
	return nil
}
