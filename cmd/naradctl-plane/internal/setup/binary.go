package setup

import (
	"context"
	"crypto/sha256"
	"debug/buildinfo"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"runtime"

	"github.com/naradctl/naradctl-plane/cmd/naradctl-plane/internal/setup/plan"
)

// inspectBinary identifies a build. Its version is known only if it runs on this machine.
func inspectBinary(ctx context.Context, file string) (b plan.Binary, err error) {
	if b.Path, err = filepath.Abs(file); err != nil {
		return b, err
	}
	f, err := os.Open(b.Path)
	if err != nil {
		return b, err
	}
	defer f.Close()
	info, err := buildinfo.Read(f)
	if err != nil || path.Base(info.Path) != "naradctl-plane" {
		return b, fmt.Errorf("%s is not a naradctl-plane binary", file)
	}
	settings := map[string]string{}
	for _, s := range info.Settings {
		settings[s.Key] = s.Value
	}
	sum := sha256.New()
	if _, err := io.Copy(sum, f); err != nil {
		return b, err
	}
	b.Platform, b.Sum = settings["GOOS"]+"/"+settings["GOARCH"], fmt.Sprintf("%x", sum.Sum(nil))
	if b.Platform == runtime.GOOS+"/"+runtime.GOARCH {
		ctx, cancel := context.WithTimeout(ctx, contactTimeout)
		defer cancel()
		text, _ := exec.CommandContext(ctx, b.Path, "version").Output() // a download may not be executable
		b.Version = versionIn(string(text))
	}
	return b, nil
}

// install uploads a binary, and replaces the host's only if the new one is complete, runs there and is not older.
func (h *host) install(ctx context.Context, b plan.Binary) error {
	f, err := os.Open(b.Path)
	if err != nil {
		return err
	}
	defer f.Close()
	staged := path.Join(path.Dir(plan.BinaryFile), ".naradctl-plane.new")
	verify := sh(`new=%s
[ "$(sha256sum <"$new")" = %s ] || { echo "the uploaded binary is incomplete" >&2; exit 1; }
`, staged, b.Sum+"  -")
	text, err := h.run(ctx, uploadTimeout, lock+sh("rm -f %s; cat >%[1]s\n", staged)+verify+
		`chmod 755 "$new"; sync "$new"; "$new" version`, f)
	if err != nil {
		return err
	}
	if err := plan.CheckVersion(versionIn(text), h.Installed.Version); err != nil {
		_, _ = h.run(ctx, stepTimeout, sh("rm -f %s", staged), nil) // the next upload replaces it otherwise
		return err
	}
	_, err = h.run(ctx, stepTimeout, lock+verify+sh(`mv -f "$new" %s; sync %s`, plan.BinaryFile, path.Dir(staged)), nil)
	return err
}
