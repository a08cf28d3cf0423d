// Command load is the workload that the benchmarks migrate, and its clients. In a container it holds memory,
// dirties part of it, sends stamps and serves TCP. Its clients detect downtime and broken connections from outside.
//
//	load serve PORT MIB          hold MIB MiB of memory and serve PORT
//	load receive PORT ADDR       print one record per stamp from ADDR: its number and Unix nanoseconds, little-endian
//	load tick                    print one record every 5 ms
//	load ask ADDR:PORT WORDS...  send one command; fail unless the reply is ok
//	load hold ADDR:PORT N        open N connections; at the end of stdin, fail unless all still echo
//	load write ADDR:PORT         store 1 MB per second on the server; print one record per acknowledged block
//	load get URL                 request a page every 50 ms over a new connection; print one record per success
//	load fill KIND ADDR:PORT MIB     store MIB MiB on a server; KIND is memory (this program), redis or postgres
//	load request KIND ADDR:PORT MIB  read and write that data; print one record per batch of requests
//	load sessions ADDR:PORT N        use N connections to pgbench's tables in turn; print one record per transaction
//	load scatter FILE N          write N pages of FILE that are not adjacent
//	load sync FILE               append to FILE and sync it every 10 ms; print the ms that each write has waited
//
// The first line of a connection is "echo", which echoes everything after it, "store", which writes it to
// /data/stream, "read", which reads random pages for each byte after it, or a command: "threads N" (start N threads),
// "stamp ADDR:PORT" or "dirty PERMILLE" (of the memory per second).
// The server replies "ok" or an error when the command is done.
package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/signal"
	"runtime"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	period  = 2 * time.Millisecond
	dataDir = "/data"
)

func main() {
	err := errors.New("usage: see 'go doc ./cmd/vzbench/load'")
	switch {
	case len(os.Args) == 4 && os.Args[1] == "serve":
		err = serve(os.Args[2], os.Args[3])
	case len(os.Args) == 4 && os.Args[1] == "receive":
		err = receive(os.Args[2], os.Args[3])
	case len(os.Args) == 2 && os.Args[1] == "tick":
		err = tick(os.Stdout)
	case len(os.Args) == 3 && os.Args[1] == "write":
		err = writeBlocks(os.Args[2], os.Stdout)
	case len(os.Args) == 3 && os.Args[1] == "get":
		err = get(os.Args[2], os.Stdout)
	case len(os.Args) > 3 && os.Args[1] == "ask":
		err = ask(os.Args[2], os.Args[3:])
	case len(os.Args) == 5 && os.Args[1] == "fill":
		err = fill(os.Args[2], os.Args[3], os.Args[4])
	case len(os.Args) == 5 && os.Args[1] == "request":
		err = request(os.Args[2], os.Args[3], os.Args[4], os.Stdout)
	case len(os.Args) == 4 && os.Args[1] == "sessions":
		err = sessions(os.Args[2], os.Args[3], os.Stdout)
	case len(os.Args) == 4 && os.Args[1] == "scatter":
		err = scatter(os.Args[2], os.Args[3])
	case len(os.Args) == 3 && os.Args[1] == "sync":
		err = syncForever(os.Args[2])
	case len(os.Args) == 4 && os.Args[1] == "hold":
		err = hold(os.Args[2], os.Args[3])
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "load:", err)
		os.Exit(1)
	}
}

// server is the process inside the container.
type server struct {
	memory []byte
	dirty  atomic.Int64 // thousandths of the memory per second
}

func serve(port, mib string) error {
	n, err := strconv.Atoi(mib)
	if err != nil {
		return err
	}
	signal.Ignore(syscall.SIGHUP, syscall.SIGPIPE)
	s := &server{}
	// Use mmap to keep the memory away from the garbage collector.
	s.memory, err = unix.Mmap(-1, 0, n<<20, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	if err != nil {
		return fmt.Errorf("failed to allocate %d MiB: %w", n, err)
	}
	_, _ = rand.Read(s.memory) // never fails
	go s.keepDirty()
	config := net.ListenConfig{KeepAlive: -1}
	config.SetMultipathTCP(false) // CRIU cannot dump MPTCP, and a bare process has no namespace that disables it
	l, err := config.Listen(context.Background(), "tcp4", ":"+port)
	if err != nil {
		return err
	}
	for {
		c, err := l.Accept()
		if err != nil {
			return err
		}
		go s.serveConn(c)
	}
}

// serveConn serves one connection.
func (s *server) serveConn(c net.Conn) {
	defer c.Close()
	r := bufio.NewReaderSize(c, 4<<10)
	line, err := r.ReadString('\n')
	if err != nil {
		return
	}
	words := strings.Fields(line)
	if len(words) == 1 && words[0] == "echo" {
		_, _ = io.CopyBuffer(struct{ io.Writer }{c}, struct{ io.Reader }{r}, make([]byte, 4<<10))
		return
	}
	if len(words) == 1 && words[0] == "store" {
		_ = store(r, c) // the client notices that the connection closes
		return
	}
	if len(words) == 1 && words[0] == "read" {
		s.answerReads(r, c)
		return
	}
	answer := "ok"
	if err := s.command(words); err != nil {
		answer = err.Error()
	}
	_, _ = fmt.Fprintln(c, answer)
}

func (s *server) command(words []string) error {
	numbers := []int{}
	for _, w := range words[min(1, len(words)):] {
		if n, err := strconv.Atoi(w); err == nil {
			numbers = append(numbers, n)
		}
	}
	switch {
	case len(words) == 2 && words[0] == "stamp":
		conn, err := net.Dial("udp4", words[1])
		if err != nil {
			return err
		}
		go stamp(conn)
		return nil
	case len(numbers) == 1 && words[0] == "dirty":
		s.dirty.Store(int64(numbers[0]))
		return nil
	case len(numbers) == 1 && words[0] == "threads":
		for range numbers[0] {
			go func() {
				runtime.LockOSThread()
				select {}
			}()
		}
		return nil
	}
	return fmt.Errorf("there is no command %q", strings.Join(words, " "))
}

// keepDirty writes to random pages at a steady rate.
func (s *server) keepDirty() {
	const step = 20 * time.Millisecond
	owed := 0.0
	for range time.Tick(step) {
		owed += float64(s.dirty.Load()) / 1000 * float64(len(s.memory)/unix.Getpagesize()) * step.Seconds()
		s.write(int(owed))
		owed -= float64(int(owed))
	}
}

// write modifies the given number of random pages.
func (s *server) write(pages int) {
	var b [16]byte
	size := unix.Getpagesize()
	for range pages {
		_, _ = rand.Read(b[:])
		page := int(binary.LittleEndian.Uint64(b[:]) % uint64(len(s.memory)/size))
		copy(s.memory[page*size:], b[:])
	}
}

// ask sends a command and checks the reply.
func ask(addr string, words []string) error {
	c, err := net.DialTimeout("tcp4", addr, 10*time.Second)
	if err != nil {
		return err
	}
	defer c.Close()
	if _, err := fmt.Fprintln(c, strings.Join(words, " ")); err != nil {
		return err
	}
	answer, err := io.ReadAll(c)
	if err == nil && string(answer) != "ok\n" {
		err = fmt.Errorf("%s: the answer is %q", words[0], answer)
	}
	return err
}

// dial opens an echo connection.
func dial(addr string) (net.Conn, error) {
	// A keep-alive probe would be answered with a reset while plain CRIU, which locks no network, has the process
	// dumped.
	dialer := net.Dialer{Timeout: 10 * time.Second, KeepAlive: -1}
	c, err := dialer.Dial("tcp4", addr)
	if err != nil {
		return nil, err
	}
	_, err = io.WriteString(c, "echo\n")
	return c, err
}

// hold opens connections and prints a line when all of them echo. At the end of stdin, it checks them again.
func hold(addr, count string) error {
	n, err := strconv.Atoi(count)
	if err != nil {
		return err
	}
	conns := make([]net.Conn, n)
	for i := range conns {
		if conns[i], err = dial(addr); err != nil {
			return fmt.Errorf("connection %d: %w", i, err)
		}
	}
	if err := checkEchoes(conns); err != nil {
		return err
	}
	fmt.Println()
	_, _ = io.Copy(io.Discard, os.Stdin) // an error also ends it
	return checkEchoes(conns)
}

func checkEchoes(conns []net.Conn) error {
	for i, c := range conns {
		_ = c.SetDeadline(time.Now().Add(20 * time.Second))
		_, _ = c.Write([]byte{1}) // the read reports a failure
		if _, err := c.Read(make([]byte, 1)); err != nil {
			return fmt.Errorf("connection %d of %d broke: %w", i+1, len(conns), err)
		}
	}
	return nil
}
