package fstree

import (
	"errors"
	"fmt"
	"strconv"
	"sync"

	"github.com/naradctl/naradctl-plane/internal/host/users"
)

// accounts translates between the IDs and names of users and groups, caching each lookup.
// It is safe for concurrent use.
type accounts struct {
	// numeric makes every account's name its ID.
	numeric bool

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
func (a *accounts) name(kind accountKind, id uint32) (string, error) {
	if a.numeric {
		return strconv.FormatUint(uint64(id), 10), nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if name, ok := a.names[accountID{kind, id}]; ok {
		return name, nil
	}
	name, err := lookUpName(kind, strconv.FormatUint(uint64(id), 10))
	if err != nil && !errors.Is(err, users.ErrUnknown) {
		return "", fmt.Errorf("look up %s %d: %w", kind, id, err)
	}
	a.names[accountID{kind, id}] = name
	return name, nil
}

// id is the inverse of name on this host.
func (a *accounts) id(kind accountKind, name string) (uint32, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if id, ok := a.ids[accountName{kind, name}]; ok {
		return id, nil
	}
	decimal, err := lookUpID(kind, name)
	if err != nil && !errors.Is(err, users.ErrUnknown) {
		return 0, fmt.Errorf("look up %s %s: %w", kind, name, err)
	}
	id, err := strconv.ParseUint(decimal, 10, 32)
	if err != nil {
		return 0, unsupported("%s %s does not exist on this host: create it with %sadd", kind, name, kind)
	}
	a.ids[accountName{kind, name}] = uint32(id)
	return uint32(id), nil
}

// lookUpName returns the name of a decimal ID. On failure it returns the ID with the error.
func lookUpName(kind accountKind, id string) (string, error) {
	if kind == groupAccount {
		g, err := users.GroupByID(id)
		if err != nil {
			return id, err
		}
		return g.Name, nil
	}
	u, err := users.ByID(id)
	if err != nil {
		return id, err
	}
	return u.Username, nil
}

// lookUpID returns the decimal ID of a name. On failure it returns the name with the error.
func lookUpID(kind accountKind, name string) (string, error) {
	if kind == groupAccount {
		g, err := users.GroupByName(name)
		if err != nil {
			return name, err
		}
		return g.Gid, nil
	}
	u, err := users.ByName(name)
	if err != nil {
		return name, err
	}
	return u.Uid, nil
}
