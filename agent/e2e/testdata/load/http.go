package main

import (
	"bufio"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"time"
)

// once is an HTTP client with exactly one connection. Go's own client closes a connection if it does not see within 50
// ms that the request was sent, which happens on a busy machine.
type once struct {
	conn net.Conn
	in   *bufio.Reader
}

func dial(address string) (*once, error) {
	u, err := url.Parse(address)
	if err != nil {
		return nil, err
	}
	port := u.Port()
	if port == "" {
		port = "80"
	}
	conn, err := net.DialTimeout("tcp", net.JoinHostPort(u.Hostname(), port), 10*time.Second)
	if err != nil {
		return nil, err
	}
	return &once{conn, bufio.NewReader(conn)}, nil
}

// get sends a request and returns when the response starts.
func (o *once) get(url string) (*http.Response, error) {
	req, err := http.NewRequest(http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	if err := o.conn.SetDeadline(time.Now().Add(replyTimeout)); err != nil {
		return nil, err
	}
	if err := req.Write(o.conn); err != nil {
		return nil, err
	}
	resp, err := http.ReadResponse(o.in, req)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = errors.New(resp.Status)
	}
	if err == nil && resp.Close {
		err = errors.New("the server is going to close the connection")
	}
	return resp, err
}

// count requests a URL repeatedly. The bodies must be consecutive numbers.
func count(url string, p *progress) error {
	client, err := dial(url)
	if err != nil {
		return err
	}
	for ; p.running(); time.Sleep(requestInterval) {
		body, err := fetch(client, url)
		if err != nil {
			return fmt.Errorf("after %d answers: %w", p.done(), err)
		}
		if want := strconv.FormatInt(p.done()+1, 10); body != want {
			return fmt.Errorf("answer %d was %q, not %q", p.done()+1, body, want)
		}
		if err := p.record(1); err != nil {
			return err
		}
	}
	return nil
}

func fetch(client *once, url string) (string, error) {
	resp, err := client.get(url)
	if err != nil {
		return "", err
	}
	b, err := io.ReadAll(resp.Body)
	return string(b), err
}

// download reads the body slowly until the input is closed, so the server is sending all the time.
func download(url, sum string, p *progress) error {
	client, err := dial(url)
	if err != nil {
		return err
	}
	resp, err := client.get(url)
	if err != nil {
		return err
	}
	if err := client.conn.SetDeadline(time.Time{}); err != nil { // the download lasts as long as the test
		return err
	}
	const piece = 16 << 10
	hash := sha256.New()
	for ; p.running(); time.Sleep(50 * time.Millisecond) {
		n, err := io.CopyN(hash, resp.Body, piece)
		if err != nil {
			return fmt.Errorf("after %d of %d bytes: %w", p.done()+n, resp.ContentLength, err)
		}
		if err := p.record(n); err != nil {
			return err
		}
	}
	rest, err := io.Copy(hash, resp.Body)
	if err != nil {
		return fmt.Errorf("after %d of %d bytes: %w", p.done()+rest, resp.ContentLength, err)
	}
	if rest < 16<<20 {
		return fmt.Errorf("only %d bytes were left: the server may have sent all of it long ago", rest)
	}
	if got := hex.EncodeToString(hash.Sum(nil)); got != sum {
		return fmt.Errorf("the checksum of what came is %s, not %s", got, sum)
	}
	return p.record(rest)
}
