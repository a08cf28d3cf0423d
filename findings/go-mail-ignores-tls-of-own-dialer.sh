#!/bin/sh
# go-mail 0.8.1: with implicit TLS and a dial function of the caller, the client takes the connection for unencrypted,
# although it is a *tls.Conn. The automatic choice of a login method then skips PLAIN and LOGIN, and fails with a server
# that offers only these. The same server works with the library's own dialer.
#
# Observed output:
#   library's dialer: <nil>
#   own TLS dialer:   SMTP Auth autodiscover was not able to detect a supported authentication mechanism
#
# Needs Go.
set -eu
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
cd "$tmp"
cat >main.go <<'GO'
package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/textproto"

	"github.com/wneessen/go-mail"
)

func main() {
	https := httptest.NewTLSServer(nil) // for a certificate
	conf := https.Client().Transport.(*http.Transport).TLSClientConfig
	ln, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: https.TLS.Certificates})
	if err != nil {
		panic(err)
	}
	go func() {
		for {
			conn, _ := ln.Accept()
			go func() {
				c := textproto.NewConn(conn)
				for _, reply := range []string{"220 ready", "250-server\r\n250 AUTH PLAIN LOGIN", "235 accepted"} {
					c.PrintfLine("%s", reply)
					c.ReadLine()
				}
			}()
		}
	}()
	try := func(more ...mail.Option) error {
		c, err := mail.NewClient("127.0.0.1", append(more, mail.WithPort(ln.Addr().(*net.TCPAddr).Port), mail.WithSSL(),
			mail.WithTLSConfig(conf), mail.WithSMTPAuth(mail.SMTPAuthAutoDiscover), mail.WithUsername("u"),
			mail.WithPassword("p"))...)
		if err != nil {
			return err
		}
		return c.DialWithContext(context.Background())
	}
	fmt.Println("library's dialer:", try())
	fmt.Println("own TLS dialer:  ", try(mail.WithDialContextFunc((&tls.Dialer{Config: conf}).DialContext)))
}
GO
{ go mod init finding && go get github.com/wneessen/go-mail@v0.8.1; } 2>/dev/null
CGO_ENABLED=0 go run -trimpath . | tee output
grep -q "^library's dialer: <nil>" output
grep -q '^own TLS dialer: .*not able to detect' output
