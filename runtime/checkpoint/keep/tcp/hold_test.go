package tcp

import (
	"io"
	"net"
	"os"
	"testing"
	"time"
)

func TestLocalDataWaitsForTheRelease(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	m.sh("ip address add 10.0.0.1/32 dev lo")
	var sender, receiver net.Conn
	m.do(func() error {
		listener, err := net.Listen("tcp", "10.0.0.1:80")
		if err != nil {
			return err
		}
		defer listener.Close()
		if sender, err = net.Dial("tcp", "10.0.0.1:80"); err != nil {
			return err
		}
		receiver, err = listener.Accept()
		return err
	})
	defer sender.Close()
	defer receiver.Close()

	// More than the receiver's buffer takes, so some of it stays in the sender's queue.
	must(t, sender.SetWriteDeadline(time.Now().Add(500*time.Millisecond)))
	sent, _ := sender.Write(make([]byte, 64<<20))
	hold, err := Save(m.pid, t.TempDir())
	must(t, err)
	defer hold.Release()

	must(t, receiver.SetReadDeadline(time.Now().Add(500*time.Millisecond)))
	early, err := io.CopyN(io.Discard, receiver, int64(sent))
	if !os.IsTimeout(err) {
		t.Fatalf("%d of %d bytes have arrived during the hold: %v", early, sent, err)
	}
	hold.Release()
	must(t, receiver.SetReadDeadline(time.Now().Add(time.Minute)))
	_, err = io.CopyN(io.Discard, receiver, int64(sent)-early)
	must(t, err)
}
