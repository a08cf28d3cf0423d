// Package mailtest receives mail in tests. Its server speaks just enough SMTP, without TLS or logins, and needs no
// installed program.
//
// The one rule for callers: use it only in tests.
package mailtest

import (
	"bytes"
	"io"
	"mime"
	"mime/quotedprintable"
	"net"
	"net/mail"
	"net/textproto"
	"slices"
	"strings"
	"sync"
	"testing"
)

// Mail is a decoded message.
type Mail struct{ To, Subject, Body string }

// Parse decodes a message of one quoted-printable part.
func Parse(raw []byte) (Mail, error) {
	msg, err := mail.ReadMessage(bytes.NewReader(raw))
	if err != nil {
		return Mail{}, err
	}
	subject, err := new(mime.WordDecoder).DecodeHeader(msg.Header.Get("Subject"))
	if err != nil {
		return Mail{}, err
	}
	body, err := io.ReadAll(quotedprintable.NewReader(msg.Body))
	return Mail{msg.Header.Get("To"), subject, string(body)}, err
}

// Server keeps the mail that it receives. It refuses recipients whose address begins with "unknown", and
// defers those whose address begins with "later".
type Server struct {
	Address string // HOST:PORT

	mu    sync.Mutex
	mails []Mail
}

// Serve receives mail on a listener until the test ends.
func Serve(t testing.TB, ln net.Listener) *Server {
	s := &Server{Address: ln.Addr().String()}
	t.Cleanup(func() { ln.Close() })
	go func() {
		for {
			conn, err := ln.Accept()
			if err != nil {
				return
			}
			go s.converse(textproto.NewConn(conn))
		}
	}()
	return s
}

// Mails returns what the server has received, oldest first.
func (s *Server) Mails() []Mail {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.mails)
}

func (s *Server) converse(c *textproto.Conn) {
	defer c.Close()
	for reply := "220 ready"; c.PrintfLine("%s", reply) == nil && reply != "221 closing"; {
		line, err := c.ReadLine()
		switch {
		case err != nil:
			return
		case line == "QUIT":
			reply = "221 closing"
		case strings.HasPrefix(line, "RCPT TO:<unknown"):
			reply = "550 no such mailbox"
		case strings.HasPrefix(line, "RCPT TO:<later"):
			reply = "451 try again later"
		case line == "DATA":
			reply = s.receive(c)
		default:
			reply = "250 ok"
		}
	}
}

func (s *Server) receive(c *textproto.Conn) (reply string) {
	_ = c.PrintfLine("354 send the message") // the read then fails too
	raw, err := c.ReadDotBytes()
	if err != nil {
		return "451 incomplete message"
	}
	m, err := Parse(raw)
	if err != nil {
		return "554 invalid message"
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mails = append(s.mails, m)
	return "250 ok"
}
