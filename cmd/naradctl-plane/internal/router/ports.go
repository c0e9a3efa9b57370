package router

import (
	"errors"
	"fmt"
	"math"
	"net"
	"strings"
)

const defaultListenPort = 7000

// ErrListenPort reports that partitions cannot be given distinct, valid ports.
var ErrListenPort = errors.New("invalid listen port")

func assignListenPorts(routes []Route, first map[string]int) error {
	taken := map[int]string{}
	for i, r := range routes {
		port, set := first[r.Topic]
		if !set {
			port = defaultListenPort
		}
		port += int(r.Index)
		if port < 1 || port > math.MaxUint16 {
			return fmt.Errorf("%w: %s would get %d: change --listen-port", ErrListenPort, r.partition(), port)
		}
		if other, ok := taken[port]; ok {
			return fmt.Errorf("%w: %s and %s would share %d: choose another with --listen-port %s=PORT",
				ErrListenPort, other, r.partition(), port, r.Topic)
		}
		taken[port] = r.partition()
		routes[i].ListenPort = port
	}
	return nil
}

// checkBinds refuses an HAProxy configuration in which two sections bind the same address. HAProxy accepts that, and
// the kernel then spreads connections over both. Other kinds of files pass.
func checkBinds(text string) error {
	sections := map[string]string{} // by address
	section := ""
	for line := range strings.Lines(text) {
		words := strings.Fields(line)
		switch {
		case len(words) < 2:
		case words[0] == "listen" || words[0] == "frontend":
			section = words[1]
		case words[0] == "bind" && section != "":
			for address := range strings.SplitSeq(words[1], ",") {
				if host, port, _ := net.SplitHostPort(address); host == "*" || host == "0.0.0.0" {
					address = ":" + port
				}
				if other, ok := sections[address]; ok && other != section {
					return fmt.Errorf("%w: %s and %s both bind %s: use {{.ListenPort}} in the template, "+
						"and --listen-port TOPIC=PORT", ErrListenPort, other, section, address)
				}
				sections[address] = section
			}
		}
	}
	return nil
}
