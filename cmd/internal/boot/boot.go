// Package boot waits for the boot of a container, for the command line and the Terraform provider.
//
// The one rule for callers: start the container first, as a user who may run commands in it.
package boot

import (
	"cmp"
	"context"
	"io"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
)

// Waiter asks a container for the state of its boot.
type Waiter struct {
	Client *client.Client
	Sleep  func(context.Context, time.Duration) error
	Warnf  func(format string, args ...any) // reports a fault that is no failure of the boot
}

// bootStateScript prints "starting" while OpenRC, sysvinit or Upstart has not reached or finished its final runlevel.
const bootStateScript = `starting() { echo starting; exit; }
if [ -x /sbin/openrc ]; then
	case $(cat /run/openrc/softlevel) in ''|sysinit|boot) starting;; esac
	[ -e /run/openrc/rc.starting ] && starting
elif [ -x /etc/init.d/rc ] || [ -x /etc/rc.d/rc ]; then
	case $(runlevel) in *[2-5]) ;; *) starting;; esac
	for comm in /proc/[0-9]*/comm; do
		read -r name <$comm && [ "$name" = rc ] && starting
	done
fi`

// Booted waits at most wait for a running container to finish booting.
func (w Waiter) Booted(ctx context.Context, name string, wait time.Duration) error {
	cl := w.Client
	ct, err := cl.Container(ctx, name)
	if err != nil {
		return err
	}
	t, err := cl.Template(ctx, cl.NameOf(ct.Project, ct.Template))
	if err != nil && api.CodeOf(err) == api.CodeNotFound { // as for a clone, or a container from another cluster
		t, err = cl.TemplateOf(ctx, name)
	} else if err == nil && t.Digest != ct.Digest { // the name means another template, as after a move
		if own, err := cl.TemplateOf(ctx, name); err == nil { // an older agent lacks the route
			t = own
		}
	}
	if err != nil {
		return err
	}
	if len(ct.Over(t.Image).Args()) > 0 { // an application has no boot
		return nil
	}
	ask := []string{"systemctl", "is-system-running"}
	if !t.Systemd {
		ask = []string{"/bin/sh", "-c", bootStateScript}
	}
	waiting, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	for {
		state, err := w.output(waiting, name, ask...)
		if t.Systemd && (state == "initializing" || state == "starting") {
			state = cmp.Or(w.finalState(waiting, name), state)
		}
		booted := state == "running"
		if !t.Systemd {
			booted = state != "starting"
		}
		switch {
		case err == nil && booted:
			return nil
		case err == nil && state == "degraded":
			w.Warnf("%s has booted, but some services failed; "+
				"list them with 'vzcluster exec %s systemctl --failed'", name, name)
			return nil
		case api.CodeOf(err).DeniesAccess():
			return err
		case waiting.Err() != nil && ctx.Err() == nil:
			return api.Errorf(api.CodeTimeout, "see 'vzcluster logs "+name+"'", "%s is still %s after %s", name,
				cmp.Or(state, "starting"), wait)
		}
		if err := w.Sleep(waiting, 200*time.Millisecond); err != nil && ctx.Err() != nil {
			return err
		}
	}
}

// finalState asks systemd to answer at the end of the boot, which the next poll would notice later. It returns "" if
// that takes more than a few seconds, or if systemd is older than version 240 and lacks the option.
func (w Waiter) finalState(ctx context.Context, name string) string {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	state, _ := w.output(ctx, name, "systemctl", "is-system-running", "--wait") // the next poll reports an error
	return state
}

// output returns the trimmed output of a command, whatever its exit code.
func (w Waiter) output(ctx context.Context, name string, args ...string) (string, error) {
	var out strings.Builder
	_, err := w.Client.Exec(ctx, name, api.Exec{Args: args}, client.Streams{Stdout: &out, Stderr: io.Discard})
	return strings.TrimSpace(out.String()), err
}

// CloudInit waits until cloud-init has finished, and fails if it has failed. It does not repeat the messages of
// cloud-init, which may quote the user data.
func (w Waiter) CloudInit(ctx context.Context, name string) error {
	const warned, killed = 2, 128 // exit codes; a signal is added to the second
	hint := "see 'vzcluster exec " + name + " cloud-init status --long'"
	ask := api.Exec{Args: []string{"cloud-init", "status", "--wait"}}
	for {
		code, err := w.Client.Exec(ctx, name, ask, client.Streams{Stdout: io.Discard, Stderr: io.Discard})
		switch {
		case api.CodeOf(err).DeniesAccess():
			return err
		case err != nil, code > killed: // user data may reboot the container
		case code == 0:
			return nil
		case code == warned:
			w.Warnf("cloud-init has finished in %s with warnings; %s", name, hint)
			return nil
		default:
			return api.Errorf(api.CodeFailed, hint, "cloud-init has failed in %s", name)
		}
		if w.Sleep(ctx, time.Second) != nil {
			return api.Errorf(api.CodeTimeout, hint, "cloud-init has not finished in %s", name)
		}
	}
}
