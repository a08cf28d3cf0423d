package probe

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"time"
)

const (
	attemptTimeout  = 2 * time.Second
	messageInterval = 2 * time.Millisecond
	// lastAnswerTimeout limits the wait after a migration. TCP doubles its wait with each loss during the downtime.
	lastAnswerTimeout = 30 * time.Second
)

// serve answers each connection until the listener is closed.
func serve(listener net.Listener) {
	for {
		conn, err := listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			time.Sleep(retryInterval)
			continue
		}
		go echo(conn)
	}
}

// echo does not use io.Copy, whose splice would add pipes to the checkpoint.
func echo(conn net.Conn) {
	defer conn.Close()
	var message [8]byte
	for {
		if _, err := io.ReadFull(conn, message[:]); err != nil {
			return
		}
		if _, err := conn.Write(message[:]); err != nil {
			return
		}
	}
}

// exchange sends a number and expects it back.
func exchange(conn net.Conn, sent uint64) error {
	if err := binary.Write(conn, binary.BigEndian, sent); err != nil {
		return err
	}
	var got uint64
	if err := binary.Read(conn, binary.BigEndian, &got); err != nil {
		return err
	}
	if got != sent {
		return fmt.Errorf("%s answered %d to message %d", conn.RemoteAddr(), got, sent)
	}
	return nil
}

// connect exchanges one message over a new connection.
func connect(address string) error {
	conn, err := net.DialTimeout("tcp", address, attemptTimeout)
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(attemptTimeout)); err != nil {
		return err
	}
	return exchange(conn, uint64(time.Now().UnixNano()))
}

// converse exchanges messages until one that it has sent after the end of ctx is answered.
func converse(ctx context.Context, conn net.Conn) Outcome {
	context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Now().Add(lastAnswerTimeout)) })
	var longest time.Duration
	for number := uint64(1); ; number++ {
		last := ctx.Err() != nil
		sent := time.Now()
		if err := exchange(conn, number); err != nil {
			return outcomeOf(err)
		}
		longest = max(longest, time.Since(sent))
		if last {
			return Outcome{PauseMS: float64(longest.Microseconds()) / 1000}
		}
		time.Sleep(messageInterval)
	}
}
