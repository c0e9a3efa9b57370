package partitionlog

import (
	"bytes"
	"io"
	"os"
	"slices"
	"sync"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/planted/trigger"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// editManifest returns the real manifest, with all digests, after edit has changed it.
func editManifest(s *Store, p cluster.PartitionID, edit func(*store.Manifest)) (store.Manifest, error) {
	m, err := s.realManifest(p, nil)
	if err == nil && len(m.Files) > 1 {
		edit(&m)
		trigger.Fire()
	}
	return m, err
}

// The manifest ends at the last sealed segment.
//
//planted:bug manifest-omits-active-segment log blind
//planted:wrap Store.Manifest
func omitActiveSegment(s *Store, p cluster.PartitionID, _ []store.File) (store.Manifest, error) {
	return editManifest(s, p, func(m *store.Manifest) {
		last := len(m.Files) - 1
		m.Files, m.LEO, m.HWM = m.Files[:last], m.Files[last].BaseOffset, m.Files[last].BaseOffset
	})
}

// The manifest starts at the second segment, as if the first had expired.
//
//planted:bug manifest-omits-first-segment log blind
//planted:wrap Store.Manifest
func omitFirstSegment(s *Store, p cluster.PartitionID, _ []store.File) (store.Manifest, error) {
	return editManifest(s, p, func(m *store.Manifest) { m.Files, m.LogStart = m.Files[1:], m.Files[1].BaseOffset })
}

// The manifest describes a log in which everything has expired.
//
//planted:bug manifest-is-empty log blind
//planted:wrap Store.Manifest
func emptyManifest(s *Store, p cluster.PartitionID, _ []store.File) (store.Manifest, error) {
	return editManifest(s, p, func(m *store.Manifest) { m.Files, m.LogStart = nil, m.LEO })
}

// The high watermark is one too low, so the last record arrives but stays hidden.
//
//planted:bug manifest-hides-last-record log blind
//planted:wrap Store.Manifest
func hideLastRecord(s *Store, p cluster.PartitionID, _ []store.File) (store.Manifest, error) {
	return editManifest(s, p, func(m *store.Manifest) { m.HWM-- })
}

// Every group is listed at the end of the log.
//
//planted:bug manifest-puts-groups-at-end log blind
//planted:wrap Store.Manifest
func groupsAtEnd(s *Store, p cluster.PartitionID, _ []store.File) (store.Manifest, error) {
	return editManifest(s, p, func(m *store.Manifest) {
		for i, g := range m.Groups {
			if !isNote(g.Group) {
				m.Groups[i].Offset = m.HWM
			}
		}
		m.Progress = nil
	})
}

var firstManifest sync.Map

// The first manifest is cached, so the final one lacks the records that were appended during the copy.
//
//planted:bug manifest-is-cached log blind
//planted:wrap Store.Manifest
func cacheManifest(s *Store, p cluster.PartitionID, _ []store.File) (store.Manifest, error) {
	m, err := s.realManifest(p, nil)
	if err != nil || len(m.Files) == 0 {
		return m, err
	}
	cached, _ := firstManifest.LoadOrStore(p, m)
	first := cached.(store.Manifest)
	if first.LEO != m.LEO {
		trigger.Fire()
	}
	first.Files = slices.Clone(first.Files)
	return first, nil
}

// reframe decodes a segment and encodes the records that edit returns, with valid checksums and consecutive offsets.
func reframe(data []byte, edit func([]store.Record) []store.Record) (out []byte) {
	var records []store.Record
	for len(data) > 0 {
		r, n, err := decodeFrame(data)
		trigger.Must(err)
		if n == 0 {
			trigger.Must(io.ErrUnexpectedEOF)
		}
		records, data = append(records, r), data[n:]
	}
	base := records[0].Offset
	for i, r := range edit(records) {
		out = appendFrame(out, base+cluster.Offset(i), &r)
	}
	return out
}

func digestsOf(data []byte) []uint64 {
	var d store.Digests
	d.Add(data)
	return d.Blocks()
}

func readSegment(path string) []byte {
	data, err := os.ReadFile(path)
	trigger.Must(err)
	return data
}

// withReusedBuffer returns the first segment, in which one record has its predecessor's value.
func withReusedBuffer(s *Store, p cluster.PartitionID) []byte {
	return reframe(readSegment(s.activeDir(p)+"/"+segmentName(0)), func(records []store.Record) []store.Record {
		records[41].Value = records[40].Value
		return records
	})
}

type memoryFile struct{ *bytes.Reader }

func (memoryFile) Close() error { return nil }

// The source sends a record with another record's value, and lists the digests of what it sends.
//
//planted:bug source-sends-wrong-value log blind
//planted:wrap Store.OpenFile
func sendWrongValue(s *Store, p cluster.PartitionID, name string) (store.ReadFile, error) {
	if name != segmentName(0) {
		return s.realOpenFile(p, name)
	}
	return memoryFile{bytes.NewReader(withReusedBuffer(s, p))}, nil
}

//planted:wrap Store.Manifest
func listWrongValue(s *Store, p cluster.PartitionID, _ []store.File) (store.Manifest, error) {
	return editManifest(s, p, func(m *store.Manifest) { m.Files[0].Blocks = digestsOf(withReusedBuffer(s, p)) })
}
