package dbhost

import (
	"net"

	"github.com/naradctl/naradctl-plane/test/planted/trigger"
)

type overwrittenConn struct{ net.Conn }

func (c overwrittenConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	trigger.Overwrite(b[:n], trigger.RedisWrite)
	return n, err
}

// The last relay before the standby reuses its buffer, after the bytes have left the tunnel.
//
//planted:bug standby-relay-reuses-buffer redis aimed
//planted:wrap Relay.join
func reuseBuffer(r *Relay, standby, source net.Conn) { r.realJoin(standby, overwrittenConn{source}) }
