// Package machineid identifies the installed operating system. It does not identify the hardware or a boot.
package machineid

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"os"
	"strings"
)

// Read returns a value that is derived from /etc/machine-id, or "" if the host has no valid ID.
func Read() string {
	text, _ := os.ReadFile("/etc/machine-id") // macOS and many containers have none
	return derive(string(text))
}

// derive hashes the ID, because machine-id(5) asks applications not to store the ID itself.
func derive(text string) string {
	const idBytes = 16
	id, err := hex.DecodeString(strings.TrimSpace(text))
	if err != nil || len(id) != idBytes {
		return ""
	}
	mac := hmac.New(sha256.New, id)
	mac.Write([]byte("naradctl-plane"))
	return hex.EncodeToString(mac.Sum(nil)[:idBytes])
}
