package redis

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	redigo "github.com/gomodule/redigo/redis"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/contract"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

const (
	// maxDifferences limits how many differences are reported.
	maxDifferences = 10
	// compareLag is how long a comparison waits for the standby to reach the offer's position.
	compareLag = 10 * time.Second
)

// catalog describes what a server can execute, by names such as "command flushall" or "module search".
type catalog map[string]string

const functionPrefix = "function library "

// catalog reads the command table, the modules and the functions. It skips a list whose command is disabled, which the
// command table then shows.
func (c *client) catalog(ctx context.Context) (catalog, error) {
	list := func(name string, args ...any) ([]any, error) {
		reply, err := redigo.Values(c.do(ctx, name, args...))
		if refused(err, "ERR unknown") {
			return nil, nil
		}
		return reply, err
	}
	out := catalog{}
	names, err := list("command", "list")
	if err != nil {
		return nil, err
	}
	names = slices.DeleteFunc(names, func(name any) bool { return strings.Contains(fmt.Sprintf("%s", name), "|") })
	// The list has a renamed command under its original name, which COMMAND INFO then does not find.
	details, err := list("command", append([]any{"info"}, names...)...)
	for i := range min(len(names), len(details)) {
		availability := "available"
		if details[i] == nil {
			availability = "renamed"
		}
		out[fmt.Sprintf("command %s", names[i])] = availability
	}
	modules, modulesErr := list("module", "list")
	for _, module := range modules {
		fields := fieldsOf(module)
		out[fmt.Sprintf("module %s", fields["name"])] = fmt.Sprint("version ", fields["ver"])
	}
	libraries, librariesErr := list("function", "list", "withcode")
	for _, library := range libraries {
		fields := fieldsOf(library)
		code, _ := fields["library_code"].([]byte)
		out[fmt.Sprintf("%s%s", functionPrefix, fields["library_name"])] = "code " + digest(code)[:8]
	}
	return out, errors.Join(err, modulesErr, librariesErr)
}

// fieldsOf converts a reply of alternating names and values.
func fieldsOf(reply any) map[string]any {
	list, _ := reply.([]any)
	fields := map[string]any{}
	for pair := range slices.Chunk(list, 2) {
		fields[fmt.Sprintf("%s", pair[0])] = pair[len(pair)-1]
	}
	return fields
}

// differing returns the sorted keys whose values differ, or that only one map has.
func differing[M ~map[string]V, V comparable](a, b M) (keys []string) {
	for _, key := range slices.Concat(slices.Collect(maps.Keys(a)), slices.Collect(maps.Keys(b))) {
		first, inA := a[key]
		if second, inB := b[key]; first != second || inA != inB {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return slices.Compact(keys)
}

func isSecret(setting string) bool {
	return strings.Contains(setting, "pass") || strings.Contains(setting, "auth") || strings.Contains(setting, "secret")
}

// unlike returns the recorded settings that have another value in live. Intended differences are ignored: the
// standbyOverrides, which the promotion reverts, and the driver's private socket.
func (s *server) unlike(live settings) settings {
	out, intended := settings{}, s.standbyOverrides()
	for name, value := range s.Settings {
		if _, skip := intended[name]; !skip && name != "unixsocket" && live[name] != value {
			out[name] = value
		}
	}
	return out
}

// compareConfiguration describes how the settings and the catalog of a server differ from the source's. restart tells
// the operator how to get a server with the source's current configuration.
func (s *server) compareConfiguration(ctx context.Context, c *client, want catalog, restart string) ([]string, error) {
	live, err := c.get(ctx, "*")
	if err != nil {
		return nil, err
	}
	var out []string
	for _, name := range slices.Sorted(maps.Keys(s.unlike(live))) {
		values := fmt.Sprintf("is %q on the source, but %q on the destination", s.Settings[name], live[name])
		if isSecret(name) {
			values = "differs on the destination"
		}
		out = append(out, fmt.Sprintf("the setting %s %s: give the source a value that works on both hosts%s",
			name, values, restart))
	}
	if want == nil {
		return out, nil // the source's release sends none
	}
	have, err := c.catalog(ctx)
	for _, name := range differing(want, have) {
		remedy := "install the same release and modules on both hosts"
		if strings.HasPrefix(name, "command ") && (want[name] != "available" || have[name] != "") {
			remedy = "the source's configuration file must have the rename-command lines that it was started with"
		}
		describe := func(value string) string {
			if value == "" {
				return "absent"
			}
			return value
		}
		out = append(out, fmt.Sprintf("%s: %s on the source, but %s on the destination: %s%s",
			name, describe(want[name]), describe(have[name]), remedy, restart))
	}
	return out, err
}

func firstDifferences(all []string) []string {
	if len(all) <= maxDifferences {
		return all
	}
	return append(all[:maxDifferences], fmt.Sprintf("%d more differences", len(all)-maxDifferences))
}

// Compare updates a streaming standby's settings and users from a fresh offer, and returns the differences that remain.
func (d *Driver) Compare(ctx context.Context, p driver.Partition, offer driver.Offer) ([]contract.Difference, error) {
	const restart = ", then cancel the move and start it again"
	defer d.lock(p).mu.Unlock()
	source, err := decodeSpec(offer.Spec)
	if err != nil {
		return nil, err
	}
	s, err := d.connect(ctx, p)
	if err != nil {
		return nil, err
	}
	defer s.disconnect()
	if s.Phase != syncing {
		return nil, errors.New("the standby is detached from its source")
	}
	info, err := s.awaitOffer(ctx, source)
	if err != nil {
		return nil, err
	}
	// What the server refuses shows as a difference below.
	if err := s.applyChanges(ctx, source); err != nil && !refused(err, "") {
		return nil, err
	}
	out, err := s.compareConfiguration(ctx, s.client, source.Catalog, restart)
	if err != nil {
		return nil, err
	}
	users, err := s.client.users(ctx)
	if err != nil {
		return nil, err
	}
	for _, name := range differing(usersByName(s.Users), usersByName(users)) {
		out = append(out, fmt.Sprintf("the user %s differs on the destination: check it with ACL GETUSER%s",
			name, restart))
	}
	// Under writes the offsets are never equal. The audit then compares the counts at the final offset.
	if source.History != "" && info.number("master_repl_offset") == source.Offset {
		have := keyCountsOf(info)
		for _, name := range differing(source.Counts, have) {
			out = append(out, fmt.Sprintf("%s: %d on the source, but %d on the destination: "+
				"cancel the move and start it again", name, source.Counts[name], have[name]))
		}
	}
	_, unitProblems := s.checkUnit(ctx, source)
	fixable := contract.Fixable(dbhost.Messages(ctx, append(unitProblems, s.checkACLFile(source))...)...)
	return append(fixable, contract.Permanent(firstDifferences(out)...)...), nil
}

// awaitOffer waits until the standby has applied what the source had when it made an offer.
func (s *server) awaitOffer(ctx context.Context, source spec) (settings, error) {
	ctx, cancel := context.WithTimeout(ctx, compareLag)
	defer cancel()
	return s.client.await(ctx, "the standby to catch up", func(info settings) (bool, error) {
		if info["master_link_status"] != "up" || source.History != "" && info["master_replid"] != source.History {
			return false, errors.New("the standby is not following its source")
		}
		return info.number("master_repl_offset") >= source.Offset, nil
	})
}
