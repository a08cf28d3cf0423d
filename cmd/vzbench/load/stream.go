package main

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"io"
	mathrand "math/rand/v2"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// A block every blockPeriod makes 1 MB per second.
const (
	blockSize   = 100_000
	blockPeriod = 100 * time.Millisecond
)

// store replaces /data/stream with the blocks that it reads, and acknowledges each one when it is on disk.
func store(r io.Reader, acks io.Writer) error {
	if err := os.MkdirAll(dataDir, 0o755); err != nil {
		return err
	}
	f, err := os.Create(filepath.Join(dataDir, "stream"))
	if err != nil {
		return err
	}
	defer f.Close()
	for {
		if _, err := io.CopyN(f, r, blockSize); err != nil {
			return err
		}
		if err := f.Sync(); err != nil {
			return err
		}
		if _, err := acks.Write([]byte{1}); err != nil {
			return err
		}
	}
}

// writeBlocks is the client of store. It sends a random seed and then the output of ChaCha8 for that seed, so the
// stored blocks can be checked.
func writeBlocks(address string, out io.Writer) error {
	c, err := net.Dial("tcp4", address)
	if err != nil {
		return err
	}
	defer c.Close()
	if _, err := fmt.Fprintln(c, "store"); err != nil {
		return err
	}
	var seed [32]byte
	_, _ = rand.Read(seed[:]) // never fails
	stream := io.MultiReader(bytes.NewReader(seed[:]), mathrand.NewChaCha8(seed))
	block := make([]byte, blockSize)
	for n, due := uint64(1), time.Now(); ; n, due = n+1, due.Add(blockPeriod) {
		time.Sleep(time.Until(due))
		_, _ = io.ReadFull(stream, block) // never fails
		if _, err := c.Write(block); err != nil {
			return err
		}
		if _, err := c.Read(block[:1]); err != nil {
			return err
		}
		if err := printRecord(out, n); err != nil {
			return err
		}
	}
}

func printRecord(out io.Writer, n uint64) error {
	return binary.Write(out, binary.LittleEndian, [2]uint64{n, uint64(time.Now().UnixNano())})
}

// get requests a page forever. It does not use net/http, which would enlarge the process that the benchmarks migrate.
func get(page string, out io.Writer) error {
	u, err := url.Parse(page)
	if err != nil {
		return err
	}
	for n := uint64(1); ; n++ {
		if serves(u) {
			if err := printRecord(out, n); err != nil {
				return err
			}
		}
		time.Sleep(50 * time.Millisecond)
	}
}

func serves(u *url.URL) bool {
	c, err := net.DialTimeout("tcp4", u.Host, 100*time.Millisecond) // TCP would wait a second before it tries again
	if err != nil {
		return false
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(time.Second))
	_, _ = fmt.Fprintf(c, "GET %s HTTP/1.0\r\n\r\n", u.RequestURI()) // the read reports a failure
	status, _ := bufio.NewReader(c).ReadString('\n')
	return strings.Contains(status, " 200 ")
}
