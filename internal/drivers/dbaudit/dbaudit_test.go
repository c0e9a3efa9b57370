package dbaudit

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"hash/crc32"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/contract"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// The tests in test/stores run these audits on the files of real servers.

type audit func(context.Context, contract.FrozenFiles) ([]driver.Difference, error)

func writeFiles(t testing.TB, files map[string]string) string {
	dir := t.TempDir()
	for path, text := range files {
		must.Do(os.MkdirAll(filepath.Dir(filepath.Join(dir, path)), 0o700))
		must.Do(os.WriteFile(filepath.Join(dir, path), []byte(text), 0o600))
	}
	return dir
}

func items(t *testing.T, compare audit, files contract.FrozenFiles) (out []string) {
	t.Helper()
	found, err := compare(t.Context(), files)
	must.OK(t, err)
	for _, d := range found {
		out = append(out, d.Item)
	}
	slices.Sort(out)
	return out
}

func TestOnlyDispensableFilesMayBeOmitted(t *testing.T) {
	for name, tc := range map[string]struct {
		compare             audit
		present             map[string]string
		dispensable, needed string
	}{
		"redis": {
			Redis, map[string]string{"naradctl-plane.json": `{"settings": {"dbfilename": "temp-7.rdb"}}`},
			"temp-123.rdb temp-1700000000.55.rdb temp-rewriteaof-bg-9.aof redis.pid naradctl-plane.log .tmp-4711",
			".tmp-notes appendonlydir/temp-1.rdb backups/temp-2.rdb data.sock temp-7.rdb temp-sensors.rdb",
		},
		"postgresql": {
			PostgreSQL, map[string]string{"global/pg_control": strings.Repeat("\x00", 48), "pg_wal/empty": ""},
			"postmaster.pid postmaster.opts base/pgsql_tmp/pgsql_tmp1.0 base/1/pg_internal.init .s.PGSQL.5432.lock",
			"archive/pg_wal/segment base/1/1259 pg_internal.init.bak pg_replslot/orders/state",
		},
	} {
		omitted := append(strings.Fields(tc.dispensable+" "+tc.needed), "empty")
		for _, path := range omitted {
			tc.present[path] = "42\n"
		}
		tc.present["empty"] = ""
		got := items(t, tc.compare, contract.FrozenFiles{Dir: writeFiles(t, tc.present), Omitted: omitted})
		if !slices.Equal(got, strings.Fields(tc.needed)) {
			t.Errorf("%s: the audit names %q, want %s", name, got, tc.needed)
		}
	}
}

const (
	setCommand = "*3\r\n$3\r\nset\r\n$1\r\nk\r\n$1\r\nv\r\n"
	multi      = "*1\r\n$5\r\nMULTI\r\n"
	exec       = "*1\r\n$4\r\nEXEC\r\n"
)

func TestATornTailOfAnAppendOnlyFileIsNotData(t *testing.T) {
	for _, complete := range []string{"", setCommand, "#TS:1\r\n" + setCommand, multi + setCommand + exec} {
		for _, tail := range []string{"", "*3\r\n$3\r\nse", multi + setCommand, "\x00\x00", setCommand[:26]} {
			got := completeCommands(bufio.NewReader(strings.NewReader(complete + tail)))
			if got != int64(len(complete)) {
				t.Errorf("%q followed by %q has %d complete bytes", complete, tail, got)
			}
		}
	}
}

func FuzzRedisFiles(f *testing.F) {
	f.Add([]byte("REDIS0010\xfa\x03ver\xc0\x40\xfa\x01a\xc3\x02\x09ab\xfe\x00"))
	f.Add([]byte(multi + setCommand + exec))
	f.Fuzz(func(t *testing.T, b []byte) {
		if selectsDatabase(bufio.NewReader(bytes.NewReader(b))) && !bytes.Contains(b, []byte{0xFE}) {
			t.Error("a snapshot without a database has keys")
		}
		n := completeCommands(bufio.NewReader(bytes.NewReader(b)))
		if again := completeCommands(bufio.NewReader(bytes.NewReader(b[:n]))); again != n {
			t.Errorf("%d complete bytes become %d without their tail", n, again)
		}
	})
}

const (
	testPage, testSegment = 1 << 10, 4 << 10
	firstSegment          = "000000010000000000000001"
)

// segmentWith returns the second segment of a WAL with records of the given lengths, and where each begins.
func segmentWith(lengths ...int) (segment []byte, starts []position) {
	order := binary.NativeEndian
	put := func(b []byte) {
		for i := range b {
			if len(segment)%testPage == 0 {
				header := make([]byte, longPageHeader)
				order.PutUint16(header[pageFlagsAt:], uint16(min(i, continuesRecord)))
				order.PutUint64(header[pageAddressAt:], uint64(testSegment+len(segment)))
				order.PutUint32(header[segmentSizeAt:], testSegment)
				order.PutUint32(header[pageSizeAt:], testPage)
				if len(segment) > 0 {
					header = header[:shortPageHeader]
				}
				segment = append(segment, header...)
			}
			if i == 0 {
				starts = append(starts, position(testSegment+len(segment)))
			}
			segment = append(segment, b[i])
		}
	}
	for i, n := range lengths {
		record := append(make([]byte, recordHeader), bytes.Repeat([]byte{'x'}, n-recordHeader)...)
		if order.PutUint32(record, uint32(n)); i > 0 {
			order.PutUint64(record[previousAt:], uint64(starts[i-1]))
		}
		sum := crc32.Update(crc32.Checksum(record[recordHeader:], castagnoli), castagnoli, record[:checksumAt])
		order.PutUint32(record[checksumAt:], sum)
		put(record)
		segment = append(segment, make([]byte, -len(segment)&(recordAlignment-1))...)
	}
	return append(segment, make([]byte, testSegment-len(segment))...), starts
}

func lastRecordIn(t *testing.T, segment []byte, first position) position {
	w := must.Get(openWAL(writeFiles(t, map[string]string{firstSegment: string(segment)})))
	defer w.close()
	last, _, err := w.lastRecord(t.Context(), first)
	must.OK(t, err)
	return last
}

func TestTheWALEndsBeforeItsFirstDamagedRecord(t *testing.T) {
	// The second record ends with its page, and the header of the fourth is split between two.
	intact, starts := segmentWith(50, 928, 990, 1200, 30)
	for i, start := range starts[1:] {
		torn := slices.Clone(intact)
		torn[start-testSegment+1] ^= 1
		if got := lastRecordIn(t, torn, starts[0]); got != starts[i] {
			t.Errorf("with damage at %s, the last record is at %s, want %s", start, got, starts[i])
		}
	}
	if got := lastRecordIn(t, intact, starts[0]); got != starts[4] {
		t.Errorf("the last record is at %s, want %s", got, starts[4])
	}
}

func FuzzWAL(f *testing.F) {
	segment, starts := segmentWith(50, 928, 990, 1200, 30)
	f.Add(segment, uint32(starts[0]))
	f.Fuzz(func(t *testing.T, segment []byte, first uint32) {
		if lastRecordIn(t, segment, position(first)) < position(first) {
			t.Error("the last record precedes the first")
		}
	})
}
