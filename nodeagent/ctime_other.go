//go:build !linux

package nodeagent

import "time"

func renamedAt(string) time.Time { return time.Time{} }
