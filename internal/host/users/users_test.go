package users

import (
	"errors"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/need"
)

func TestGetentAgreesWithTheStandardLibrary(t *testing.T) {
	need.Programs(t, "getent")
	want, err := user.LookupId("0")
	if err != nil {
		t.Fatal(err)
	}
	got, err := userOf(entryByName("passwd", want.Username))
	if err != nil || got.Uid != want.Uid || got.Gid != want.Gid || got.HomeDir != want.HomeDir {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
	for _, name := range []string{"no-such-user", "0", "--help", ""} {
		if u, err := ByName(name); !errors.Is(err, ErrUnknown) {
			t.Errorf("user %q is %+v, %v", name, u, err)
		}
	}
}

func TestAccountsOfANameServiceAreFound(t *testing.T) {
	const script = `#!/bin/sh
case "$*" in
"passwd ada" | "passwd 61001") echo "ada:*:61001:61002:Ada:/home/ada:/bin/sh" ;;
"group staff61" | "group 61002") echo "staff61:*:61002:" ;;
"initgroups ada") echo "ada      61003 61002" ;;
"passwd 61009") exit 1 ;;
*) exit 2 ;;
esac
`
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "getent"), []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir)
	ada := user.User{Username: "ada", Uid: "61001", Gid: "61002", HomeDir: "/home/ada"}
	for key, lookUp := range map[string]func(string) (*user.User, error){"ada": ByName, "61001": ByID} {
		if u, err := lookUp(key); err != nil || *u != ada {
			t.Errorf("user %s is %+v, %v", key, u, err)
		}
	}
	for key, lookUp := range map[string]func(string) (*user.Group, error){"staff61": GroupByName, "61002": GroupByID} {
		if g, err := lookUp(key); err != nil || *g != (user.Group{Name: "staff61", Gid: "61002"}) {
			t.Errorf("group %s is %+v, %v", key, g, err)
		}
	}
	if ids, err := GroupIDs(&ada); err != nil || !slices.Equal(ids, []string{"61002", "61003"}) {
		t.Errorf("the groups are %v, %v", ids, err)
	}
	if _, err := ByID("61009"); err == nil || errors.Is(err, ErrUnknown) {
		t.Errorf("a failed lookup returned %v", err)
	}
}
