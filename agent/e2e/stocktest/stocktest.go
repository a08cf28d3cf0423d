// Package stocktest compares a container with the stock system: the same archive, booted unchanged under
// systemd-nspawn. A script surveys what an administrator sees in each. Every difference must have a row in the table
// of docs/guest-os.md.
//
// The one rule for callers: the container has a Debian template and the hostname [Hostname].
package stocktest

import (
	_ "embed"
	"os"
	"slices"
	"testing"
)

// Hostname is the hostname of both systems.
const Hostname = "stock"

var (
	//go:embed administer.sh
	administer string
	//go:embed survey.sh
	survey string
)

// awaitBoot waits until systemd has started all units. A failed unit appears in the survey.
const awaitBoot = `timeout 500 sh -c '
	until systemctl is-system-running --wait | grep -qx "running\|degraded"; do sleep 0.2; done'`

// Exec runs a shell script in a system and returns its output. It ends the test if the script fails.
type Exec func(script string) string

// Comparison compares one container with the stock system.
type Comparison struct {
	t        *testing.T
	exec     Exec
	table    table // differences from the stock system
	restored table // changes by a restore
	stock    facts
	last     facts // of the container, at its last boot
}

// Start surveys the stock system of a template's archive, and compares the running container with it. guide is the
// path of docs/guest-os.md. A row of its table that explains no difference is an error too.
func Start(t *testing.T, guide, archive string, container Exec) *Comparison {
	t.Helper()
	text, err := os.ReadFile(guide)
	if err != nil {
		t.Fatal(err)
	}
	c := &Comparison{
		t: t, exec: container, stock: surveyStock(t, archive),
		table: parseTable(string(text), "facts"), restored: parseTable(string(text), "restored"),
	}

	container(awaitBoot)
	container(administer)
	c.CheckBoot("the first boot")
	for _, row := range c.table.unused(differences(c.stock, c.last)) {
		t.Errorf("%s lists a difference that does not exist: %s", guide, row)
	}
	return c
}

// CheckBoot compares the container with the stock system after it has booted.
func (c *Comparison) CheckBoot(after string) {
	c.t.Helper()
	c.exec(awaitBoot)
	now := parseFacts(c.exec(survey))
	if now[bootID] == c.last[bootID] {
		c.t.Errorf("after %s, the boot ID is still %q", after, now[bootID])
	}
	c.last = now

	for _, key := range c.table.unexplained(differences(c.stock, now)) {
		c.t.Errorf("after %s, %s is %q, but %q on the stock system", after, key, now[key], c.stock[key])
	}
}

// CheckUnchanged checks that no fact has changed since the last boot, except as the table says.
func (c *Comparison) CheckUnchanged(after string) {
	c.t.Helper()
	now := parseFacts(c.exec(survey))
	for _, key := range slices.DeleteFunc(differences(c.last, now), c.restored.lists) {
		c.t.Errorf("after %s, %s is %q, but it was %q", after, key, now[key], c.last[key])
	}
}
