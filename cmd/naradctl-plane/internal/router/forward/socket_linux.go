package forward

import (
	"io"
	"net"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// rawSocket reads and writes a connection with raw system calls, which is safe because the socket is non-blocking. It
// still waits in the netpoller, so deadlines and Close work as usual. It is not safe for concurrent use.
//
// net.Conn announces each system call to the scheduler, which wakes the runtime's monitor thread and may hand the
// CPU to another thread. With short messages, those context switches are much of the proxy's CPU time.
//
// Read waits only after EAGAIN, although TCP_INQ could predict that result. TCP_INQ reports a FIN but not a reset, and
// the netpoller is edge-triggered, so a reset that arrives together with data would never be noticed.
type rawSocket struct {
	conn syscall.RawConn
	// attempt is the method value of try, which would otherwise be allocated for each call.
	attempt func(fd uintptr) bool

	// The arguments and results of the current system call.
	trap, flags uintptr
	buf         []byte
	n           uintptr
	errno       syscall.Errno
}

// socketOf returns the cheapest way for one goroutine to read or write conn.
func socketOf(conn *net.TCPConn) io.ReadWriter {
	raw, err := conn.SyscallConn()
	if err != nil {
		return conn
	}
	s := &rawSocket{conn: raw}
	s.attempt = s.try
	return s
}

// try makes the system call, and returns false if the socket is not ready.
func (s *rawSocket) try(fd uintptr) bool {
	for {
		s.n, _, s.errno = unix.RawSyscall6(s.trap, fd,
			uintptr(unsafe.Pointer(unsafe.SliceData(s.buf))), uintptr(len(s.buf)), s.flags, 0, 0)
		if s.errno != unix.EINTR {
			return s.errno != unix.EAGAIN
		}
	}
}

func (s *rawSocket) Read(b []byte) (int, error) {
	s.trap, s.flags, s.buf = unix.SYS_RECVFROM, 0, b
	switch err := s.conn.Read(s.attempt); {
	case err != nil:
		return 0, err
	case s.errno != 0:
		return 0, s.errno
	case s.n == 0 && len(b) > 0:
		return 0, io.EOF
	}
	return int(s.n), nil
}

func (s *rawSocket) Write(b []byte) (written int, _ error) {
	for written < len(b) {
		s.trap, s.flags, s.buf = unix.SYS_SENDTO, unix.MSG_NOSIGNAL, b[written:]
		if err := s.conn.Write(s.attempt); err != nil {
			return written, err
		}
		if s.errno != 0 {
			return written, s.errno
		}
		written += int(s.n)
	}
	return written, nil
}
