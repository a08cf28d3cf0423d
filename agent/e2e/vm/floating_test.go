package vm

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/lab/vm"
)

// Both machines lose their power in turn, under a kept connection and short ones. No client retries.
func TestFloatingAddressSurvivesReboots(t *testing.T) {
	runAlone(t)
	const floating = "10.78.0.200"
	k := ownLab(t, vm.Options{Hosts: 2, Binary: shared.vzcluster, Memory: 768 << 20})
	k.waitForCluster()
	k.vz("network", "create", "inner", "--overlay", "--nat", "--pool", "10.9.0.0/24", "--floating", floating)
	k.run("web", "busybox", "--network", "inner", "--publish", "9000", "--publish", "9001")
	k.installProgram("web", shared.traffic, "serve :9000 /var/log/kept")
	k.inside("web", "setsid /bin/traffic serve :9001 /var/log/short </dev/null >/dev/null 2>&1 &")
	k.waitFor("both servers listen", func() error {
		_, err := k.try(nil, "exec", "web", "--", "sh", "-c", "test $(netstat -ltn | grep -c :900) = 2")
		return err
	})
	kept := k.count(floating + ":9000")
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	requests, failed := 0, make(chan error, 1)
	go func() {
		var err error
		for ; err == nil && ctx.Err() == nil; time.Sleep(time.Second) {
			requests, err = requests+1, k.requestOnce(floating+":9001")
		}
		failed <- err
	}()

	for _, m := range k.lab.Machines() {
		k.on(m.Name,
			"mkdir -p /etc/vzcluster/hooks; cd /etc/vzcluster/hooks; printf '#!/bin/sh\\nsync; touch /run/asked; "+
				"sleep 3600\\n' >switch; chmod 755 switch")
	}
	// It loses its host, but the plan continues.
	maintain := k.command(ctx, 1, "maintain", "host1", "host2", "--hook", "switch", "--yes")
	if err := maintain.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { stop(); _ = maintain.Wait() }()
	for _, m := range k.lab.Machines() {
		k.waitFor("the hook runs on "+m.Name, func() error {
			_, err := m.Run(ctx, "test -e /run/asked", nil)
			time.Sleep(2 * time.Second) // each check costs an emulated machine much time
			return err
		})
		if err := errors.Join(m.CutPower(ctx), m.Reconnect(ctx, k.lab)); err != nil {
			t.Fatal(err)
		}
		kept.waitForProgress()
	}
	k.waitFor("the maintenance is done", func() error {
		if out, err := k.try(nil, "events", "--type", "plan"); !strings.Contains(out, "plan.done") {
			return fmt.Errorf("%s%v", out, err)
		}
		return nil
	})
	kept.waitForProgress()
	stop()
	if err := <-failed; err != nil {
		t.Errorf("short connection %d: %v", requests, err)
	}
	t.Logf("%d requests on the kept connection, and %d short connections\n%s", kept.finish(), requests,
		k.vz("events", "--type", "floating"))
}

// requestOnce increments a counter over a new connection.
func (k *kit) requestOnce(address string) error {
	conn, err := k.lab.Dial(k.t.Context(), address)
	if err != nil {
		return err
	}
	defer conn.Close()
	if err = conn.SetDeadline(time.Now().Add(timeout)); err == nil {
		_, err = io.WriteString(conn, "INCR counter\r\n")
	}
	if err == nil {
		_, err = bufio.NewReader(conn).ReadString('\n')
	}
	return err
}
