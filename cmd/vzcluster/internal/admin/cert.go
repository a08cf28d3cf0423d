package admin

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func certCommand() *cli.Command {
	return &cli.Command{
		Name: "cert", Usage: "manage the cluster's CA and TLS certificates",
		Subcommands: []*cli.Command{
			{
				Name: "status", Usage: "show the CA and the certificate of each host",
				Action: command.WithClient(0, 0, certStatus),
			},
			{Name: "ca", Usage: "print the CA certificate in PEM form", Action: command.WithClient(0, 0, printCA)},
			{Name: "rotate", Usage: "replace the CA and the gossip key", Action: command.WithClient(0, 0, rotateCA)},
			{
				Name: "install", Usage: "install your own certificate for users and browsers", ArgsUsage: "CERT KEY",
				Action: command.WithClient(2, 2, installCert),
			},
			{
				Name: "uninstall", Usage: "remove the installed certificate",
				Action: command.WithClient(0, 0, uninstallCert),
			},
		},
	}
}

func certStatus(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	st, err := cl.Certificates(ctx)
	if err != nil {
		return err
	}
	return showCertificates(e, c, st, "")
}

func showCertificates(e *command.Env, c *cli.Context, st api.CertificateStatus, advice string) error {
	rotation := "none so far"
	installed := ""
	if st.Rotating {
		rotation = "in progress"
	} else if !st.Rotated.IsZero() {
		rotation = "last at " + view.Time(st.Rotated)
	}
	if own := st.Installed; own != nil {
		expires := "expires"
		if own.Expires.Before(time.Now()) {
			expires = "EXPIRED"
		}
		installed = fmt.Sprintf("for %s, %s %s", strings.Join(own.Names, ", "), expires, view.Time(own.Expires))
	}
	hosts := view.View{Header: []string{"HOST", "KEY", "CA", "EXPIRES", "STATE"}, Optional: []string{"KEY"}}
	for _, h := range st.Hosts {
		state := "current"
		switch {
		case !h.Current && h.Alive:
			state = "updating"
		case !h.Current:
			state = "down; updates when it is back"
		}
		hosts.Rows = append(hosts.Rows,
			[]string{
				h.Host, fmt.Sprintf("%.12s", h.Key), fmt.Sprintf("%.12s", view.Dash(h.CA)), view.Time(h.Expires), state,
			})
	}
	return e.Show(c, st, view.View{Names: []string{st.CA.Fingerprint}, Parts: []view.View{
		{Fields: []string{
			"CA fingerprint:", st.CA.Fingerprint, "CA expires:", view.Time(st.CA.Expires), "Rotation:", rotation,
			"Installed:", installed,
		}},
		hosts,
		{Text: advice},
	}})
}

func printCA(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	ca, err := cl.CA(ctx)
	if err != nil {
		return err
	}
	return e.Show(c, ca, view.View{Names: []string{ca.Fingerprint}, Text: ca.PEM})
}

func rotateCA(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	st, err := cl.RotateCertificates(ctx)
	if err != nil {
		return err
	}
	return showCertificates(e, c, st, rotationAdvice(st.CA.Fingerprint)+"\n")
}

func rotationAdvice(fingerprint string) string {
	return "Unused join tokens are no longer valid. Users who pinned the old CA must log in again:\n" +
		"  vzcluster login URL --ca-fingerprint " + fingerprint
}

// reportRemoval reports that a host was removed, and warns of the rotation that follows.
func reportRemoval(e *command.Env, host string) {
	e.Progressf("removed %s from the cluster", host)
	warnOfRotation(e)
}

func warnOfRotation(e *command.Env) {
	e.Progressf("warning: the cluster replaces its CA after the removal of a host.\n%s\nRun 'vzcluster cert status' "+
		"on a host to get the new fingerprint.", rotationAdvice("FINGERPRINT"))
}

func installCert(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	cert, err := os.ReadFile(c.Args().Get(0))
	if err != nil {
		return fmt.Errorf("failed to read the certificate: %w", err)
	}
	key, err := os.ReadFile(c.Args().Get(1))
	if err != nil {
		return fmt.Errorf("failed to read the key: %w", err)
	}
	st, err := cl.InstallCertificate(ctx, api.InstallCertificateRequest{Cert: string(cert), Key: string(key)})
	if err != nil {
		return err
	}
	return showCertificates(e, c, st, "")
}

func uninstallCert(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	if err := cl.UninstallCertificate(ctx); err != nil {
		return err
	}
	return certStatus(ctx, e, c, cl)
}
