package notify

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"text/template"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

const maxWebhookSettings = 32 << 10 // bytes of the URL, the headers and the template

var (
	headerName  = regexp.MustCompile(`^[\w-]+$`)
	headerValue = regexp.MustCompile(`^[^\x00-\x08\x0a-\x1f\x7f]*$`)
)

func checkWebhook(s *cluster.WebhookSettings) error {
	u, err := url.Parse(s.URL)
	if err != nil || u.Hostname() == "" || !slices.Contains([]string{"http", "https"}, u.Scheme) {
		return invalid("invalid URL of the webhook; it must begin with https:// or http://")
	}
	size := len(s.URL) + len(s.Body)
	for name, value := range s.Headers {
		size += len(name) + len(value)
		if !headerName.MatchString(name) || !headerValue.MatchString(value) {
			return invalid("invalid header of the webhook; each must be one line of the form NAME: VALUE")
		}
	}
	if size > maxWebhookSettings {
		return invalid("the URL, the headers and the body of a webhook can have at most %s together",
			cluster.Bytes(maxWebhookSettings))
	}
	// A template that works only for a test would fail when it is needed.
	sample := []cluster.Problem{{Summary: `a "sample"`, Detail: "of a problem"}}
	for _, m := range []message{
		testMessage(origin{}, time.Time{}), newMessage(origin{}, change{begun: sample}, time.Time{}),
		newMessage(origin{}, change{ended: sample}, time.Time{}),
	} {
		body, err := render(s.Body, m)
		if err != nil {
			return invalid("invalid body of the webhook: %v", strings.TrimPrefix(err.Error(), "template: "))
		}
		if strings.HasPrefix(headersOf(s).Get("Content-Type"), "application/json") && !json.Valid(body) {
			return invalid("the body of the webhook is not JSON; " +
				"insert values as in {{json .Text}}, or set another Content-Type header")
		}
	}
	return nil
}

func headersOf(s *cluster.WebhookSettings) http.Header {
	h := http.Header{"Content-Type": {"application/json"}, "User-Agent": {"vzcluster"}}
	for name, value := range s.Headers {
		h.Set(name, value)
	}
	return h
}

func render(body string, m message) ([]byte, error) {
	t, err := template.New("body").Funcs(template.FuncMap{"json": func(v any) (string, error) {
		text, err := json.Marshal(v)
		return string(text), err
	}}).Parse(cmp.Or(body, "{{json .}}"))
	if err != nil {
		return nil, err
	}
	var out bytes.Buffer
	err = t.Execute(&out, m)
	return out.Bytes(), err
}

// postWebhook returns errors that contain nothing of the settings or of the response, which may repeat them.
func postWebhook(ctx context.Context, s *cluster.WebhookSettings, conf *tls.Config, m message) error {
	body, err := render(s.Body, m)
	if err != nil {
		return errors.New("the template of the webhook's body fails for this notification; correct it")
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, s.URL, bytes.NewReader(body))
	if err != nil {
		return errors.New("the URL of the webhook is invalid")
	}
	req.Header = headersOf(s)
	client := http.Client{
		Transport: &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: conf, DisableKeepAlives: true},
		// A redirect would turn the request into a GET, or take the headers to another server.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	resp, err := client.Do(req)
	if err != nil {
		return errors.New("the webhook is unreachable: " + cause(err))
	}
	resp.Body.Close()
	if resp.StatusCode/100 != 2 {
		return fmt.Errorf("the webhook has answered with status %d %s", resp.StatusCode,
			http.StatusText(resp.StatusCode))
	}
	return nil
}

// cause describes the failure of a request without its address.
func cause(err error) string {
	var errno syscall.Errno
	switch {
	case errors.As(err, new(*net.DNSError)):
		return "the name of its server cannot be resolved"
	case errors.As(err, &errno):
		return errno.Error()
	case errors.As(err, new(*tls.CertificateVerificationError)):
		return "its certificate has expired, is for another name, or is from an unknown CA"
	case errors.Is(err, http.ErrSchemeMismatch):
		return "its server does not use TLS"
	}
	return "its server has sent no valid response"
}
