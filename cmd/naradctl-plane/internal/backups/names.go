// Package backups stores the controller backups that an agent receives, in a directory that only the agent's user can
// read. The package does not authorize senders, and never serves a backup: a restore reads the files as root.
package backups

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// Folder is the name of the directory within an agent's data directory.
const Folder = "controller-backups"

// The limits of what an agent keeps.
const (
	// MaxBytes bounds one backup, and maxTotalBytes all of them.
	MaxBytes      = 512 << 20
	maxTotalBytes = 2 * MaxBytes
	// An agent retains the 3 newest backups, and the last backup of each of 4 earlier days and 2 earlier clusters.
	retainedNewest, retainedDays, retainedClusters = 3, 4, 2
)

const timeLayout = "20060102T150405Z"

var fileName = regexp.MustCompile(`^(\d{8}T\d{6}Z)-([0-9A-Za-z]{1,64})-(0|[1-9]\d*)\.snap$`)

// File describes a backup by its name.
type File struct {
	CreatedAt time.Time
	Cluster   cluster.ClusterID
	Revision  cluster.Revision
	// Size is not part of the name.
	Size int64
}

// Name returns the file's name.
func (f File) Name() string {
	return fmt.Sprintf("%s-%s-%d.snap", f.CreatedAt.UTC().Format(timeLayout), f.Cluster, f.Revision)
}

// Parse is the inverse of Name. It returns false for any other name.
func Parse(name string) (File, bool) {
	parts := fileName.FindStringSubmatch(name)
	if parts == nil {
		return File{}, false
	}
	at, timeErr := time.Parse(timeLayout, parts[1])
	revision, err := strconv.ParseUint(parts[3], 10, 64)
	f := File{CreatedAt: at, Cluster: cluster.ClusterID(parts[2]), Revision: cluster.Revision(revision)}
	return f, timeErr == nil && err == nil
}

// SortNewestFirst orders by revision, which grows across restores too. A clock only breaks ties.
func SortNewestFirst(files []File) {
	slices.SortFunc(files, func(a, b File) int {
		return cmp.Or(cmp.Compare(b.Revision, a.Revision), b.CreatedAt.Compare(a.CreatedAt))
	})
}

// obsolete returns the files to delete. It never includes the newest.
func obsolete(files []File) (out []File) {
	SortNewestFirst(files)
	days, clusters := map[string]bool{}, map[cluster.ClusterID]bool{}
	var newest, ofDays int
	var total int64
	for i, f := range files {
		day, keep := f.CreatedAt.UTC().Format(time.DateOnly), true
		switch {
		case i > 0 && total+f.Size > maxTotalBytes:
			keep = false
		case i > 0 && f.Revision == files[i-1].Revision && f.Cluster == files[i-1].Cluster:
			keep = false // repeated backups of an idle cluster must not displace its earlier states
		case newest < retainedNewest:
			newest++
		case !clusters[f.Cluster] && len(clusters) <= retainedClusters:
		case !days[day] && ofDays < retainedDays:
			ofDays++
		default:
			keep = false
		}
		if !keep {
			out = append(out, f)
			continue
		}
		days[day], clusters[f.Cluster], total = true, true, total+f.Size
	}
	return out
}
