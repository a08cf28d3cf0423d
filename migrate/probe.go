package migrate

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"time"

	"github.com/vzcluster/vzcluster/migrate/wire"
)

// Each part of a probe ends after a time or a number of bytes. The warm-up is not measured, because TCP starts slowly
// and a traffic shaper allows a burst.
const (
	warmUpTime, warmUpBytes = 100 * time.Millisecond, 4 << 20
	probeTime, probeBytes   = 300 * time.Millisecond, 32 << 20
	probeTimeout            = 3 * time.Second
	probeChunk              = 256 << 10
)

// Probe returns how many bytes per second a new migration connection to a host carries, and closes it. The target
// measures them, because the buffer of a socket hides a slow link from the sender.
func Probe(ctx context.Context, conn io.ReadWriteCloser, host string) (speed float64, err error) {
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	context.AfterFunc(ctx, func() { conn.Close() })
	s := wire.New(conn)
	go func() {
		chunk := make([]byte, probeChunk)
		_, _ = rand.Read(chunk) // a tunnel may compress
		for err := s.Send(msgProbe, struct{}{}); err == nil; {
			_, err = s.BulkWriter().Write(chunk)
		}
	}()
	if err := s.Expect(msgProbe, &speed, host); err != nil {
		return 0, fmt.Errorf("failed to measure the link to %s: %w", host, err)
	}
	return speed, nil
}

// answerProbe is the target's side of Probe, which reports any failure.
func answerProbe(conn io.Closer, s *wire.Stream) {
	late := time.AfterFunc(probeTimeout, func() { conn.Close() })
	defer late.Stop()
	in := s.BulkReader()
	_, _ = discardFor(in, warmUpTime, warmUpBytes) // the next call fails too
	speed, err := discardFor(in, probeTime, probeBytes)
	if err == nil && s.Send(msgProbe, speed) == nil {
		_, _ = discardFor(in, warmUpTime, probeBytes) // closing resets the connection, which could discard the answer
	}
}

// discardFor reads until a time has passed or some bytes have arrived, and returns the bytes per second.
func discardFor(r io.Reader, limit time.Duration, maxBytes int) (float64, error) {
	buf := make([]byte, probeChunk)
	began := time.Now()
	total := 0
	for total < maxBytes && time.Since(began) < limit {
		n, err := r.Read(buf)
		if err != nil {
			return 0, err
		}
		total += n
	}
	return float64(total) / time.Since(began).Seconds(), nil
}
