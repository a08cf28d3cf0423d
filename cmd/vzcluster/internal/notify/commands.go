// Package notify implements the commands that manage notification targets.
//
// The one rule for callers: secrets come from files or from standard input, never from arguments, which other users of
// the machine can read.
package notify

import (
	"context"
	"io"
	"os"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

// Commands returns the commands of this package.
func Commands() []*cli.Command {
	return []*cli.Command{{
		Name: "notify", Usage: "manage who is told about problems",
		Subcommands: []*cli.Command{
			addCommand(),
			{
				Name: "list", Aliases: []string{"ls"}, Usage: "list notification targets and their last delivery",
				Action: command.WithClient(0, 0, list),
			},
			{
				Name: "test", Usage: "send a test notification", ArgsUsage: "NAME",
				Flags:  []cli.Flag{&cli.StringFlag{Name: "host", Usage: "send it from `HOST` (default: the leader)"}},
				Action: command.WithClient(1, 1, test),
			},
			{
				Name: "rm", Usage: "remove a notification target", ArgsUsage: "NAME",
				Action: command.WithClient(1, 1, remove),
			},
		},
	}}
}

func addCommand() *cli.Command {
	return &cli.Command{
		Name: "add", Usage: "add a mail or webhook target", ArgsUsage: "NAME",
		Description: `A target is told when a problem begins and when it ends. Mail needs --smtp, --from and --to.
A webhook needs --url-file. Secrets are never shown again. Add a target again to replace
all of its settings.

The topics are host, quorum, failover, unprotected, backup, disk, container-disk, limit
and container. The default is all but container.

Examples:
  vzcluster notify add ops --smtp mail.example.com --from vz@example.com \
    --to ops@example.com --smtp-user vz --password-file -
  vzcluster notify add chat --url-file - --body-file slack.tmpl --topic host,quorum`,
		Flags: []cli.Flag{
			&cli.StringSliceFlag{Name: "topic", Usage: "report only `TOPICS`, separated by commas"},
			&cli.StringFlag{Name: "smtp", Usage: "send mail through the server `NAME[:PORT]`"},
			&cli.StringFlag{Name: "from", Usage: "send mail from `ADDRESS`"},
			&cli.StringSliceFlag{Name: "to", Usage: "send mail to `ADDRESS`"},
			&cli.StringFlag{
				Name:  "tls",
				Usage: "encrypt mail by `METHOD`: starttls, tls or none (default: tls on port 465, or else starttls)",
			},
			&cli.StringFlag{Name: "smtp-user", Usage: "log in to the SMTP server as `LOGIN`"},
			&cli.StringFlag{Name: "password-file", Usage: "read the SMTP password from `FILE`, or ask for it with -"},
			&cli.StringFlag{Name: "url-file", Usage: "read the webhook's URL from `FILE`, or ask for it with -"},
			&cli.StringFlag{Name: "header-file", Usage: "send the HTTP headers in `FILE`, one NAME: VALUE per line"},
			&cli.StringFlag{Name: "body-file", Usage: "build the webhook's body from the template in `FILE`"},
			&cli.StringFlag{Name: "ca-cert", Usage: "trust only the CA certificate in `FILE` for the server"},
		},
		Action: command.WithClient(1, 1, add),
	}
}

func add(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	r, err := request(ctx, e, c)
	if err != nil {
		return err
	}
	t, err := cl.AddNotificationTarget(ctx, r)
	if err != nil {
		return err
	}
	return e.Show(c, t, view.View{
		Names: []string{t.Name},
		Prose: "added notification target " + t.Name + "; try it with 'vzcluster notify test " + t.Name + "'\n",
	})
}

func request(ctx context.Context, e *command.Env, c *cli.Context) (r api.NotificationTargetRequest, err error) {
	anySet := func(flags string) (set bool) {
		for flag := range strings.FieldsSeq(flags) {
			set = set || c.IsSet(flag)
		}
		return set
	}
	mail := cluster.MailSettings{
		Server: c.String("smtp"), TLS: cluster.MailTLS(c.String("tls")), From: c.String("from"),
		To: c.StringSlice("to"), User: c.String("smtp-user"),
	}
	webhook := cluster.WebhookSettings{Headers: map[string]string{}}
	headers := ""
	hasMailFlags := c.IsSet("smtp") && c.IsSet("from") && c.IsSet("to")
	switch {
	case hasMailFlags && !anySet("url-file header-file body-file"):
		r.Mail = &mail
	case c.IsSet("url-file") && !anySet("smtp from to tls smtp-user password-file"):
		r.Webhook = &webhook
	default:
		return r, command.Usagef(c, "give either --smtp, --from and --to for mail, or --url-file for a webhook")
	}
	for _, f := range []struct {
		flag, prompt string // only a secret of one line has a prompt
		value        *string
	}{
		{"password-file", "SMTP password", &mail.Password},
		{"url-file", "webhook URL", &webhook.URL},
		{"header-file", "", &headers},
		{"body-file", "", &webhook.Body},
		{"ca-cert", "", &r.CACert},
	} {
		if !c.IsSet(f.flag) {
			continue
		}
		if name := c.String(f.flag); name == "-" && f.prompt != "" {
			*f.value, err = e.ReadSecret(ctx, f.prompt)
		} else {
			*f.value, err = readFile(name)
		}
		if err != nil { // the error would repeat a secret that was given in place of its file
			return r, command.Usagef(c, "--%s: cannot read the file; give the name of a file", f.flag)
		}
	}
	for line := range strings.Lines(headers) {
		if name, value, ok := strings.Cut(line, ":"); ok {
			webhook.Headers[name] = strings.TrimSpace(value)
		} else if strings.TrimSpace(line) != "" {
			return r, command.Usagef(c, "--header-file: each line must have the form NAME: VALUE")
		}
	}
	r.Name = c.Args().First()
	for _, topics := range c.StringSlice("topic") {
		for topic := range strings.SplitSeq(topics, ",") {
			r.Topics = append(r.Topics, cluster.Topic(topic))
		}
	}
	return r, nil
}

func readFile(name string) (string, error) {
	f, err := os.Open(name)
	if err != nil {
		return "", err
	}
	defer f.Close()
	content, err := io.ReadAll(io.LimitReader(f, 4<<20)) // more than the agent accepts
	return strings.TrimSpace(string(content)), err
}

func list(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	targets, err := cl.NotificationTargets(ctx)
	if err != nil {
		return err
	}
	return e.Show(c, targets, view.NotificationTargets(targets))
}

func test(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	name := c.Args().First()
	sent, err := cl.TestNotificationTarget(ctx, name, c.String("host"))
	if err != nil {
		return err
	}
	return e.Show(c, sent,
		view.View{Names: []string{name}, Prose: "sent a test notification to " + name + " from " + sent.Host + "\n"})
}

func remove(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	name := c.Args().First()
	if err := cl.DeleteNotificationTarget(ctx, name); err != nil {
		return err
	}
	return e.Show(c, map[string]string{"removed": name},
		view.View{Names: []string{name}, Prose: "removed notification target " + name + "\n"})
}
