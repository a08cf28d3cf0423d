package admin

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"strings"
	"text/tabwriter"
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
			{Name: "status", Usage: "show the CA and the certificate of each host", Action: command.WithClient(0, 0, certStatus)},
			{Name: "ca", Usage: "print the CA certificate in PEM form", Action: command.WithClient(0, 0, printCA)},
			{Name: "rotate", Usage: "replace the CA and the gossip key", Action: command.WithClient(0, 0, rotateCA)},
			{
				Name: "install", Usage: "install your own certificate for users and browsers", ArgsUsage: "CERT KEY",
				Action: command.WithClient(2, 2, installCert),
			},
			{Name: "uninstall", Usage: "remove the installed certificate", Action: command.WithClient(0, 0, uninstallCert)},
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
	var text strings.Builder
	w := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	rotation := "none so far"
	if st.Rotating {
		rotation = "in progress"
	} else if !st.Rotated.IsZero() {
		rotation = "last at " + view.Time(st.Rotated)
	}
	fmt.Fprintf(w, "CA fingerprint:\t%s\nCA expires:\t%s\nRotation:\t%s\n", st.CA.Fingerprint, view.Time(st.CA.Expires), rotation)
	if own := st.Installed; own != nil {
		expires := "expires"
		if own.Expires.Before(time.Now()) {
			expires = "EXPIRED"
		}
		fmt.Fprintf(w, "Installed:\tfor %s, %s %s\n", strings.Join(own.Names, ", "), expires, view.Time(own.Expires))
	}
	fmt.Fprint(w, "\nHOST\tKEY\tCA\tEXPIRES\tSTATE\n")
	for _, h := range st.Hosts {
		state := "current"
		switch {
		case !h.Current && h.Alive:
			state = "updating"
		case !h.Current:
			state = "down; updates when it is back"
		}
		fmt.Fprintf(w, "%s\t%.12s\t%.12s\t%s\t%s\n", h.Host, h.Key, cmp.Or(h.CA, "-"), view.Time(h.Expires), state)
	}
	_ = w.Flush() // a Builder never fails
	return e.Show(c, st, view.View{Names: []string{st.CA.Fingerprint}, Text: text.String() + advice})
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
	return showCertificates(e, c, st, "\n"+rotationAdvice(st.CA.Fingerprint)+"\n")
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
	e.Progressf("warning: the cluster replaces its CA after the removal of a host.\n%s\nRun 'vzcluster cert status' on a host to get the new fingerprint.", rotationAdvice("FINGERPRINT"))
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
