package cluster

import (
	"slices"
	"time"
)

// Topic is a kind of problem that a notification target can be told about.
type Topic string

// The topics.
const (
	TopicHost          Topic = "host"           // a host is down, unhealthy or short of memory
	TopicQuorum        Topic = "quorum"         // a host has no leader
	TopicFailover      Topic = "failover"       // a container has failed over, or waits to
	TopicUnprotected   Topic = "unprotected"    // a highly available container cannot fail over
	TopicBackup        Topic = "backup"         // a backup or a schedule has failed or is overdue
	TopicDisk          Topic = "disk"           // the disk of a host is nearly full, or has failed
	TopicContainerDisk Topic = "container-disk" // the private layer of a container is nearly full
	TopicLimit         Topic = "limit"          // the cluster is close to a limit of its size
	TopicContainer     Topic = "container"      // a container has failed
)

// DefaultTopics returns the topics of a target that names none.
func DefaultTopics() []Topic {
	return []Topic{
		TopicHost, TopicQuorum, TopicFailover, TopicUnprotected, TopicBackup, TopicDisk, TopicContainerDisk, TopicLimit,
	}
}

// Topics returns all topics.
func Topics() []Topic { return append(DefaultTopics(), TopicContainer) }

// MaxNotificationTargets limits the notification targets of a cluster.
const MaxNotificationTargets = 16

// NotificationTarget is a mailbox or a webhook that is told about problems. It has either Mail or Webhook.
type NotificationTarget struct {
	Name    string           `json:"name"`
	Topics  []Topic          `json:"topics"`
	Mail    *MailSettings    `json:"mail,omitempty"`
	Webhook *WebhookSettings `json:"webhook,omitempty"`
	CACert  string           `json:"ca_cert,omitempty"` // PEM; empty: the host's CAs
	Created time.Time        `json:"created"`
	Updated time.Time        `json:"updated"` // when its settings were last replaced
	Status  DeliveryStatus   `json:"status,omitzero"`
}

// MailTLS says how the connection to an SMTP server is encrypted.
type MailTLS string

// The kinds of encryption for SMTP.
const (
	MailStartTLS    MailTLS = "starttls" // the server must offer STARTTLS
	MailImplicitTLS MailTLS = "tls"      // TLS from the start of the connection
	MailNoTLS       MailTLS = "none"
)

// MailSettings says how to send mail.
type MailSettings struct {
	Server   string   `json:"server"`             // HOST or HOST:PORT; the default port follows from the encryption
	TLS      MailTLS  `json:"tls,omitempty"`      // empty: tls on port 465, and otherwise starttls
	From     string   `json:"from"`               // an address, optionally with a name
	To       []string `json:"to"`                 // addresses
	User     string   `json:"user,omitempty"`     // empty: no login
	Password string   `json:"password,omitempty"` // a secret, which no response includes
}

// WebhookSettings says how to post a notification. All of it is secret, so no response includes it.
type WebhookSettings struct {
	URL     string            `json:"url"`
	Headers map[string]string `json:"headers,omitempty"`
	Body    string            `json:"body,omitempty"` // a Go text/template; empty: the notification as JSON
}

// DeliveryStatus is what a notification target has been told.
type DeliveryStatus struct {
	Problems  []Problem `json:"problems,omitempty"` // whose end it has not been told, and those that it is owed
	Delivered time.Time `json:"delivered,omitzero"` // of the last notification
	Error     string    `json:"error,omitempty"`    // of the last attempt
}

// Equal reports whether two statuses are the same.
func (s DeliveryStatus) Equal(o DeliveryStatus) bool {
	return s.Error == o.Error && s.Delivered.Equal(o.Delivered) && slices.Equal(s.Problems, o.Problems)
}

// Problem is something that needs a person.
type Problem struct {
	Key     string    `json:"key"` // stays the same while the problem lasts
	Topic   Topic     `json:"topic"`
	Summary string    `json:"summary"`
	Detail  string    `json:"detail,omitempty"`
	Since   time.Time `json:"since"`            // when it was first seen
	Once    bool      `json:"once,omitempty"`   // it has happened, and has no end
	Unsent  bool      `json:"unsent,omitempty"` // its notification was due, but is not delivered yet
}
