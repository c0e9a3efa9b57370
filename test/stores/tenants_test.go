package stores

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/driver"
	require "github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/need"
)

// The damage is in a page that only a full scan reads, so it shows which call scans.
func TestTenantIsScannedBeforeTheFreezeOrElseInIt(t *testing.T) {
	t.Parallel()
	need.Programs(t, "python3")
	ctx, dir := t.Context(), ShortDir(t)
	host := require.Get(NewTenants("../../deploy/stores", dir))
	defer host.Stop()
	d := require.Get(driver.Dial(host.Driver(), 0))
	defer d.Shutdown()
	require.Get(d.Describe(ctx))
	p := driver.Partition{Name: "tenants/0", Directory: filepath.Join(dir, "data")}
	require.Do(d.Open(ctx, p, true))
	require.Do(FillTenant(ctx, p.Directory, 1))
	intact := require.Get(d.Offer(ctx, p))
	if len(intact.Blockers) > 0 {
		t.Fatal(intact.Blockers)
	}
	file := require.Get(os.OpenFile(filepath.Join(p.Directory, "notes.db"), os.O_WRONLY, 0))
	require.Get(file.WriteAt(bytes.Repeat([]byte{0xff}, 4096), 100*4096))
	require.Do(file.Close())
	if offer := require.Get(d.Offer(ctx, p)); !strings.Contains(strings.Join(offer.Blockers, ""), "damaged") {
		t.Errorf("a damaged tenant is offered: %+v", offer)
	}
	require.Do(d.Close(ctx, p))
	if _, err := d.Check(ctx, p); err == nil || !strings.Contains(err.Error(), "damaged") {
		t.Errorf("Check of a damaged copy that no source has scanned: %v", err)
	}
	require.Get(d.Preflight(ctx, p, intact))
	if _, err := d.Check(ctx, p); err != nil {
		t.Errorf("Check repeats the source's scan: %v", err)
	}
}

// A failed copy can leave an empty file, which SQLite would take for a new database.
func TestTenantRefusesAnEmptyFile(t *testing.T) {
	t.Parallel()
	need.Programs(t, "python3")
	host := require.Get(NewTenants(examples, ShortDir(t)))
	defer host.Stop()
	d := require.Get(driver.Dial(host.Driver(), 0))
	defer d.Shutdown()
	p := driver.Partition{Name: "tenants/0", Directory: t.TempDir()}
	require.Do(os.WriteFile(filepath.Join(p.Directory, "notes.db"), nil, 0o600))
	if err := d.Open(t.Context(), p, false); err == nil {
		t.Error("the empty file was opened")
	}
	require.OK(t, d.Open(t.Context(), p, true))
}
