package fstree

import (
	"os/user"
	"strconv"
	"sync"
)

// accounts translates between the IDs and names of users and groups, caching each lookup.
// It is safe for concurrent use.
type accounts struct {
	mu    sync.Mutex
	names map[accountID]string
	ids   map[accountName]uint32
}

type accountKind string

const (
	userAccount  accountKind = "user"
	groupAccount accountKind = "group"
)

type accountID struct {
	kind accountKind
	id   uint32
}

type accountName struct {
	kind accountKind
	name string
}

func newAccounts() *accounts {
	return &accounts{names: map[accountID]string{}, ids: map[accountName]uint32{}}
}

// name returns the account's name, or its ID in decimal if it has none.
func (a *accounts) name(kind accountKind, id uint32) string {
	a.mu.Lock()
	defer a.mu.Unlock()
	if name, ok := a.names[accountID{kind, id}]; ok {
		return name
	}
	name := strconv.FormatUint(uint64(id), 10)
	if kind == userAccount {
		if u, err := user.LookupId(name); err == nil {
			name = u.Username
		}
	} else if g, err := user.LookupGroupId(name); err == nil {
		name = g.Name
	}
	a.names[accountID{kind, id}] = name
	return name
}

// id is the inverse of name on this host.
func (a *accounts) id(kind accountKind, name string) (uint32, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if id, ok := a.ids[accountName{kind, name}]; ok {
		return id, nil
	}
	decimal := name
	if kind == userAccount {
		if u, err := user.Lookup(name); err == nil {
			decimal = u.Uid
		}
	} else if g, err := user.LookupGroup(name); err == nil {
		decimal = g.Gid
	}
	id, err := strconv.ParseUint(decimal, 10, 32)
	if err != nil {
		return 0, unsupported("%s %s does not exist on this host: create it with %sadd", kind, name, kind)
	}
	a.ids[accountName{kind, name}] = uint32(id)
	return uint32(id), nil
}
