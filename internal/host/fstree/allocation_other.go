//go:build !linux

package fstree

import "errors"

func allocatedRanges(Descriptor) ([]Range, error) { return nil, errors.ErrUnsupported }

func tailIsSpeculative(Descriptor) bool { return false }
