package main

import (
	"bufio"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"io"
	mathrand "math/rand/v2"
	"net"
	"strconv"
	"strings"
	"time"
)

// service is a connection to a server that holds numbered items.
type service interface {
	// batch reads random items and writes the given number of them. It takes about a millisecond.
	batch(writes int) error
}

// request sends batches to a server with mib MiB of data, and writes one record per batch. The batches write 1% of the
// pages per second. The client pauses twice as long as each batch took, so its rate follows the speed of the server
// without taking a whole core from the migration.
func request(kind, addr, mib string, out io.Writer) error {
	size, err := strconv.Atoi(mib)
	if err != nil {
		return err
	}
	s, writesPerSecond, err := connect(kind, addr, size)
	if err != nil {
		return err
	}
	owed := 0.0
	last := time.Now()
	for n := uint64(1); ; n++ {
		began := time.Now()
		owed += writesPerSecond * min(began.Sub(last).Seconds(), 0.05) // a downtime must not cause a burst
		last = began
		if err := s.batch(int(owed)); err != nil {
			return err
		}
		owed -= float64(int(owed))
		if err := printRecord(out, n); err != nil {
			return err
		}
		time.Sleep(min(2*time.Since(began), 20*time.Millisecond))
	}
}

// sessions opens count connections to PostgreSQL, and updates one of pgbench's accounts over each in turn, at most 50
// times per second. It writes one record per transaction, but none before it has used every connection.
func sessions(addr, count string, out io.Writer) error {
	n, err := strconv.Atoi(count)
	if err != nil {
		return err
	}
	const accounts = 100000 // at pgbench's smallest scale
	update := func(p postgres) error {
		return p.query("update pgbench_accounts set abalance = abalance + 1 where aid = %d", 1+mathrand.IntN(accounts))
	}
	all := make([]postgres, n)
	for i := range all {
		s, _, err := connect("postgres", addr, 0)
		if err != nil {
			return err
		}
		all[i] = s.(postgres)
		if err := update(all[i]); err != nil {
			return err
		}
	}
	for i := 0; ; i++ {
		if err := update(all[i%n]); err != nil {
			return err
		}
		if err := printRecord(out, uint64(i+1)); err != nil {
			return err
		}
		time.Sleep(20 * time.Millisecond)
	}
}

func connect(kind, addr string, mib int) (_ service, writesPerSecond float64, _ error) {
	c, err := net.DialTimeout("tcp4", addr, 10*time.Second)
	if err != nil {
		return nil, 0, err
	}
	conn := bufio.NewReadWriter(bufio.NewReader(c), bufio.NewWriterSize(c, 64<<10))
	switch kind {
	case "memory": // the server writes by itself
		_, err = conn.WriteString("read\n")
		return memoryClient{conn}, 0, err
	case "redis":
		return redis{conn, mib * keysPerMiB}, float64(mib) * 256 / 100, nil
	case "postgres":
		p := postgres{conn, mib * rowsPerMiB}
		return p, float64(mib) * 128 / 100, p.send("", "\x00\x03\x00\x00user\x00postgres\x00\x00")
	}
	return nil, 0, fmt.Errorf("there is no kind of server %q", kind)
}

// fill stores mib MiB of data on a server.
func fill(kind, addr, mib string) error {
	size, err := strconv.Atoi(mib)
	if err != nil {
		return err
	}
	s, _, err := connect(kind, addr, size)
	if f, ok := s.(interface{ fill() error }); ok && err == nil {
		return f.fill()
	}
	return err
}

// memoryClient talks to `load serve`.
type memoryClient struct{ *bufio.ReadWriter }

func (m memoryClient) batch(int) error {
	if err := m.WriteByte(0); err != nil {
		return err
	}
	if err := m.Flush(); err != nil {
		return err
	}
	_, err := m.ReadByte()
	return err
}

// answerReads reads random pages for each byte that it receives, and answers with one byte.
func (s *server) answerReads(in io.ByteReader, out io.Writer) {
	for answer := []byte{0}; ; {
		if _, err := in.ReadByte(); err != nil {
			return
		}
		for range 20000 {
			answer[0] += s.memory[mathrand.IntN(len(s.memory))]
		}
		if _, err := out.Write(answer); err != nil {
			return
		}
	}
}

// A Redis key with its value takes about 1,100 bytes.
const (
	valueBytes = 1000
	keysPerMiB = 950
)

type redis struct {
	*bufio.ReadWriter
	keys int
}

func (r redis) set(key int) {
	var value [valueBytes]byte
	_, _ = rand.Read(value[:]) // never fails
	fmt.Fprintf(r, "*3\r\n$3\r\nSET\r\n$8\r\n%08d\r\n$%d\r\n%s\r\n", key, valueBytes, value[:])
}

// replies sends the buffered commands and reads n replies.
func (r redis) replies(n int) error {
	if err := r.Flush(); err != nil {
		return err
	}
	for range n {
		line, err := r.ReadString('\n')
		if line == fmt.Sprintf("$%d\r\n", valueBytes) {
			_, err = r.Discard(valueBytes + 2)
		} else if err == nil && line != "+OK\r\n" {
			err = fmt.Errorf("the reply of Redis is %q", line)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (r redis) fill() error {
	for key := range r.keys {
		if r.set(key); (key+1)%keysPerMiB == 0 {
			if err := r.replies(keysPerMiB); err != nil {
				return err
			}
		}
	}
	return nil
}

// batch reads only a hundredth of the keys, because Redis writes the time of the access into each key that is read.
func (r redis) batch(writes int) error {
	const reads = 200
	for range reads {
		fmt.Fprintf(r, "GET %08d\r\n", mathrand.IntN(r.keys/100))
	}
	for range writes {
		r.set(mathrand.IntN(r.keys))
	}
	return r.replies(reads + writes)
}

// rowsPerMiB gives each row a block of 8 KiB. The rest of the shared buffers holds the index.
const rowsPerMiB = 124

type postgres struct {
	*bufio.ReadWriter
	rows int
}

// send sends a message and waits until the server is ready again. The startup message has no kind.
func (p postgres) send(kind, body string) error {
	fmt.Fprintf(p, "%s%s%s", kind, binary.BigEndian.AppendUint32(nil, uint32(4+len(body))), body)
	if err := p.Flush(); err != nil {
		return err
	}
	for {
		var header [5]byte
		if _, err := io.ReadFull(p, header[:]); err != nil {
			return err
		}
		reply := make([]byte, max(4, binary.BigEndian.Uint32(header[1:]))-4)
		if _, err := io.ReadFull(p, reply); err != nil {
			return err
		}
		switch header[0] {
		case 'E':
			return fmt.Errorf("the reply of PostgreSQL is %q", reply)
		case 'Z':
			return nil
		}
	}
}

func (p postgres) query(format string, args ...any) error {
	return p.send("Q", fmt.Sprintf(format, args...)+"\x00")
}

func (p postgres) fill() error {
	if err := p.query(`create table items (id int primary key, n int, filler text) with (fillfactor = 10);
		insert into items select i, 0, repeat(md5(i::text), 16) from generate_series(0, %d) i; analyze items`, p.rows-1); err != nil {
		return err
	}
	if err := p.query("select count(*) from items where id >= 0"); err != nil {
		return err
	}
	return p.query("checkpoint")
}

func (p postgres) batch(writes int) error {
	ids := func(n int) string {
		list := make([]string, n)
		for i := range list {
			list[i] = strconv.Itoa(mathrand.IntN(p.rows))
		}
		return strings.Join(list, ",")
	}
	return p.query("select sum(n) from items where id = any('{%s}'); update items set n = n + 1 where id = any('{%s}')",
		ids(100), ids(writes))
}
