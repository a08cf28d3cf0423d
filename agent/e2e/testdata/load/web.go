package main

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
)

// visitor is one kind of web client. It never repeats a request.
type visitor struct {
	name      string
	path      string
	copies    int
	keeps     bool          // it uses a connection until the server ends it
	hesitates time.Duration // between connecting and the request
	slow      bool          // it reads 16 KiB every 20 ms through a small receive buffer
	rests     time.Duration // between requests
}

var visitors = []visitor{
	{name: "short connection", path: "/small", copies: 3, rests: 20 * time.Millisecond},
	{name: "late request", path: "/small", copies: 1, hesitates: 100 * time.Millisecond},
	{name: "kept connection", path: "/small", copies: 2, keeps: true, rests: 20 * time.Millisecond},
	{name: "slow download", path: "/large", copies: 2, slow: true},
	{name: "slow download on a kept connection", path: "/large", copies: 1, slow: true, keeps: true},
}

// web runs all visitors against a server that has the files /small and /large. Every body must equal the first one.
func web(address string, p *progress) error {
	bodies := map[string][]byte{}
	for _, path := range []string{"/small", "/large"} {
		v := visitor{path: path}
		conn, err := v.connect(address)
		if err == nil {
			bodies[path], _, err = v.request(conn)
			conn.conn.Close()
		}
		if err != nil {
			return fmt.Errorf("first request for %s: %w", path, err)
		}
	}
	all, ctx := errgroup.WithContext(context.Background())
	for _, v := range visitors {
		for range v.copies {
			all.Go(func() error { return v.run(ctx, address, bodies[v.path], p) })
		}
	}
	return all.Wait()
}

func (v visitor) run(ctx context.Context, address string, want []byte, p *progress) (err error) {
	var conn *once
	for ; p.running() && ctx.Err() == nil; time.Sleep(v.rests) {
		if conn == nil {
			if conn, err = v.connect(address); err != nil {
				return fmt.Errorf("%s at %s: %w", v.name, time.Now().Format(time.StampMilli), err)
			}
		}
		body, last, err := v.request(conn)
		if err == nil && !bytes.Equal(body, want) {
			err = fmt.Errorf("the body differs from the first one")
		}
		if err != nil {
			return fmt.Errorf("%s from %s at %s, after %d of %d bytes: %w",
				v.name, conn.conn.LocalAddr(), time.Now().Format(time.StampMilli), len(body), len(want), err)
		}
		if last {
			conn.conn.Close()
			conn = nil
		}
		if err := p.record(1); err != nil {
			return err
		}
	}
	return nil
}

func (v visitor) connect(address string) (*once, error) {
	d := net.Dialer{Timeout: replyTimeout, KeepAlive: -1}
	if v.slow {
		d.Control = func(_, _ string, c syscall.RawConn) error {
			return c.Control(func(fd uintptr) {
				_ = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF, 32<<10)
			})
		}
	}
	conn, err := d.Dial("tcp", address)
	if err != nil {
		return nil, err
	}
	time.Sleep(v.hesitates)
	return &once{conn, bufio.NewReader(conn)}, nil
}

// request returns the body, and whether the server has closed the connection after it.
func (v visitor) request(o *once) (body []byte, last bool, err error) {
	req, err := http.NewRequest(http.MethodGet, "http://server"+v.path, nil)
	if err != nil {
		return nil, false, err
	}
	req.Close = !v.keeps
	if err := o.conn.SetDeadline(time.Now().Add(replyTimeout)); err != nil {
		return nil, false, err
	}
	if err := req.Write(o.conn); err != nil {
		return nil, false, err
	}
	resp, err := http.ReadResponse(o.in, req)
	if err != nil {
		return nil, false, err
	}
	if resp.StatusCode != http.StatusOK {
		return nil, false, fmt.Errorf("status %s", resp.Status)
	}
	var got bytes.Buffer
	for err == nil {
		if _, err = io.CopyN(&got, resp.Body, 16<<10); v.slow {
			time.Sleep(20 * time.Millisecond)
		}
	}
	if err == io.EOF && resp.Close {
		if _, err = o.in.ReadByte(); err == nil {
			err = fmt.Errorf("data follows the body")
		}
	}
	if err == io.EOF {
		err = nil
	}
	return got.Bytes(), resp.Close, err
}
