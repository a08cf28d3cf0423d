package api

import (
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// NotificationTarget describes a mailbox or a webhook that is told about problems. It has no password, and nothing of
// a webhook's URL, headers or body.
type NotificationTarget struct {
	Name    string          `json:"name"`
	Kind    string          `json:"kind"` // mail or webhook
	Topics  []cluster.Topic `json:"topics"`
	Created time.Time       `json:"created"`

	Server string          `json:"server,omitempty"` // mail: HOST:PORT
	TLS    cluster.MailTLS `json:"tls,omitempty"`    // mail
	From   string          `json:"from,omitempty"`   // mail
	To     []string        `json:"to,omitempty"`     // mail

	Delivered time.Time `json:"delivered,omitzero"` // when the leader last delivered a notification, other than a test
	Error     string    `json:"error,omitempty"`    // of the leader's last attempt
	// Problems are those whose end the target has not been told yet, and those that wait for their delivery.
	Problems []cluster.Problem `json:"problems,omitempty"`
}

// NewNotificationTarget converts a stored target.
func NewNotificationTarget(t *cluster.NotificationTarget) NotificationTarget {
	out := NotificationTarget{
		Name: t.Name, Kind: "webhook", Topics: t.Topics, Created: t.Created, Delivered: t.Status.Delivered,
		Error: t.Status.Error,
	}
	if m := t.Mail; m != nil {
		out.Kind = "mail"
		out.Server = m.Server
		out.TLS = m.TLS
		out.From = m.From
		out.To = m.To
	}
	for _, p := range t.Status.Problems {
		if !p.Once || p.Unsent {
			out.Problems = append(out.Problems, p)
		}
	}
	return out
}

// NotificationTargetRequest adds a target, or replaces all settings of the target with that name. It needs either Mail
// or Webhook.
type NotificationTargetRequest struct {
	Name    string                   `json:"name"`
	Topics  []cluster.Topic          `json:"topics,omitempty"` // empty: all but container
	Mail    *cluster.MailSettings    `json:"mail,omitempty"`
	Webhook *cluster.WebhookSettings `json:"webhook,omitempty"`
	CACert  string                   `json:"ca_cert,omitempty"` // PEM of the server's private CA
}

// NotificationTest names the host that sends a test notification.
type NotificationTest struct {
	Host string `json:"host,omitempty"` // empty: the leader
}
