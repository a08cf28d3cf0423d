// Command traffic is the server and the client of a counter that is incremented over one TCP connection. It detects
// whether a connection and the server's memory survive. It speaks the INCR command of the Redis protocol, so the client
// also works with Redis.
//
//	traffic serve ADDR FILE   counts in memory and writes every value into FILE, which it holds open
//	traffic hold ADDR MIB     holds so much random memory and answers every line with its checksum
//	traffic witness ADDR DIR  counts in DIR/counter, continues there after a restart, and writes heartbeats
//	traffic beacon ADDR       sends a datagram every 10 ms: the start time of this process, and a counter in memory
//	traffic double ADDR       reads each connection to its end, and answers with twice as many bytes
//	traffic listen ADDR       prints each datagram as a line
//	traffic swell MIB FILE    takes so much memory at 20 MiB/s, and holds it until FILE exists
//	traffic take KIND N       holds up to N instances, watches, terminals, or flows to the address KIND
//	traffic count ADDR [REST [N]]  increments over N connections in turn (1) with a sleep before each (0s) until its
//	                          input ends, reports on stdout, and fails if a value is not the last one plus one
package main

import (
	"bufio"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// replyTimeout limits the wait for one reply. Recovery from a fault may take 30 s.
const replyTimeout = 60 * time.Second

func main() {
	err := fmt.Errorf("usage: traffic serve ADDR FILE | hold ADDR MIB | witness ADDR DIR | beacon ADDR | listen ADDR " +
		"| swell MIB FILE | take KIND N | double ADDR | count ADDR [REST [N]]")
	switch {
	case len(os.Args) == 4 && os.Args[1] == "serve":
		err = serve(os.Args[2], os.Args[3])
	case len(os.Args) == 4 && os.Args[1] == "hold":
		err = hold(os.Args[2], os.Args[3])
	case len(os.Args) == 4 && os.Args[1] == "witness":
		err = witness(os.Args[2], os.Args[3])
	case len(os.Args) == 3 && os.Args[1] == "double":
		err = double(os.Args[2])
	case len(os.Args) == 3 && os.Args[1] == "beacon":
		err = beacon(os.Args[2])
	case len(os.Args) == 4 && os.Args[1] == "swell":
		err = swell(os.Args[2], os.Args[3])
	case len(os.Args) == 4 && os.Args[1] == "take":
		err = take(os.Args[2], os.Args[3])
	case len(os.Args) == 3 && os.Args[1] == "listen":
		err = listen(os.Args[2])
	case len(os.Args) == 3 && os.Args[1] == "count":
		err = count(os.Args[2], "0s", "1")
	case len(os.Args) == 4 && os.Args[1] == "count":
		err = count(os.Args[2], os.Args[3], "1")
	case len(os.Args) == 5 && os.Args[1] == "count":
		err = count(os.Args[2], os.Args[3], os.Args[4])
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "traffic:", err)
		os.Exit(1)
	}
}

func serve(addr, file string) error {
	f, err := os.OpenFile(file, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	var n atomic.Int64
	return answer(addr, func() (int64, error) {
		v := n.Add(1)
		_, err := fmt.Fprintln(f, v)
		return v, err
	})
}

func double(addr string) error {
	l, err := net.Listen("tcp", addr)
	for err == nil {
		var c net.Conn
		if c, err = l.Accept(); err == nil {
			n, _ := io.Copy(io.Discard, c)
			_, _ = c.Write(make([]byte, 2*n)) // the client checks the length
			err = c.Close()
		}
	}
	return err
}

// witness serves a counter that survives a restart: every value is in the file before it is sent.
func witness(addr, dir string) error {
	f, err := os.OpenFile(filepath.Join(dir, "counter"), os.O_CREATE|os.O_RDWR, 0o644)
	if err != nil {
		return err
	}
	var n int64
	if b, err := io.ReadAll(f); err != nil {
		return err
	} else if len(b) > 0 {
		if n, err = strconv.ParseInt(string(b[:counterDigits]), 10, 64); err != nil {
			return err
		}
	}
	failed := make(chan error, 2)
	go func() { failed <- beat(filepath.Join(dir, "beat")) }()
	var one sync.Mutex
	copies := make([]int64, stagedPages*wordsPerPage)
	for i := 0; i < len(copies); i += wordsPerPage {
		copies[i] = ^n
	}
	go func() {
		failed <- answer(addr, func() (int64, error) {
			one.Lock()
			defer one.Unlock()
			for i := 0; i < len(copies); i += wordsPerPage {
				if copies[i] != ^n {
					return 0, fmt.Errorf("page %d has the counter %d instead of %d", i/wordsPerPage, ^copies[i], n)
				}
				copies[i] = ^(n + 1)
			}
			n++
			_, err := f.WriteAt(fmt.Appendf(nil, "%0*d %-40s\n", counterDigits, n, signature()), 0)
			return n, err
		})
	}()
	return <-failed
}

// The witness keeps its counter in enough pages for a migration to track and stage them. It stores the complement,
// because a page of zeros must not pass for a new counter.
const stagedPages, wordsPerPage = 1280, 4096 / 8

// counterDigits is how long the number in the counter's file is.
const counterDigits = 20

// signature identifies the copy of the container by its host and generation; see fault.Mark.
func signature() string {
	b, err := os.ReadFile("/run/copy")
	if err != nil {
		return "nowhere 0"
	}
	return strings.TrimSpace(string(b))
}

// beat writes a heartbeat every few milliseconds: the start time of this process, a counter in memory, the time, the
// signature, and a checksum, because a reader may see the file while it is being migrated. Two running copies of the
// same memory write the same counter value at different times.
func beat(file string) error {
	const most = 64 << 10
	f, err := os.OpenFile(file, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	life, size := time.Now().UnixNano(), 0
	for n := 0; ; n++ {
		if size > most {
			if err := f.Truncate(0); err != nil {
				return err
			}
			size = 0
		}
		line := fmt.Sprintf("%d %d %d %s", life, n, time.Now().UnixNano(), signature())
		written, err := fmt.Fprintf(f, "%s %d\n", line, crc32.ChecksumIEEE([]byte(line)))
		if err != nil {
			return err
		}
		size += written
		time.Sleep(10 * time.Millisecond)
	}
}

func beacon(addr string) error {
	to, err := net.ResolveUDPAddr("udp4", addr)
	if err != nil {
		return err
	}
	conn, err := net.ListenUDP("udp4", nil) // CRIU cannot restore a socket that is connected to a broadcast address
	if err != nil {
		return err
	}
	for life, n := time.Now().UnixNano(), 0; ; n++ {
		_, _ = conn.WriteTo(fmt.Appendln(nil, life, n), to) // the listener counts what is missing
		time.Sleep(10 * time.Millisecond)
	}
}

func listen(addr string) error {
	conn, err := net.ListenPacket("udp4", addr)
	if err != nil {
		return err
	}
	if err := conn.(*net.UDPConn).SetReadBuffer(4 << 20); err != nil {
		return err
	}
	for b := make([]byte, 100); ; {
		n, _, err := conn.ReadFrom(b)
		if err == nil {
			_, err = os.Stdout.Write(b[:n])
		}
		if err != nil {
			return err
		}
	}
}

func hold(addr, mib string) error {
	n, err := strconv.Atoi(mib)
	if err != nil {
		return err
	}
	memory := make([]byte, n<<20)
	_, _ = rand.Read(memory) // never fails
	return answer(addr, func() (int64, error) { return int64(crc32.ChecksumIEEE(memory)), nil })
}

// answer answers every line of every connection with a number.
func answer(addr string, number func() (int64, error)) error {
	ln, err := net.Listen("tcp", addr)
	if err != nil {
		return err
	}
	for {
		conn, err := ln.Accept()
		if err != nil {
			return err
		}
		go func() {
			defer conn.Close()
			for r := bufio.NewReader(conn); ; {
				if _, err := r.ReadString('\n'); err != nil {
					return
				}
				v, err := number()
				if err != nil {
					return
				}
				if _, err := fmt.Fprintf(conn, ":%d\r\n", v); err != nil {
					return
				}
			}
		}()
	}
}

// report is one line of the client's output.
type report struct {
	First  int64   `json:"first"`
	Last   int64   `json:"last"`
	Sent   int64   `json:"sent"`
	GapMS  float64 `json:"gap_ms"` // the longest wait for an answer
	Closed bool    `json:"closed"` // the last report of an orderly end
}

// connection is one connection of the client.
type connection struct {
	net.Conn
	answers *bufio.Reader
}

func connect(addr string, n int) (conns []connection, err error) {
	for range n {
		conn, err := net.DialTimeout("tcp", addr, 10*time.Second)
		if err != nil {
			return conns, err
		}
		conns = append(conns, connection{conn, bufio.NewReader(conn)})
	}
	return conns, nil
}

func count(addr, restBefore, connections string) error {
	rest, err := time.ParseDuration(restBefore)
	if err != nil {
		return err
	}
	n, err := strconv.Atoi(connections)
	if err != nil {
		return err
	}
	conns, err := connect(addr, n)
	for _, c := range conns {
		defer c.Close()
	}
	if err != nil {
		return err
	}
	var ended atomic.Bool
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		ended.Store(true)
	}()
	out := json.NewEncoder(os.Stdout)
	var r report
	var told time.Time
	for !ended.Load() {
		time.Sleep(rest)
		asked := time.Now()
		v, err := conns[r.Sent%int64(n)].increment()
		if err != nil {
			return errors.Join(fmt.Errorf("after %d: %w", r.Last, err), out.Encode(r))
		}
		if r.Sent > 0 && v != r.Last+1 {
			return fmt.Errorf("%d came after %d", v, r.Last)
		}
		if r.Sent == 0 {
			r.First = v
		}
		r.Last, r.Sent = v, r.Sent+1
		r.GapMS = max(r.GapMS, float64(time.Since(asked).Microseconds())/1000)
		if rest > 0 || time.Since(told) > 20*time.Millisecond {
			told = time.Now()
			if err := out.Encode(r); err != nil {
				return err
			}
		}
	}
	r.Closed = true
	return out.Encode(r)
}

func (c connection) increment() (int64, error) {
	if err := c.SetDeadline(time.Now().Add(replyTimeout)); err != nil {
		return 0, err
	}
	if _, err := io.WriteString(c, "INCR counter\r\n"); err != nil {
		return 0, err
	}
	line, err := c.answers.ReadString('\n')
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(strings.TrimSpace(strings.TrimPrefix(line, ":")), 10, 64)
}
