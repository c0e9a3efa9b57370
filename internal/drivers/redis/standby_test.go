package redis

import (
	"strconv"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/driver"
)

func TestI5EqualOffsetsAloneProveNothing(t *testing.T) {
	complete := settings{"master_replid": "a", "master_repl_offset": "100", "master_link_status": "up",
		"master_sync_in_progress": "0", "aof_enabled": "1", "aof_rewrite_in_progress": "0", "aof_buffer_length": "0",
		"aof_rewrite_scheduled": "0", "aof_last_write_status": "ok", "aof_last_bgrewrite_status": "ok"}
	for _, c := range []struct {
		change       settings
		holds, fails bool
	}{
		{holds: true},
		{change: settings{"master_link_status": "down"}, holds: true},
		{change: settings{"master_repl_offset": "99"}},
		{change: settings{"aof_buffer_length": "1"}},
		{change: settings{"master_repl_offset": "99", "master_link_status": "down"}, fails: true},
		{change: settings{"master_replid": "b"}, fails: true},
		{change: settings{"master_sync_in_progress": "1"}, fails: true},
		{change: settings{"aof_enabled": "0"}, fails: true},
		{change: settings{"aof_rewrite_in_progress": "1"}, fails: true},
		{change: settings{"aof_rewrite_scheduled": "1"}, fails: true},
		{change: settings{"aof_last_write_status": "err"}, fails: true},
	} {
		got, err := reached(complete.with(c.change), driver.Final{Position: 100, History: "a"})
		if got != c.holds || (err != nil) != c.fails {
			t.Errorf("%v: got %t, %v", c.change, got, err)
		}
	}
}

func FuzzQuote(f *testing.F) {
	f.Add("pass\"word\\\nreplicaof host 1\xff")
	f.Fuzz(func(t *testing.T, value string) {
		quoted := quote(value)
		if back, err := strconv.Unquote(quoted); err != nil || back != value || strings.Count(quoted, `"`) != 2 {
			t.Errorf("%q becomes %s", value, quoted)
		}
	})
}
