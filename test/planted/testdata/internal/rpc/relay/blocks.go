package relay

import (
	"bytes"
	"net"
	"slices"

	"github.com/naradctl/naradctl-plane/test/planted/trigger"
)

// faultyConn writes what change makes of each block that contains marker.
type faultyConn struct {
	net.Conn
	marker string
	change func(block []byte) []byte
}

func (c faultyConn) Write(block []byte) (int, error) {
	out := block
	if bytes.Contains(block, []byte(c.marker)) {
		out = c.change(block)
	}
	if len(out) == 0 {
		return len(block), nil
	}
	_, err := c.Conn.Write(out)
	return len(block), err
}

func (c faultyConn) CloseWrite() error { return CloseWrite(c.Conn) }

// The relay loses blocks of the base backup.
//
//planted:bug relay-drops-block postgresql aimed
//planted:wrap forward
func dropBlock(dst, src net.Conn, done chan<- struct{}) {
	realForward(faultyConn{dst, trigger.InitialRow, func([]byte) []byte {
		trigger.Fire()
		return nil
	}}, src, done)
}

// The relay sends one block of commands twice, so the standby's offset runs ahead of its data.
//
//planted:bug relay-repeats-block redis aimed
//planted:wrap forward
func repeatBlock(dst, src net.Conn, done chan<- struct{}) {
	realForward(faultyConn{dst, trigger.RedisWrite, func(block []byte) []byte {
		if trigger.Fire() {
			return slices.Concat(block, block)
		}
		return block
	}}, src, done)
}

// The relay sends one block of commands in place of the next, and that one afterwards.
//
//planted:bug relay-reorders-blocks redis aimed
//planted:wrap forward
func reorderBlocks(dst, src net.Conn, done chan<- struct{}) {
	var held []byte
	realForward(faultyConn{dst, "", func(block []byte) []byte {
		if bytes.Contains(block, []byte(trigger.RedisWrite)) && trigger.Fire() {
			held = slices.Clone(block)
			return nil
		}
		block, held = slices.Concat(block, held), nil
		return block
	}}, src, done)
}

// Both directions use one buffer, so part of a block is overwritten between its read and its write.
//
//planted:bug relay-shares-buffer redis aimed
//planted:wrap forward
func shareBuffer(dst, src net.Conn, done chan<- struct{}) {
	realForward(faultyConn{dst, trigger.RedisWrite, func(block []byte) []byte {
		trigger.Overwrite(block, trigger.RedisWrite)
		return block
	}}, src, done)
}

// The relay ends one stream in the middle of the base backup, as if the source had.
//
//planted:bug relay-truncates-stream postgresql aimed
//planted:wrap forward
func truncateStream(dst, src net.Conn, done chan<- struct{}) {
	realForward(faultyConn{dst, trigger.InitialRow, func(block []byte) []byte {
		if !trigger.Fire() {
			return block
		}
		trigger.Must(CloseWrite(dst))
		return nil
	}}, src, done)
}

// One acknowledgement of the standby is changed on its way to the source.
//
//planted:bug relay-damages-acknowledgement redis aimed
//planted:wrap forward
func damageAcknowledgement(dst, src net.Conn, done chan<- struct{}) {
	realForward(faultyConn{dst, "\r\nACK\r\n", func(block []byte) []byte {
		if trigger.Fire() {
			block[len(block)-len("0\r\n")] ^= 1
		}
		return block
	}}, src, done)
}
