package redis

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestConfiguredNeighbors(t *testing.T) {
	const other, withKeys = "port 6380\ndbfilename b.rdb\ndir DIR", "REDIS0011\xfe"
	const enabled = "systemd/system/multi-user.target.wants/redis-server.service"
	for name, c := range map[string]struct {
		files map[string]string
		want  string
	}{
		"own former file":    {map[string]string{"redis/redis.conf": "dir DIR", "data/dump.rdb": withKeys}, ""},
		"saved copy":         {map[string]string{"redis/redis-saved.conf": "dir DIR"}, ""},
		"unused default":     {map[string]string{"redis/redis.conf": other}, ""},
		"similar name":       {map[string]string{"redis/redis-b.conf": other + "2", "data2/b.rdb": withKeys}, ""},
		"instance":           {map[string]string{"redis/redis-b.conf": other}, "redis-server@b.service"},
		"below":              {map[string]string{"redis/redis-b.conf": "dir DIR/b", "data/b/x": ""}, "@b"},
		"log":                {map[string]string{"redis/redis-b.conf": "dir /\nlogfile DIR/b.log"}, "@b"},
		"overridden dir":     {map[string]string{"redis/redis-b.conf": other + "\ndir /"}, "@b"},
		"enabled default":    {map[string]string{"redis/redis.conf": other, enabled: ""}, "redis-server.service"},
		"no unit, with data": {map[string]string{"redis/6380.conf": other, "data/b.rdb": withKeys}, "6380.conf"},
		"own unit": {map[string]string{
			"systemd/system/b.service": "ExecStart=/bin/redis-server --port 1 \\\n --dir DIR --dbfilename b.rdb",
			"data/b.rdb":               withKeys,
		}, "b.service"},
	} {
		etc := t.TempDir()
		dir := filepath.Join(etc, "data")
		must.OK(t, os.Mkdir(dir, 0o700))
		for path, text := range c.files {
			must.OK(t, os.MkdirAll(filepath.Dir(filepath.Join(etc, path)), 0o700))
			must.OK(t, os.WriteFile(filepath.Join(etc, path), []byte(strings.ReplaceAll(text, "DIR", dir)), 0o600))
		}
		s := server{state: state{Dir: dir, Settings: settings{"port": "6379"}}}
		s.partition.Directory = dir
		found, err := s.neighbors(t.Context(), readInstallations(etc), "")
		must.OK(t, err)
		if len(found) != min(len(c.want), 1) || c.want != "" && !strings.Contains(found[0].Name, c.want) {
			t.Errorf("%s: the neighbors are %+v, want %q", name, found, c.want)
		}
	}
}

func FuzzParseUnit(f *testing.F) {
	f.Add("WorkingDirectory=/a\nExecStart=/bin/redis-server /b.conf \\\n --dir '/c d'")
	f.Fuzz(func(t *testing.T, text string) {
		if config, directives, _ := parseUnit(text); config != "" && !strings.Contains(directives, quote(config)) {
			t.Errorf("%q does not include %q", directives, config)
		}
	})
}

func TestForeignFiles(t *testing.T) {
	for _, appendOnly := range []string{"yes", "no"} {
		dir := t.TempDir()
		must.OK(t, dbhost.Self().SaveState(dir, state{Dir: "/data", Config: "/data/redis.conf", Settings: settings{
			"dbfilename": "own.rdb", "appendonly": appendOnly, "logfile": "/data/log", "aclfile": "users.acl",
		}}))
		must.OK(t, os.WriteFile(dir+"/redis.pid", []byte("123\n"), 0o600))
		must.OK(t, os.WriteFile(dir+"/notes.pid", []byte("notes\n"), 0o600))
		paths := map[bool]string{
			false: "own.rdb log log.1.gz users.acl redis.conf redis.pid temp-12.rdb .tmp-123 naradctl-plane.json",
			true: "dump.rdb own.rdb.bak b/own.rdb notes.pid temp-backup.rdb .tmp-notes " +
				"appendonlydir/b.aof.manifest appendonlydir/appendonly.aof.1.base.rdb.bak",
		}
		paths[appendOnly == "no"] += " appendonlydir/appendonly.aof.manifest appendonlydir/appendonly.aof.2.incr.aof"
		rules := New(dbhost.Host{}).FileRules(driver.Partition{Directory: "/data"}, dir)
		for want, list := range paths {
			for path := range strings.FieldsSeq(list) {
				if rules.Foreign(path) != want {
					t.Errorf("with appendonly %s, %s is foreign: %t", appendOnly, path, !want)
				}
			}
		}
	}
}

func TestRelocationStopsNoOtherUnit(t *testing.T) {
	in := installation{unit: "redis-server@b.service", instance: "b"}
	if got := in.relocation(true).Command.String(); !strings.Contains(got, dbhost.StopOnly(in.unit).String()) {
		t.Errorf("the command also stops dependent units: %s", got)
	}
}

func TestStartWithoutFileKeepsRecordedUnit(t *testing.T) {
	recorded := &dbhost.Unit{Name: packagedUnit, Patterns: []string{packagedConfig}}
	s := server{state: state{Unit: recorded}, account: dbhost.Self()}
	if got := s.readUnit(packagedUnit); got != recorded {
		t.Errorf("the unit is recorded as %+v", got)
	}
}
