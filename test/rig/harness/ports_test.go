package harness

import (
	"errors"
	"net"
	"syscall"
	"testing"
)

func TestFreeAddressStaysReservedAcrossRestarts(t *testing.T) {
	listenAndClose := func(address string) string {
		l, err := net.Listen("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		return l.Addr().String()
	}
	reserved := map[string]bool{}
	for range 100 {
		address := FreeAddress()
		reserved[listenAndClose(address)] = true
		if _, err := net.Dial("tcp", address); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Fatalf("dial %s while its server is down: %v", address, err)
		}
	}
	for range 1000 {
		if address := listenAndClose("127.0.0.1:0"); reserved[address] {
			t.Fatalf("%s was given to another listener", address)
		}
	}
}
