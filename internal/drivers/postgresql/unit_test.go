package postgresql

import (
	"strings"
	"testing"
)

func TestReassignKeepsTheRestOfAFile(t *testing.T) {
	const text = "#listen_addresses = '10.0.0.1'\nlisten_addresses='*'\nListen_Addresses 'a, 10.0.0.1'\t# why\r\n" +
		"primary_conninfo = 'host=10.0.0.1'"
	got := reassign([]byte(text), "listen_addresses", func(value string) string {
		return strings.ReplaceAll(value, "10.0.0.1", "10.0.0.2")
	})
	want := strings.Replace(text, "Listen_Addresses 'a, 10.0.0.1'", "listen_addresses = 'a, 10.0.0.2'", 1)
	if string(got) != want {
		t.Errorf("got %q", got)
	}
}

func TestUnitNamesItsCluster(t *testing.T) {
	c := debianCluster{version: "17", name: "shop_2"}
	if got := confDirOf(c.unit()); got != "/etc/postgresql/17/shop_2" {
		t.Errorf("got %s", got)
	}
}
