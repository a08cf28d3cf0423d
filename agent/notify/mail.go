package notify

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	netmail "net/mail"
	"net/textproto"
	"strconv"
	"strings"

	"github.com/wneessen/go-mail"

	"github.com/vzcluster/vzcluster/cluster"
)

const maxRecipients = 20

// checkMail returns the settings with their port and their encryption spelled out.
func checkMail(s cluster.MailSettings) (*cluster.MailSettings, error) {
	host, port, err := net.SplitHostPort(s.Server)
	if err != nil {
		host = strings.Trim(s.Server, "[]")
	}
	if s.TLS == "" && port == "465" {
		s.TLS = cluster.MailImplicitTLS
	}
	s.TLS = cmp.Or(s.TLS, cluster.MailStartTLS)
	usual, known := map[cluster.MailTLS]string{
		cluster.MailStartTLS: "587", cluster.MailImplicitTLS: "465", cluster.MailNoTLS: "25",
	}[s.TLS]
	port = cmp.Or(port, usual)
	number, err := strconv.ParseUint(port, 10, 16)
	validPort := err == nil && number != 0
	isName := host != "" && !strings.ContainsAny(host, ":/@ \t\r\n")
	validHost := isName || net.ParseIP(host) != nil
	switch {
	case !known:
		return nil, invalid("invalid encryption %q; use starttls, tls or none", s.TLS)
	case !validPort || !validHost:
		return nil, invalid("invalid SMTP server; use HOST or HOST:PORT") // a URL could contain a password
	case len(s.To) == 0 || len(s.To) > maxRecipients:
		return nil, invalid("a mail target needs from 1 to %d recipients", maxRecipients)
	case (s.User == "") != (s.Password == ""):
		return nil, invalid("a login to the SMTP server needs both a user and a password")
	case s.User != "" && s.TLS == cluster.MailNoTLS:
		return nil, invalid("the password would be sent without encryption; use starttls or tls")
	}
	for _, address := range append([]string{s.From}, s.To...) {
		if _, err := netmail.ParseAddress(address); err != nil {
			return nil, invalid("invalid mail address %q; give one address such as ops@example.com", address)
		}
	}
	s.Server = net.JoinHostPort(host, port)
	return &s, nil
}

// deferral is the error of a mail that some recipients have, while the server asks to try others again later.
type deferral struct {
	error
	to []string // the others
}

// sendMail sends one mail to all recipients. If the server refuses some of them, each of the others gets a copy.
func sendMail(ctx context.Context, s *cluster.MailSettings, conf *tls.Config, m message) (delivered bool, err error) {
	client, err := dialSMTP(ctx, s, conf)
	if err != nil && strings.Contains(err.Error(), "AUTH failed") {
		code := "" // the text of the reply may repeat the credentials
		if reply, ok := errors.AsType[*textproto.Error](err); ok {
			code = fmt.Sprint(" with code ", reply.Code)
		}
		return false, fmt.Errorf("the login to %s has failed%s; check the user and the password", s.Server, code)
	} else if err != nil {
		return false, fmt.Errorf("failed to connect to %s: %w", s.Server, err)
	}
	defer client.Close()
	send := func(to ...string) error {
		msg := mail.NewMsg(mail.WithNoDefaultUserAgent())
		msg.Subject("[vzcluster] " + m.Subject)
		msg.SetGenHeader("Auto-Submitted", "auto-generated")
		msg.SetBodyString(mail.TypeTextPlain, m.text(mailText))
		if err := cmp.Or(msg.From(s.From), msg.To(to...)); err != nil {
			return err
		}
		if err := client.Send(msg); !msg.IsDelivered() {
			return fmt.Errorf("%s has not accepted the mail: %w", s.Server, err)
		}
		delivered = true
		return nil
	}
	err = send(s.To...)
	if refusal, ok := errors.AsType[*mail.SendError](err); ok && refusal.Reason == mail.ErrSMTPRcptTo && len(s.To) > 1 {
		var later []string
		err = nil
		for _, to := range s.To {
			failure := send(to)
			if refusal, ok := errors.AsType[*mail.SendError](failure); ok && refusal.ErrorCode() < 500 {
				later = append(later, to)
			}
			err = cmp.Or(err, failure)
		}
		if delivered && err != nil {
			err = fmt.Errorf("some recipients have the mail, but %w", err)
		}
		if delivered && later != nil {
			err = deferral{err, later}
		}
	}
	return delivered, err
}

// dialSMTP connects and logs in. The connection is closed when ctx is done; the library alone would not do that.
func dialSMTP(ctx context.Context, s *cluster.MailSettings, conf *tls.Config) (*mail.Client, error) {
	conf.ServerName, _, _ = net.SplitHostPort(s.Server)
	dial := func(context.Context, string, string) (net.Conn, error) {
		conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", s.Server)
		if err != nil {
			return nil, err
		}
		context.AfterFunc(ctx, func() { conn.Close() })
		if s.TLS == cluster.MailImplicitTLS {
			return tls.Client(conn, conf), nil
		}
		return conn, nil
	}
	options := []mail.Option{
		mail.WithDialContextFunc(dial), mail.WithTLSConfig(conf), mail.WithTimeout(sendTimeout),
		mail.WithTLSPolicy(mail.NoTLS),
	}
	if s.TLS == cluster.MailStartTLS {
		options = append(options, mail.WithTLSPolicy(mail.TLSMandatory))
	}
	if s.User != "" {
		// The library's own choice omits these two, because it takes our TLS connection for an unencrypted one.
		options = append(options, mail.WithUsername(s.User), mail.WithPassword(s.Password),
			mail.WithOpportunisticSMTPAuth(mail.SMTPAuthPlain, mail.SMTPAuthLogin))
	}
	client, err := mail.NewClient(conf.ServerName, options...)
	if err != nil {
		return nil, err
	}
	return client, client.DialWithContext(ctx)
}
