package compose

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/internal/host/atomicfile"
	"github.com/naradctl/naradctl-plane/internal/host/fstree"
	"github.com/naradctl/naradctl-plane/internal/host/subprocess"
)

// A volume's data is in a directory of the engine. It is exchanged atomically with a notice, a plain text file, which
// no container can use as a directory. A container that mounts the volume therefore has the only current data, or none.
//
// On one file system, the exchange itself puts the data into the project. Otherwise the data is copied first, and the
// exchange leaves the original next to the notice.

const (
	partialSuffix = ".partial"
	awaySuffix    = ".away"
	fenceNotice   = "naradctl-plane has moved the data of this volume to %s. " +
		"This file keeps containers from starting on an empty or outdated volume.\n"
)

var (
	unfinishedCopy = destroy.Scratch("a copy of a volume that is not fenced yet")
	placeholder    = destroy.Scratch("a link or a notice of a volume's conversion")
)

// relocation moves the data of one volume.
type relocation struct {
	from, to string
	// copies means that the two paths cannot be exchanged.
	copies bool
}

// fenced reports whether the volume's directory has been replaced. The project then has the only current data.
func (r relocation) fenced() bool {
	info, err := os.Lstat(r.from)
	return err == nil && info.Mode().IsRegular()
}

// finishConversion stops the project, carries out p.Conversion and removes the containers. If it fails before any
// volume is fenced, it abandons the conversion. p.Conversion is nil afterwards if the project may be started. The
// caller holds the directory's lock.
func (d *Driver) finishConversion(ctx context.Context, p *project, out io.Writer) error {
	var all []relocation
	for _, name := range slices.Sorted(maps.Keys(p.Conversion.Volumes)) {
		v, err := d.engine.Volume(ctx, name)
		if err != nil {
			return fmt.Errorf("inspect volume %s: %w", name, err)
		}
		all = append(all, relocation{from: v.Mountpoint, to: p.volumePath(name)})
	}
	err := d.prepareRelocations(ctx, p, all, out)
	if err != nil && !slices.ContainsFunc(all, relocation.fenced) {
		for _, r := range all {
			err = errors.Join(err, destroy.RemoveAll(r.to+partialSuffix, unfinishedCopy))
		}
		return errors.Join(fmt.Errorf("nothing was converted: %w", err), p.endConversion())
	}
	for _, r := range all {
		if err == nil {
			err = r.commit()
		}
	}
	if err == nil && p.Conversion.Override != "" {
		err = atomicfile.Rewrite(absolute(p.dir, p.Conversion.Override), []byte(p.Conversion.Text), 0o644)
	}
	if err == nil {
		err = d.remove(ctx, slices.Concat(p.containers, p.oneOffs))
	}
	if err != nil {
		return err
	}
	return p.endConversion()
}

func (p *project) endConversion() error {
	ended := p.state
	ended.Conversion = nil
	if err := ended.write(p.dir); err != nil {
		return err
	}
	p.state = ended
	return nil
}

// prepareRelocations stops the project, and copies the volumes that cannot be exchanged.
func (d *Driver) prepareRelocations(ctx context.Context, p *project, all []relocation, out io.Writer) (err error) {
	if err := os.MkdirAll(filepath.Join(p.workDir(), volumesDir), 0o700); err != nil {
		return err
	}
	if err := atomicfile.SyncDir(p.workDir()); err != nil {
		return err
	}
	for i, r := range all {
		if !r.fenced() {
			if all[i].copies, err = r.needsCopy(); err != nil {
				return err
			}
		}
	}
	fmt.Fprintln(out, "stopping the project")
	if err := d.stop(ctx, p); err != nil {
		return err
	}
	if warning := killWarning(p.Killed); warning != "" {
		fmt.Fprintln(out, "warning: "+warning)
	}
	for _, r := range all {
		if r.copies {
			cmdline.Fprintf(out, "copying %s from another file system\n", r.to)
			if err := r.copy(ctx); err != nil {
				return err
			}
		}
	}
	return nil
}

// needsCopy reports whether the volume must be copied, because r.from and r.to cannot be exchanged atomically. The test
// exchanges temporary files. The error is set if the volume's file system supports no exchange at all.
func (r relocation) needsCopy() (bool, error) {
	if info, err := os.Lstat(r.from); err != nil || !info.IsDir() {
		return false, errors.Join(fmt.Errorf("%s is not a directory of this host", r.from), err)
	}
	near, far, second := r.from+awaySuffix, r.to+".notice", r.from+".notice"
	if err := errors.Join(r.writeNotice(near), r.writeNotice(far), r.writeNotice(second)); err != nil {
		return false, err
	}
	unsupported, apart := exchange(near, second), exchange(near, far)
	for _, path := range []string{near, far, second} {
		unsupported = errors.Join(unsupported, destroy.Remove(path, placeholder))
	}
	return apart != nil, unsupported
}

// writeNotice writes a text file that names the data's new location. A link or an earlier notice at path is replaced.
func (r relocation) writeNotice(path string) error {
	return atomicfile.Replace(path, fmt.Appendf(nil, fenceNotice, r.to), 0o644)
}

// copy makes a durable copy of the stopped volume next to its future path. An earlier copy is not trusted, because the
// project may have run since.
func (r relocation) copy(ctx context.Context) error {
	partial := r.to + partialSuffix
	if err := destroy.RemoveAll(partial, unfinishedCopy); err != nil {
		return err
	}
	// With --archive alone, cp ignores a failure to keep extended attributes.
	cmd := subprocess.Command(ctx, "cp", "--archive", "--preserve=xattr", "--reflink=auto", "--no-target-directory",
		r.from, partial)
	var output limitedBuffer
	cmd.Stderr = &output
	if err := subprocess.Run(cmd); err != nil {
		return fmt.Errorf("copy %s: %w: %s", r.from, err, cluster.Excerpt(string(output)))
	}
	dir, err := fstree.Open(partial)
	if err != nil {
		return err
	}
	return errors.Join(dir.SyncFS(), dir.Close())
}

// limitedBuffer keeps the beginning of an output that may have a line for each file.
type limitedBuffer []byte

func (b *limitedBuffer) Write(p []byte) (int, error) {
	*b = append(*b, p[:min(len(p), cluster.MaxExcerpt-len(*b))]...)
	return len(p), nil
}

// commit fences the volume, and gives its data the final path.
func (r relocation) commit() error {
	if !r.fenced() {
		other := r.to
		if r.copies {
			other = r.from + awaySuffix
		} else if err := destroy.RemoveAll(r.to+partialSuffix, unfinishedCopy); err != nil { // of an earlier attempt
			return err
		}
		if err := r.writeNotice(other); err != nil {
			return err
		}
		if err := exchange(r.from, other); err != nil {
			return err
		}
	}
	if err := atomicfile.SyncDir(filepath.Dir(r.from)); err != nil {
		return err
	}
	if info, err := os.Lstat(r.to); err == nil && !info.IsDir() {
		if err := destroy.Remove(r.to, placeholder); err != nil {
			return err
		}
	}
	if _, err := os.Lstat(r.to); errors.Is(err, fs.ErrNotExist) {
		if err := os.Rename(r.to+partialSuffix, r.to); err != nil {
			return err
		}
	}
	return atomicfile.SyncDir(filepath.Dir(r.to))
}
