package state

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

const someMAC = "bc:24:11:00:00:01"

func createWithMAC(id int, mac string) CreateContainer {
	c := create(id, "h2")
	c.Container.MAC = mac
	return c
}

func macsOf(c *cluster.Container) (all string) {
	for _, n := range c.AllNICs() {
		all += n.MAC + " "
	}
	return all
}

func TestMACsAreUnique(t *testing.T) {
	s := must(t, NewState(), append(threeHosts(), createWithMAC(101, strings.ToUpper(someMAC)), create(102, "h1"))...)
	s, err := ReadState(bytes.NewBufferString(dump(t, s)))
	if err != nil || s.Container(101).MAC != someMAC {
		t.Fatalf("it has %+v: %v", s.Container(101), err)
	}
	const ofHost = "52:54:00:00:00:02"
	s = must(t, s, UpdateHost{Name: "h2", Addresses: []string{"10.0.0.2"}, MACs: []string{ofHost}})
	second := func(id int, mac string) Command {
		return SetContainer{ID: id, NICAdd: []cluster.NIC{{Name: "eth1", MAC: mac}}}
	}
	for _, c := range []Command{
		createWithMAC(103, someMAC), createWithMAC(103, ofHost),
		SetContainer{ID: 102, MAC: new(someMAC)},
		second(101, someMAC), second(102, someMAC),
	} {
		refuses(t, s, c, cluster.ErrConflict)
	}
	for _, mac := range []string{"x", "01:00:5e:00:00:01", "00:00:00:00:00:00", "bc:24:11:00:00:01:02:03"} {
		refuses(t, s, createWithMAC(103, mac), cluster.ErrInvalid)
	}
	if c := must(t, s, createWithMAC(103, cluster.MACOf(200, 0))).Container(103); c.MAC != cluster.MACOf(103, 0) {
		t.Errorf("a request for an address of the cluster's range gives %s", c.MAC)
	}
	s = must(t, s, SetContainer{ID: 101, MAC: new("")}, second(102, someMAC))
	if got := macsOf(s.Container(101)) + macsOf(s.Container(102)); got !=
		"02:76:7a:00:00:65 02:76:7a:00:00:66 "+someMAC+" " {
		t.Errorf("they have %s", got)
	}
}

func TestRestoreInPlaceKeepsMACs(t *testing.T) {
	s, m := withWeb(t)
	s = must(t, s, SetContainer{ID: 101, MAC: new(someMAC)})
	want, restore := macsOf(s.Container(101)), beginRestore("r", m, cluster.RestoreOptions{Host: "h1", Replace: true})
	restore.Admin = false
	s = must(t, s, restore, EndTask{Operation: "r"}, FinishRestore{Operation: "r", At: at(12)})
	if got := macsOf(s.Container(102)); got != want || strings.Contains(want, s.Container(101).MAC) {
		t.Fatalf("the restored container has %s and the original %s, which had %s", got, macsOf(s.Container(101)), want)
	}
	refuses(t, s, createWithMAC(103, someMAC), cluster.ErrConflict)

	// A new container with the original's CTID must not get the address that eth1 has inherited.
	s.dropContainer(s.Container(101))
	s = must(t, s, create(101, "h2"), SetContainer{ID: 101, NICAdd: []cluster.NIC{{Name: "eth1"}}})
	if mac := s.Container(101).NICs[0].MAC; strings.Contains(want, mac) {
		t.Errorf("two containers have %s", mac)
	}
}

func TestRestoreOfALostContainerAndItsMAC(t *testing.T) {
	s, _ := withWeb(t)
	s = must(t, s, SetContainer{ID: 101, MAC: new(someMAC)})
	m := *s.Backups().Manifest(&cluster.Operation{Container: 101, Backup: &cluster.BackupJob{}}, at(9))
	s.dropContainer(s.Container(101))
	for name, c := range map[string]struct {
		before      []Command
		as          string
		admin, kept bool
	}{
		"an administrator": {admin: true, kept: true},
		"a customer":       {},
		"a copy":           {admin: true, as: "copy"},
		"a duplicate":      {admin: true, before: []Command{createWithMAC(200, someMAC)}},
	} {
		restore := beginRestore("r", m, cluster.RestoreOptions{Host: "h1", Name: c.as})
		restore.Admin = c.admin
		s := must(t, s, append(c.before, restore)...)
		op := s.Operation("r")
		if mac := s.Container(op.Container).MAC; (mac == someMAC) != c.kept ||
			strings.Contains(fmt.Sprint(op.Backup.Notes), someMAC) != (!c.kept && c.as == "") {
			t.Errorf("%s: it has %s, with the notes %q", name, mac, op.Backup.Notes)
		}
	}
}
