package backup

import (
	"cmp"
	"context"
	"io"
	"os"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster/setting"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func targetCommand() *cli.Command {
	return &cli.Command{
		Name: "target", Usage: "manage the places that backups are stored in",
		Subcommands: []*cli.Command{
			{
				Name: "add", Usage: "add a backup target", ArgsUsage: "NAME URL",
				Description: `URL is a directory that all hosts share, sftp:USER@HOST:/DIR, or s3:https://HOST/BUCKET.
The S3 keys come from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or from the flags.

A new repository gets a random password, which is shown once. Keep it outside the cluster:
nothing can be restored without it. An existing repository needs --password-file.
Add a target again to replace its credentials.

Examples:
  vzcluster backup target add nas /mnt/nas/backups
  vzcluster backup target add vault sftp:backup@vault:/srv/vz --ssh-key key
  vzcluster backup target add old /mnt/nas/backups --password-file -`,
				Flags: []cli.Flag{
					&cli.StringFlag{
						Name:  "password-file",
						Usage: "read the repository's password from `FILE`, or ask for it with -",
					},
					&cli.StringFlag{Name: "access-key", Usage: "use the S3 access key `ID`"},
					&cli.StringFlag{
						Name: "secret-key-file", Usage: "read the S3 secret key from `FILE`, or ask for it with -",
					},
					&cli.StringFlag{
						Name: "region", Usage: "use the S3 region `REGION` (default: AWS_REGION or AWS_DEFAULT_REGION)",
					},
					&cli.StringFlag{Name: "ca-cert", Usage: "trust the S3 server's CA certificate in `FILE`"},
					&cli.StringFlag{
						Name: "ssh-key",
						Usage: "log in to the SFTP server with the private key in `FILE` (default: " +
							"root's keys on each host)",
					},
					&cli.StringFlag{
						Name:  "known-hosts",
						Usage: "trust the SFTP server's host key in `FILE` (default: root's known_hosts on each host)",
					},
				},
				Action: command.WithClient(2, 2, addTarget),
			},
			{
				Name: "list", Aliases: []string{"ls"}, Usage: "list backup targets",
				Action: command.WithClient(0,
					0, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
						list, err := cl.Backups().Targets(ctx)
						if err != nil {
							return err
						}
						return e.Show(c, list, view.BackupTargets(list))
					}),
			},
			{
				Name: "rm", Usage: "remove a backup target and its password from the cluster (its backups are kept)",
				ArgsUsage: "NAME",
				Flags:     []cli.Flag{yesFlag()}, Action: command.WithClient(1, 1, removeTarget),
			},
		},
	}
}

func addTarget(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	r, err := targetRequest(ctx, e, c)
	if err != nil {
		return err
	}
	t, err := cl.Backups().AddTarget(ctx, r)
	if err != nil {
		return err
	}
	for _, note := range t.Notes {
		e.Progressf("warning: %s", note)
	}
	text := "added backup target " + t.Name + " with an existing repository\n"
	if t.New {
		text = "added backup target " + t.Name + " with a new repository\n"
	}
	if t.Password == "" {
		return e.Show(c, t, view.View{Names: []string{t.Name}, Text: text})
	}
	err = e.Show(c, t, view.View{Names: []string{t.Name}, Text: text + "password: " + t.Password + "\n"})
	if err != nil || c.String("output") == "name" { // the password must appear somewhere
		e.Progressf("password: %s", t.Password)
	}
	e.Progressf("warning: this password is shown only once. Keep it outside the cluster.\n" +
		"If the cluster is lost, no backup can be restored without it.")
	return err
}

func targetRequest(ctx context.Context, e *command.Env, c *cli.Context) (r api.BackupTargetRequest, err error) {
	r = api.BackupTargetRequest{
		Name: c.Args().First(), URL: setting.CleanPath(c.Args().Get(1)), AccessKey: c.String("access-key"),
		Region: c.String("region"),
	}
	for _, f := range []struct {
		flag, prompt string // only a secret of one line has a prompt
		value        *string
	}{
		{"password-file", "repository password", &r.Password},
		{"secret-key-file", "S3 secret key", &r.SecretKey},
		{"ca-cert", "", &r.CACert},
		{"ssh-key", "", &r.SSHKey},
		{"known-hosts", "", &r.KnownHosts},
	} {
		if !c.IsSet(f.flag) {
			continue
		}
		if name := c.String(f.flag); name == "-" && f.prompt != "" {
			*f.value, err = e.ReadSecret(ctx, f.prompt)
		} else if *f.value, err = readSmallFile(name); f.prompt != "" {
			*f.value = strings.TrimSpace(*f.value)
		}
		if err != nil {
			return r, command.Usagef(c, "--%s: %v", f.flag, err)
		}
		if *f.value == "" {
			return r, command.Usagef(c, "--%s: the input is empty", f.flag)
		}
	}
	if strings.HasPrefix(r.URL, "s3:") {
		r.AccessKey = cmp.Or(r.AccessKey, e.Getenv("AWS_ACCESS_KEY_ID"))
		r.SecretKey = cmp.Or(r.SecretKey, e.Getenv("AWS_SECRET_ACCESS_KEY"))
		r.Region = cmp.Or(r.Region, e.Getenv("AWS_REGION"), e.Getenv("AWS_DEFAULT_REGION"))
	}
	return r, nil
}

func readSmallFile(name string) (string, error) {
	const limit = 256 << 10
	f, err := os.Open(name)
	if err != nil {
		return "", err
	}
	defer f.Close()
	content, err := io.ReadAll(io.LimitReader(f, limit+1))
	if len(content) > limit {
		return "", api.Errorf(api.CodeUsage, "", "%s is larger than 256 KiB", name)
	}
	return string(content), err
}

func removeTarget(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	name := c.Args().First()
	if err := e.Confirm(c,
		"The cluster forgets the password of %s. Without your own copy, its backups are lost.\nRemove the target?",
		name); err != nil {
		return err
	}
	if err := cl.Backups().DeleteTarget(ctx, name); err != nil {
		return err
	}
	return showRemoved(e, c, name, "its repository is unchanged")
}
