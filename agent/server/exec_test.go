package server_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
)

func TestFollowedLogEnds(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 1)
	c := hosts[0].Run("web", 64<<20)
	done := make(chan error, 1)
	var out bytes.Buffer
	go func() { done <- hosts[0].Logs(t.Context(), "web", client.LogOptions{Follow: true}, &out) }()
	l.Host("host1").Engine.Exit(c.ID)
	select {
	case err := <-done:
		agenttest.Must(t, err)
	case <-time.After(agenttest.WaitTimeout):
		t.Fatal("the log of a container that has ended is still followed")
	}
	if out.String() != "hello from web\n" {
		t.Errorf("it said %q", out.String())
	}
}

func TestApplicationKeepsPriorities(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 1)
	hosts[0].Run("web", 64<<20)
	for _, raw := range []bool{true, false} {
		var out strings.Builder
		agenttest.Must(t, hosts[0].Logs(t.Context(), "web", client.LogOptions{Raw: raw}, &out))
		if out.String() != "<30>hello from web\n" {
			t.Errorf("with raw %t, the log is %q", raw, out.String())
		}
		_, err := hosts[0].Set(t.Context(), "web", api.SetRequest{"command": []string{"/bin/server"}})
		agenttest.Must(t, err)
	}
}

func TestExecAndLogs(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 2)
	c := hosts[0].Run("web", 64<<20)
	for _, h := range l.Hosts { // one of them owns it, the other does not
		var out, errs bytes.Buffer
		big := strings.Repeat("0123456789abcdef", 1<<16)
		code, err := h.Exec(t.Context(), "web", api.Exec{Args: []string{"cat"}}, client.Streams{
			Stdin: strings.NewReader(big), Stdout: &out, Stderr: &errs,
		})
		agenttest.Must(t, err)
		if code != 0 || out.String() != big {
			t.Errorf("cat through %s: code %d, %d bytes of %d came back", h.Config.Name, code, out.Len(), len(big))
		}
		out.Reset()
		code, err = h.Exec(t.Context(), "101", api.Exec{Args: []string{"nonsense"}},
			client.Streams{Stdout: &out, Stderr: &errs})
		agenttest.Must(t, err)
		if code != 127 || errs.String() != "no such command" {
			t.Errorf("nonsense through %s: code %d, %q", h.Config.Name, code, errs.String())
		}
		out.Reset()
		_, err = h.Exec(t.Context(), "web", api.Exec{Args: []string{"tty"}, TTY: true, Rows: 24, Cols: 80},
			client.Streams{Stdout: &out, Stderr: &errs})
		agenttest.Must(t, err)
		if out.String() != "a terminal of 24x80 in 101" {
			t.Errorf("a terminal through %s said %q", h.Config.Name, out.String())
		}
		out.Reset()
		agenttest.Must(t, h.Logs(t.Context(), "web", client.LogOptions{}, &out))
		if out.String() != "hello from web\n" {
			t.Errorf("the log through %s: %q", h.Config.Name, out.String())
		}
		for lines, want := range []string{"", "hello from web\n", "hello from web\n"} {
			out.Reset()
			agenttest.Must(t, h.Logs(t.Context(), "web", client.LogOptions{Tail: &lines}, &out))
			if out.String() != want {
				t.Errorf("the last %d lines through %s: %q", lines, h.Config.Name, out.String())
			}
		}
	}
	_, err := hosts[0].Exec(t.Context(), "none", api.Exec{Args: []string{"cat"}}, client.Streams{})
	agenttest.WantError(t, err, api.CodeNotFound)
	_, err = hosts[0].Action(t.Context(), "web", "stop", api.ActionRequest{})
	agenttest.Must(t, err)
	_, err = hosts[1].Exec(t.Context(), c.Name, api.Exec{Args: []string{"cat"}}, client.Streams{})
	agenttest.WantError(t, err, api.CodeConflict)
}

// webOnAnotherFollower starts the container web on one follower of a new cluster, and returns the other follower.
func webOnAnotherFollower(t *testing.T) (*agenttest.Cluster, *agenttest.Host, api.Container) {
	l, hosts := agenttest.NewCluster(t, 3)
	hosts[0].WaitForThreeVoters()
	c, err := hosts[0].Create(t.Context(),
		api.CreateRequest{
			Spec: cluster.Spec{Name: "web", Template: "tiny", Limits: cluster.Limits{RAM: 64 << 20}},
			Host: l.Followers()[1].Config.Name, Start: true,
		})
	agenttest.Must(t, err)
	return l, l.Followers()[0], c
}

// A command survives a restart of the agent that the client is connected to, but exits with the client.
func TestExecSurvivesAgentRestart(t *testing.T) {
	t.Parallel()
	l, asked, c := webOnAnotherFollower(t)
	ctx, cancel := context.WithCancel(t.Context())
	done, conn := make(chan error, 1), asked.Client
	go func() {
		_, err := conn.Exec(ctx, "web", api.Exec{Args: []string{"hang"}},
			client.Streams{Stdout: io.Discard, Stderr: io.Discard})
		done <- err
	}()
	is := func(running, returned int) func() error {
		return func() (err error) {
			l.Host(c.Host).Engine.With(func(e *agenttest.Engine) {
				if e.Hanging != running || e.Reattached != returned {
					err = fmt.Errorf("%d commands run, with %d reattachments", e.Hanging, e.Reattached)
				}
			})
			return err
		}
	}
	agenttest.Eventually(t, "the command runs", is(1, 0))
	for round := range 2 { // the first reconnect goes through the leader, because the new agent's replica is empty
		asked.Stop()
		asked.Start()
		agenttest.Eventually(t, "the user is back", is(1, round+1))
	}
	cancel()
	<-done
	agenttest.Eventually(t, "the command ends", is(0, 3)) // by the one who ends it
}

// If an agent exits with undelivered output, the command is terminated and the client gets the reason.
func TestExecReportsLostOutput(t *testing.T) {
	t.Parallel()
	l, asked, c := webOnAnotherFollower(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	done, conn := make(chan error, 1), asked.Client
	go func() {
		_, err := conn.Exec(ctx, "web", api.Exec{Args: []string{"hang", "a line"}},
			client.Streams{Stdout: io.Discard, Stderr: io.Discard})
		done <- err
	}()
	runs := func(n int) func() error {
		return func() (err error) {
			l.Host(c.Host).Engine.With(func(e *agenttest.Engine) {
				if e.Hanging != n {
					err = fmt.Errorf("%d commands run", e.Hanging)
				}
			})
			return err
		}
	}
	agenttest.Eventually(t, "the command runs", runs(1))
	asked.Stop()
	asked.Start()
	agenttest.WantError(t, <-done, api.CodeFailed, "was lost when an agent exited", "run the command again")
	agenttest.Eventually(t, "the command ends", runs(0))
}

func TestExecExitsWithItsClient(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 1)
	hosts[0].Run("web", 64<<20)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() {
		_, err := hosts[0].Exec(ctx, "web", api.Exec{Args: []string{"hang"}},
			client.Streams{Stdout: io.Discard, Stderr: io.Discard})
		done <- err
	}()
	is := func(want int) func() error {
		return func() error {
			if n := l.Host("host1").Engine.Sessions(); n != want {
				return fmt.Errorf("%d commands run", n)
			}
			return nil
		}
	}
	agenttest.Eventually(t, "the command runs", is(1))
	cancel()
	<-done
	agenttest.Eventually(t, "the command ends", is(0))
}
