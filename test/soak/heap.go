package main

import (
	"errors"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
)

// profileRate is the average number of bytes between the allocations that a daemon samples. Go's default of 512 KiB is
// about as large as the leaks to find.
const profileRate = "8192"

// These patterns match a function anywhere in the stack of an allocation.
var (
	// memtable matches Pebble's memtables. They double up to a fixed size, in steps that would hide a leak.
	memtable = regexp.MustCompile(`/pebble/.*\.newMemTable$`)
	// bounded matches the structures that have a limit, but that fill or cycle by megabytes during a run.
	bounded = regexp.MustCompile(strings.Join([]string{
		`/pebble/`,
		// The Raft log is compacted every 10,000 entries.
		`/etcdraft\.`,
		// Real moves replace the smaller records that filled the history.
		`/fsm\.\(\*Machine\)\.Apply$`, `/api\.\(\*messageCache\)\.of$`,
		// Reused buffers grow to the largest message, which is a part of a backup.
		`^sync\.\(\*Pool\)\.Get$`, `^bytes\.growSlice$`, `\.ReadFrame$`, `\.writeRequestBody$`,
		// Compressors are allocated on first use.
		`/compression\.`,
	}, "|"))
)

// Field numbers of pprof's profile.proto.
const (
	profileSample, profileLocation, profileFunction, profileString = 2, 4, 5, 6

	sampleLocation, sampleValue = 1, 2
	locationID, locationLine    = 1, 4
	lineFunction                = 1
	functionID, functionName    = 1, 2
)

// inUseBytes is the index of inuse_space among a heap sample's values.
const inUseBytes = 3

var errBadProfile = errors.New("malformed heap profile")

// liveHeap returns the bytes in use in an uncompressed heap profile, except for the allocations below a function that
// matches excluded. It reads the binary format, because a daemon needs seconds to print a detailed profile as text.
func liveHeap(profile []byte, excluded *regexp.Regexp) (total int64, err error) {
	var d decoder
	names := d.fields(profile, profileString)
	skipFunction, skipLocation := map[uint64]bool{}, map[uint64]bool{}
	for _, function := range d.fields(profile, profileFunction) {
		name := d.number(function, functionName, 0)
		skipFunction[d.number(function, functionID, 0)] = name < uint64(len(names)) && excluded.Match(names[name])
	}
	for _, location := range d.fields(profile, profileLocation) {
		for _, line := range d.fields(location, locationLine) {
			if skipFunction[d.number(line, lineFunction, 0)] {
				skipLocation[d.number(location, locationID, 0)] = true
			}
		}
	}
	for _, sample := range d.fields(profile, profileSample) {
		bytes := d.number(sample, sampleValue, inUseBytes)
		if bytes > 0 && !slices.ContainsFunc(d.numbers(sample, sampleLocation), func(id uint64) bool {
			return skipLocation[id]
		}) {
			total += int64(bytes)
		}
	}
	if d.bad || total <= 0 {
		return 0, errBadProfile
	}
	return total, nil
}

// decoder reads protobuf messages without a schema, and sets bad if one is malformed.
type decoder struct{ bad bool }

// fields returns the encoded values of a repeated field.
func (d *decoder) fields(message []byte, field protowire.Number) (values [][]byte) {
	for len(message) > 0 {
		number, kind, size := protowire.ConsumeField(message)
		if size < 0 {
			d.bad = true
			return nil
		}
		if number == field {
			_, _, tagSize := protowire.ConsumeTag(message)
			value := message[tagSize:size]
			if kind == protowire.BytesType {
				value, _ = protowire.ConsumeBytes(value)
			}
			values = append(values, value)
		}
		message = message[size:]
	}
	return values
}

// numbers returns the values of a repeated integer field, which may be packed.
func (d *decoder) numbers(message []byte, field protowire.Number) (values []uint64) {
	for packed := slices.Concat(d.fields(message, field)...); len(packed) > 0; {
		value, size := protowire.ConsumeVarint(packed)
		if size < 0 {
			d.bad = true
			return nil
		}
		values, packed = append(values, value), packed[size:]
	}
	return values
}

// number returns one value of an integer field, or zero if the value is absent.
func (d *decoder) number(message []byte, field protowire.Number, index int) uint64 {
	if values := d.numbers(message, field); index < len(values) {
		return values[index]
	}
	return 0
}
