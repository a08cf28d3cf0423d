package notify

import (
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/notify/mailtest"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

type (
	request  = api.NotificationTargetRequest
	hook     = cluster.WebhookSettings
	settings = cluster.MailSettings
)

var must = testenv.Must

func send(t *testing.T, r request, m message) (bool, error) {
	t.Helper()
	target, err := newTarget(r, time.Now())
	must(t, err)
	return deliver(t.Context(), &target, m)
}

// storm is a notification that is too long, with characters that need escapes.
func storm() message {
	var c change
	for i := range 500 {
		c.begun = append(c.begun, cluster.Problem{Summary: fmt.Sprint("problem ", i), Detail: `the file "a\b" & c`})
	}
	return newMessage(origin{"c1", "host1"}, c, time.Now())
}

func TestInvalidTargetsAreRefusedWithoutTheirSecrets(t *testing.T) {
	mail := func(change func(*settings)) request {
		s := settings{Server: "mail", From: "a@example", To: []string{"b@example"}, User: "u", Password: "SECRET"}
		change(&s)
		return request{Mail: &s}
	}
	const url = "https://example.com/SECRET"
	for says, r := range map[string]request{
		"either":             {},
		"unknown topic":      {Topics: []cluster.Topic{"hosts"}, Webhook: &hook{URL: url}},
		"PEM":                {CACert: "SECRET", Webhook: &hook{URL: url}},
		"invalid URL":        {Webhook: &hook{URL: "example.com/SECRET"}},
		"invalid header":     {Webhook: &hook{URL: url, Headers: map[string]string{"A": "SECRET\nB: c"}}},
		"unclosed action":    {Webhook: &hook{URL: url, Body: "{{.Text"}},
		"field Txt":          {Webhook: &hook{URL: url, Body: "{{json .Txt}}"}},
		"out of range":       {Webhook: &hook{URL: url, Body: "{{json (index .Problems 0)}}"}},
		"not JSON":           {Webhook: &hook{URL: url, Body: `{"text": "{{.Text}}"}`}},
		"at most":            {Webhook: &hook{URL: url, Body: strings.Repeat(" ", maxWebhookSettings)}},
		"invalid SMTP":       mail(func(s *settings) { s.Server = "smtp://u:SECRET@mail" }),
		"invalid encryption": mail(func(s *settings) { s.TLS = "ssl" }),
		"without encryption": mail(func(s *settings) { s.TLS = cluster.MailNoTLS }),
		"both a user":        mail(func(s *settings) { s.User = "" }),
		"recipients":         mail(func(s *settings) { s.To = nil }),
		"mail address":       mail(func(s *settings) { s.From = "vz" }),
	} {
		if _, err := newTarget(r, time.Now()); !errors.Is(err, cluster.ErrInvalid) ||
			!strings.Contains(err.Error(), says) || strings.Contains(err.Error(), "SECRET") {
			t.Errorf("got %v, want an error with %q", err, says)
		}
	}
}

func TestMailDefaults(t *testing.T) {
	for server, want := range map[string]string{
		"mail": "mail:587 starttls", "mail:465": "mail:465 tls", "2001:db8::1": "[2001:db8::1]:587 starttls",
	} {
		s, err := checkMail(settings{Server: server, From: "VZ <a@example.com>", To: []string{"b@example.com"}})
		if must(t, err); fmt.Sprint(s.Server, " ", s.TLS) != want {
			t.Errorf("%s: got %+v, want %s", server, s, want)
		}
	}
}

func TestRefusedRecipientStopsNoOther(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	server := mailtest.Serve(t, ln)
	s := settings{
		Server: server.Address, TLS: cluster.MailNoTLS, From: "vz@example.com",
		To: []string{"unknown@example.com", "later@example.com", "ops@example.com"},
	}
	delivered, err := send(t, request{Mail: &s}, storm())
	mails := server.Mails()
	if !delivered || !strings.Contains(fmt.Sprint(err), "unknown@") || len(mails) != 1 ||
		!strings.Contains(mails[0].Body, "problem 499") {
		t.Errorf("delivered: %v, error: %v, %d mails", delivered, err, len(mails))
	}
	if d, _ := errors.AsType[deferral](err); fmt.Sprint(d.to) != "[later@example.com]" {
		t.Errorf("the deferred recipients are %q", d.to)
	}
	s.TLS = cluster.MailStartTLS
	if delivered, err := send(t, request{Mail: &s}, storm()); delivered || !strings.Contains(err.Error(), "STARTTLS") {
		t.Errorf("a server without STARTTLS: %v, %v", delivered, err)
	}
}

func caOf(s *httptest.Server) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw}))
}

func TestWebhookErrorsHaveNoSecrets(t *testing.T) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, _ = io.Copy(io.Discard, r.Body); r.URL.RawQuery == "redirect" {
			http.Redirect(w, r, "/SECRET", http.StatusFound)
		} else {
			http.Error(w, r.URL.Path+r.Header.Get("Authorization"), http.StatusForbidden)
		}
	}))
	server.StartTLS()
	defer server.Close()
	for says, r := range map[string]request{
		"403 Forbidden":      {Webhook: &hook{URL: server.URL + "/SECRET"}, CACert: caOf(server)},
		"302 Found":          {Webhook: &hook{URL: server.URL + "/SECRET?redirect"}, CACert: caOf(server)},
		"unknown CA":         {Webhook: &hook{URL: server.URL + "/SECRET"}},
		"connection refused": {Webhook: &hook{URL: "http://u:SECRET@127.0.0.1:1/SECRET"}},
	} {
		r.Webhook.Headers = map[string]string{"Authorization": "SECRET"}
		if delivered, err := send(t, r, storm()); delivered || !strings.Contains(err.Error(), says) ||
			strings.Contains(err.Error(), "SECRET") || strings.Contains(err.Error(), "127.0.0.1") {
			t.Errorf("got %v, want an error with %q", err, says)
		}
	}
}

// post sends a notification with a template, and decodes the body strictly. It returns the body's size.
func post(t *testing.T, template string, m message, body any) int {
	t.Helper()
	received := make(chan []byte, 1)
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPost || r.Header.Get("Content-Type") != "application/json" ||
			r.Header.Get("Authorization") != "Bearer tk" {
			t.Errorf("got %s with %v", r.Method, r.Header)
		}
		raw, _ := io.ReadAll(r.Body)
		received <- raw
	}))
	defer server.Close()
	headers := map[string]string{"authorization": "Bearer tk"}
	_, err := send(t, request{Webhook: &hook{URL: server.URL, Body: template, Headers: headers}}, m)
	must(t, err)
	raw := <-received
	must(t, api.Decode(raw, body))
	return len(raw)
}

func guide(t *testing.T) string {
	text, err := os.ReadFile("../../docs/notifications.md")
	must(t, err)
	return string(text)
}

// example returns the template in a section of the guide.
func example(t *testing.T, heading string) string {
	_, section, _ := strings.Cut(guide(t), "### "+heading+"\n")
	_, template, found := strings.Cut(section, "```text\n")
	if !found {
		t.Fatalf("the guide has no example for %s", heading)
	}
	template, _, _ = strings.Cut(template, "```")
	return template
}

func TestExamplesOfTheGuide(t *testing.T) {
	resolved := newMessage(origin{}, change{ended: []cluster.Problem{{Summary: "host2 is down"}}}, time.Now())
	for _, m := range []message{storm(), resolved, testMessage(origin{}, time.Now())} {
		var ntfy struct {
			Topic, Title, Message string
			Priority              int
		}
		size := post(t, example(t, "ntfy"), m, &ntfy)
		if ntfy.Topic == "" || ntfy.Title != m.Subject || ntfy.Message != m.Text || len(ntfy.Message) > 4096 ||
			size > 8192 || (ntfy.Priority > 3) != (m.Status == "problem") {
			t.Errorf("ntfy gets %+v", ntfy)
		}
		var slack struct {
			Text   string
			Blocks []struct {
				Type string
				Text struct{ Type, Text string }
			}
		}
		post(t, example(t, "Slack"), m, &slack)
		if text := slack.Blocks[0].Text; slack.Text != m.Subject || text.Type != "plain_text" || text.Text != m.Text ||
			len(text.Text) > 3000 {
			t.Errorf("Slack gets %+v", slack)
		}
	}
	var fields map[string]json.RawMessage
	post(t, "", storm(), &fields)
	for name := range fields {
		if !strings.Contains(guide(t), "`"+name+"`") {
			t.Errorf("the guide does not describe the field %s", name)
		}
	}
}
