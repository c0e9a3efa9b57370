// Package users looks up the host's users and groups, including those of LDAP and other name services.
//
// Without cgo, os/user reads only /etc/passwd and /etc/group, so other accounts are looked up with getent(1). The
// package does not create accounts or change the identity of a process.
package users

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"os/user"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/naradctl/naradctl-plane/internal/host/subprocess"
)

// ErrUnknown means that no name service knows the account.
var ErrUnknown = errors.New("no such account")

const (
	lookupTimeout = 10 * time.Second
	cacheTime     = time.Minute
	// exitNotFound is getent's exit code for an unknown key.
	exitNotFound = 2
)

// ByName returns the user with a name.
func ByName(name string) (*user.User, error) {
	if u, err := user.Lookup(name); err == nil {
		return u, nil
	}
	return userOf(entryByName("passwd", name))
}

// ByID returns the user with a decimal ID.
func ByID(id string) (*user.User, error) {
	if u, err := user.LookupId(id); err == nil {
		return u, nil
	}
	return userOf(entryByID("passwd", id))
}

// GroupByName returns the group with a name.
func GroupByName(name string) (*user.Group, error) {
	if g, err := user.LookupGroup(name); err == nil {
		return g, nil
	}
	return groupOf(entryByName("group", name))
}

// GroupByID returns the group with a decimal ID.
func GroupByID(id string) (*user.Group, error) {
	if g, err := user.LookupGroupId(id); err == nil {
		return g, nil
	}
	return groupOf(entryByID("group", id))
}

// GroupIDs returns the decimal IDs of the groups to which a user belongs. For a user in /etc/passwd, a build without
// cgo finds only those in /etc/group.
func GroupIDs(u *user.User) ([]string, error) {
	ids, err := u.GroupIds()
	if _, unlisted := user.LookupId(u.Uid); unlisted == nil || err != nil {
		return ids, err
	}
	line, err := getent("initgroups", u.Username)
	if err != nil {
		return ids, nil // musl's getent lacks this database
	}
	ids = append(ids, strings.Fields(strings.TrimPrefix(line, u.Username))...)
	slices.Sort(ids)
	return slices.Compact(ids), nil
}

func userOf(fields []string, err error) (*user.User, error) {
	if err != nil {
		return nil, err
	}
	if len(fields) < 7 {
		return nil, fmt.Errorf("getent printed an incomplete entry for user %s", fields[0])
	}
	return &user.User{Username: fields[0], Uid: fields[2], Gid: fields[3], HomeDir: fields[len(fields)-2]}, nil
}

func groupOf(fields []string, err error) (*user.Group, error) {
	if err != nil {
		return nil, err
	}
	return &user.Group{Name: fields[0], Gid: fields[2]}, nil
}

// entryByName is entry for a name. getent would take a number for an ID.
func entryByName(database, name string) ([]string, error) {
	if _, err := strconv.ParseUint(name, 10, 64); err == nil || name == "" {
		return nil, ErrUnknown
	}
	return entry(database, name)
}

// recent caches entryByID, so that listing a tree again during a freeze starts no processes.
var recent struct {
	sync.Mutex
	since   time.Time
	entries map[[2]string][]string // nil for an unknown ID
}

// entryByID is entry for a decimal ID. The result may be up to cacheTime old.
func entryByID(database, id string) ([]string, error) {
	recent.Lock()
	defer recent.Unlock()
	if time.Since(recent.since) > cacheTime {
		recent.since, recent.entries = time.Now(), map[[2]string][]string{}
	}
	key := [2]string{database, id}
	if _, ok := recent.entries[key]; !ok {
		fields, err := entry(database, id)
		if err != nil && !errors.Is(err, ErrUnknown) {
			return nil, err
		}
		recent.entries[key] = fields
	}
	if recent.entries[key] == nil {
		return nil, ErrUnknown
	}
	return recent.entries[key], nil
}

// entry returns the fields of an account, of which there are at least three: name, password and ID.
func entry(database, key string) ([]string, error) {
	line, err := getent(database, key)
	if err != nil {
		return nil, err
	}
	fields := strings.Split(line, ":")
	if len(fields) < 3 {
		return nil, fmt.Errorf("getent %s %s printed no entry", database, key)
	}
	return fields, nil
}

// getent returns the first line that getent prints. A host without the program has only local accounts.
func getent(database, key string) (string, error) {
	if strings.HasPrefix(key, "-") {
		return "", ErrUnknown // it would be taken for an option
	}
	ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
	defer cancel()
	cmd := subprocess.Command(ctx, "getent", database, key)
	cmd.WaitDelay = time.Second
	out, err := cmd.Output()
	if errors.Is(err, exec.ErrNotFound) || cmd.ProcessState.ExitCode() == exitNotFound {
		return "", ErrUnknown
	}
	if err != nil {
		return "", fmt.Errorf("getent %s %s: %w", database, key, err)
	}
	line, _, _ := strings.Cut(string(out), "\n")
	return line, nil
}
