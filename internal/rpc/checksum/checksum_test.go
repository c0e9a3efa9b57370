package checksum

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"testing"
	"testing/iotest"
)

// fakeConn reads from in, and collects what is written.
type fakeConn struct {
	net.Conn
	in                 io.Reader
	out                bytes.Buffer
	closed, halfClosed bool
}

func (c *fakeConn) Read(p []byte) (int, error) {
	if c.closed {
		return 0, net.ErrClosed
	}
	return c.in.Read(p)
}

func (c *fakeConn) Write(p []byte) (int, error) { return c.out.Write(p) }
func (c *fakeConn) Close() error                { c.closed = true; return nil }
func (c *fakeConn) CloseWrite() error           { c.halfClosed = true; return nil }

func ignore(error) {}

func randomBytes(seed byte, n int) []byte {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(b) // never fails
	return b
}

// readFrames returns what each read of a Socket yields with a buffer of a size.
func readFrames(t testing.TB, s net.Conn, size int) (reads [][]byte) {
	for {
		buf := make([]byte, size)
		n, err := s.Read(buf)
		if errors.Is(err, io.EOF) {
			return reads
		}
		if err != nil {
			t.Fatal(err)
		}
		reads = append(reads, buf[:n])
	}
}

func framesOf(t testing.TB, data []byte, size int) [][]byte {
	return readFrames(t, Socket(&fakeConn{in: bytes.NewReader(data)}, ignore), size)
}

// receivers pass frames to each kind of end in pieces of a size. They return what it delivers and what it reports.
var receivers = map[string]func(frames []byte, size int) ([]byte, error){
	"socket": func(frames []byte, size int) (got []byte, reported error) {
		program := &fakeConn{}
		s := Socket(program, func(err error) { reported = err }).(*socket)
		for piece := range slices.Chunk(frames, size) {
			_, _ = s.Write(piece) // an error is also reported
		}
		_ = s.CloseWrite()
		return program.out.Bytes(), reported
	},
	"client": func(frames []byte, size int) (got []byte, reported error) {
		var pieces []io.Reader
		for piece := range slices.Chunk(frames, size) {
			pieces = append(pieces, bytes.NewReader(piece))
		}
		got, err := io.ReadAll(Client(&fakeConn{in: io.MultiReader(pieces...)}, func(err error) { reported = err }))
		if err != nil && !errors.Is(err, reported) {
			return nil, errors.New("the read has failed with an error that was not reported")
		}
		return got, reported
	},
}

func TestAnIntactStreamArrivesInAnyPieces(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	for seed := range byte(100) {
		data := randomBytes(seed, rng.IntN(1<<rng.IntN(19)))
		frames := slices.Concat(framesOf(t, data, 2*headerSize+1+rng.IntN(1<<rng.IntN(19)))...)
		for name, receive := range receivers {
			if got, err := receive(frames, 1+rng.IntN(1<<rng.IntN(19))); !bytes.Equal(got, data) || err != io.EOF {
				t.Fatalf("seed %d: the %s delivers %d of %d bytes: %v", seed, name, len(got), len(data), err)
			}
		}
	}
}

func TestNoDamageIsDelivered(t *testing.T) {
	// Equal payloads are the hardest case for the order of frames.
	for _, data := range [][]byte{randomBytes(1, 100), make([]byte, 100)} {
		frames := framesOf(t, data, 2*headerSize+20)
		whole := slices.Concat(frames...)
		check := func(what string, changed []byte, wants ...error) {
			for name, receive := range receivers {
				got, err := receive(changed, len(whole)*2)
				wanted := slices.ContainsFunc(wants, func(want error) bool { return errors.Is(err, want) })
				if !bytes.HasPrefix(data, got) || !wanted {
					t.Errorf("%s: the %s delivers %x and reports %v, want %v", what, name, got, err, wants)
				}
			}
		}
		for i := range whole {
			for bit := range 8 {
				flipped := slices.Clone(whole)
				flipped[i] ^= 1 << bit
				check(fmt.Sprintf("bit %d of byte %d flipped", bit, i), flipped, ErrDamaged)
			}
			check(fmt.Sprint("truncated at ", i), whole[:i], io.ErrUnexpectedEOF)
			check(fmt.Sprint("byte dropped at ", i), slices.Delete(slices.Clone(whole), i, i+1),
				ErrDamaged, io.ErrUnexpectedEOF)
		}
		for i, frame := range frames {
			before, after := slices.Concat(frames[:i]...), slices.Concat(frames[i+1:]...)
			check(fmt.Sprint("repeated frame ", i), slices.Concat(before, frame, frame, after), ErrDamaged)
			if i+1 < len(frames) {
				check(fmt.Sprint("dropped frame ", i), slices.Concat(before, after), ErrDamaged)
				check(fmt.Sprint("late frame ", i), slices.Concat(before, after, frame), ErrDamaged)
			}
		}
	}
}

func TestTheSenderLearnsOfDamage(t *testing.T) {
	program := &fakeConn{}
	s := Socket(program, ignore)
	if _, err := s.Write(make([]byte, headerSize)); !errors.Is(err, ErrDamaged) || !program.closed {
		t.Fatalf("the write returns %v, and the connection is closed: %t", err, program.closed)
	}
	answer := slices.Concat(readFrames(t, s, 100)...)
	for name, receive := range receivers {
		if _, err := receive(answer, 1); !errors.Is(err, errRejected) {
			t.Errorf("the %s reports %v", name, err)
		}
	}
}

func TestAResetEndsTheStreamAfterItsData(t *testing.T) {
	in := io.MultiReader(bytes.NewReader([]byte("last write")), iotest.ErrReader(errors.New("connection reset")))
	frames := readFrames(t, Socket(&fakeConn{in: iotest.DataErrReader(in)}, ignore), 100)
	if got, err := receivers["socket"](slices.Concat(frames...), 1); string(got) != "last write" || err != io.EOF {
		t.Errorf("got %q, %v", got, err)
	}
}

// missedDeadline fails one read.
type missedDeadline struct{ missed bool }

func (m *missedDeadline) Read([]byte) (int, error) {
	if m.missed {
		return 0, io.EOF
	}
	m.missed = true
	return 0, os.ErrDeadlineExceeded
}

func TestAReadMayFollowAMissedDeadline(t *testing.T) {
	frames := slices.Concat(framesOf(t, []byte("payload"), 100)...)
	for cut := range headerSize + len("payload") {
		in := io.MultiReader(bytes.NewReader(frames[:cut]), &missedDeadline{}, bytes.NewReader(frames[cut:]))
		c := Client(&fakeConn{in: in}, ignore)
		_, first := c.Read(make([]byte, 1))
		if got, err := io.ReadAll(c); !errors.Is(first, os.ErrDeadlineExceeded) || string(got) != "payload" {
			t.Errorf("cut at %d: got %v, and then %q, %v", cut, first, got, err)
		}
	}
}

func TestExtendContinuesBothDirections(t *testing.T) {
	incoming, outgoing := randomBytes(1, 200_000), randomBytes(2, 200_000)
	for _, handshake := range []int{0, 10, maxPayload, 100_000} {
		peer := &fakeConn{in: bytes.NewReader(slices.Concat(framesOf(t, incoming, 1<<18)...))}
		c := Client(peer, ignore)
		_, readErr := io.ReadFull(c, make([]byte, handshake))
		_, writeErr := c.Write(outgoing[:handshake])
		program := &fakeConn{in: bytes.NewReader(outgoing[handshake:])}
		local, remote := Extend(program, c)
		_, inErr := io.Copy(local, remote)
		_, outErr := io.Copy(remote, local)
		if err := errors.Join(readErr, writeErr, inErr, outErr); err != nil {
			t.Fatal(err)
		}
		sent, end := receivers["socket"](peer.out.Bytes(), 1000)
		if !bytes.Equal(program.out.Bytes(), incoming[handshake:]) || !bytes.Equal(sent, outgoing) || end != io.EOF {
			t.Errorf("after %d bytes: %d arrived, %d were sent: %v", handshake, program.out.Len(), len(sent), end)
		}
	}
}

func TestAClientEndsItsDirection(t *testing.T) {
	peer := &fakeConn{}
	c := Client(peer, ignore).(*conn)
	_, err := c.Write([]byte("request"))
	if err = errors.Join(err, c.CloseWrite()); err != nil || !peer.halfClosed {
		t.Fatalf("%v, half-closed: %t", err, peer.halfClosed)
	}
	if got, err := receivers["socket"](peer.out.Bytes(), 1); string(got) != "request" || err != io.EOF {
		t.Errorf("got %q, %v", got, err)
	}
}

// Agents of different releases exchange frames, so the format must not change.
func TestFormat(t *testing.T) {
	// e3069283 is the check value of CRC32C.
	const want = "010009e3069283" + "c11e2cff" + "313233343536373839" + "020000e3069283" + "846d3d9a"
	if got := fmt.Sprintf("%x", slices.Concat(framesOf(t, []byte("123456789"), 100)...)); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// FuzzReceive checks that both ends agree on any input, however it is divided.
func FuzzReceive(f *testing.F) {
	f.Add(slices.Concat(framesOf(f, []byte("some bytes in several frames"), 2*headerSize+10)...), uint8(3))
	f.Add([]byte("\x01\xff\xff not a frame"), uint8(0))
	f.Fuzz(func(t *testing.T, frames []byte, size uint8) {
		want, _ := receivers["client"](frames, len(frames)+1)
		for name, receive := range receivers {
			got, err := receive(frames, int(size)+1)
			// A socket withholds the intact frames of a write that also has damage.
			withheld := name == "socket" && errors.Is(err, ErrDamaged) && bytes.HasPrefix(want, got)
			if err == nil || !bytes.Equal(got, want) && !withheld {
				t.Errorf("the %s delivers %x and reports %v, want %x", name, got, err, want)
			}
		}
	})
}
