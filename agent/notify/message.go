package notify

import (
	"fmt"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// Limits of a notification's text, in bytes. That of a webhook fits a message of ntfy and a block of Slack.
const webhookText, mailText = 2800, 100_000

// origin is the sender of a notification.
type origin struct{ cluster, host string }

// message is a notification. Its exported fields are the data of a webhook's template, which the guide describes.
type message struct {
	Status   string    `json:"status"` // problem, resolved or test
	Subject  string    `json:"subject"`
	Text     string    `json:"text"`
	Problems []item    `json:"problems"`
	Resolved []item    `json:"resolved"`
	Open     int       `json:"open"` // problems that were reported earlier and still last
	Cluster  string    `json:"cluster"`
	Host     string    `json:"host"`
	Time     time.Time `json:"time"`
}

type item struct {
	Key     string        `json:"key"`
	Topic   cluster.Topic `json:"topic"`
	Summary string        `json:"summary"`
	Detail  string        `json:"detail"`
	Since   time.Time     `json:"since"`
}

func newItem(p cluster.Problem) item {
	return item{p.Key, p.Topic, p.Summary, strings.TrimSpace(p.Detail), p.Since}
}

// newMessage describes a change that is not empty.
func newMessage(from origin, c change, now time.Time) message {
	m := message{
		Problems: []item{}, Resolved: []item{}, Cluster: from.cluster, Host: from.host,
		Time: now.UTC().Truncate(time.Second),
	}
	for _, p := range c.begun {
		m.Problems = append(m.Problems, newItem(p))
	}
	for _, p := range c.ended {
		if p.Unsent {
			p.Detail = "It ended before it could be reported. " + p.Detail
		}
		m.Resolved = append(m.Resolved, newItem(p))
	}
	for _, p := range c.known {
		if !p.Once {
			m.Open++
		}
	}
	if len(c.begun) > 0 {
		m.Status = "problem"
		m.Subject = c.begun[0].Summary
	} else {
		m.Status = "resolved"
		m.Subject = "Resolved: " + c.ended[0].Summary
	}
	if more := len(c.begun) + len(c.ended) - 1; more > 0 {
		m.Subject += fmt.Sprintf(" (and %d more)", more)
	}
	m.Text = m.text(webhookText)
	return m
}

func testMessage(from origin, now time.Time) message {
	m := newMessage(from, change{begun: []cluster.Problem{{
		Key: "test", Topic: cluster.TopicHost, Summary: "Test notification", Since: now.UTC().Truncate(time.Second),
		Detail: "An administrator has requested this test. No action is needed.",
	}}}, now)
	m.Status = "test"
	return m
}

// text returns the notification for people, in at most limit bytes.
func (m message) text(limit int) string {
	footer := fmt.Sprintf("Sent by %s of cluster %s at %s.\n", m.Host, m.Cluster, formatTime(m.Time))
	if m.Open > 0 {
		footer = fmt.Sprintf("Earlier problems that are not resolved: %d\n", m.Open) + footer
	}
	const headings = 100 // bytes for them and for the counts of omitted entries
	var text strings.Builder
	section := func(heading string, items []item) {
		if len(items) == 0 {
			return
		}
		text.WriteString(heading + ":\n")
		for i, it := range items {
			entry := fmt.Sprintf("- %s (since %s)\n", it.Summary, formatTime(it.Since))
			if it.Detail != "" {
				entry += "  " + it.Detail + "\n"
			}
			if text.Len()+len(entry)+len(footer)+headings > limit {
				fmt.Fprintf(&text, "- and %d more\n", len(items)-i)
				break
			}
			text.WriteString(entry)
		}
		text.WriteString("\n")
	}
	section("Problems", m.Problems)
	section("Resolved", m.Resolved)
	return text.String() + footer
}

// oneLine makes a text of unknown origin short and printable.
func oneLine(text string) string { return strings.TrimSpace(fmt.Sprintf("%.500s", api.OneLine(text))) }

func formatTime(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05 UTC") }
