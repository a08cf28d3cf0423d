package notify

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// sendTimeout limits one attempt to deliver a notification.
const sendTimeout = 20 * time.Second

func invalid(format string, args ...any) error {
	return cluster.Refuse(cluster.ErrInvalid, format, args...)
}

// newTarget checks a request and fills in its defaults. The state does not repeat these checks, because they depend
// on parsers that change between versions of Go.
func newTarget(r api.NotificationTargetRequest, now time.Time) (t cluster.NotificationTarget, err error) {
	t = cluster.NotificationTarget{Name: r.Name, CACert: r.CACert, Created: now.UTC(), Updated: now.UTC()}
	for _, topic := range r.Topics {
		if !slices.Contains(cluster.Topics(), topic) {
			return t, invalid("unknown topic %q; use %s", topic,
				strings.ReplaceAll(strings.Trim(fmt.Sprint(cluster.Topics()), "[]"), " ", ", "))
		}
	}
	t.Topics = slices.DeleteFunc(cluster.Topics(), func(x cluster.Topic) bool { return !slices.Contains(r.Topics, x) })
	if len(t.Topics) == 0 {
		t.Topics = cluster.DefaultTopics()
	}
	switch {
	case r.CACert != "" && !x509.NewCertPool().AppendCertsFromPEM([]byte(r.CACert)):
		err = invalid("the CA certificate is not in the PEM format")
	case (r.Mail == nil) == (r.Webhook == nil):
		err = invalid("a notification target needs either mail settings or a webhook")
	case r.Mail != nil:
		t.Mail, err = checkMail(*r.Mail)
	default:
		t.Webhook = r.Webhook
		err = checkWebhook(r.Webhook)
	}
	return t, err
}

// deliver makes one attempt. It returns true and an error if only some recipients of a mail were accepted.
func deliver(ctx context.Context, t *cluster.NotificationTarget, m message) (delivered bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, sendTimeout)
	defer cancel()
	conf := &tls.Config{MinVersion: tls.VersionTLS12}
	if t.CACert != "" {
		conf.RootCAs = x509.NewCertPool()
		conf.RootCAs.AppendCertsFromPEM([]byte(t.CACert))
	}
	if t.Mail != nil {
		delivered, err = sendMail(ctx, t.Mail, conf, m)
	} else {
		err = postWebhook(ctx, t.Webhook, conf, m)
		delivered = err == nil
	}
	switch d, deferred := errors.AsType[deferral](err); {
	case err == nil:
		return delivered, nil
	case deferred:
		return delivered, deferral{errors.New(oneLine(d.Error())), d.to}
	case ctx.Err() != nil:
		return delivered, fmt.Errorf("the server has not answered within %s", sendTimeout)
	}
	return delivered, errors.New(oneLine(err.Error()))
}
