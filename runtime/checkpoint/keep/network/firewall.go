package network

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/vzcluster/vzcluster/runtime/sys/budget"
)

// Firewall is the firewall that a container has made itself. It is stored as JSON.
type Firewall struct {
	Rules  []statement
	IPSets []ipset
	Legacy []legacyTable
	// Tracked stands for the requests that create its conntrack entries. A server has too many to hold them in memory,
	// so they are streamed. It must be the last field.
	Tracked [][]byte
}

// read reads everything but the conntrack entries.
func (f *Firewall) read(bound *budget.Budget) (err error) {
	if f.Rules, err = readRuleset(bound); err != nil {
		return err
	}
	if f.IPSets, err = readIPSets(bound, true); err != nil {
		return err
	}
	f.Legacy, err = readLegacy(bound)
	return err
}

// SaveFirewall writes the Firewall of the current network namespace.
func SaveFirewall(to io.Writer) error {
	bound := newBudget()
	var f Firewall
	if err := f.read(bound); err != nil {
		return err
	}
	head, err := json.Marshal(f)
	if err != nil {
		return err
	}
	w := bufio.NewWriter(to) // Flush reports the errors of all writes
	_, _ = w.Write(bytes.TrimSuffix(head, []byte("null}")))
	_ = w.WriteByte('[')
	separator := ""
	elements := json.NewEncoder(w)
	err = eachTracked(bound, func(request []byte) error {
		_, _ = w.WriteString(separator)
		separator = ","
		return elements.Encode(request)
	})
	_, _ = w.WriteString("]}")
	return cmp.Or(err, w.Flush())
}

// RestoreFirewall recreates as much of a saved Firewall as it can, and returns the rest as lost. It must run in the
// network namespace of process pid.
func RestoreFirewall(from io.Reader, pid int) (lost, err error) {
	in := json.NewDecoder(from)
	var f Firewall
	fields := map[json.Token]any{"Rules": &f.Rules, "IPSets": &f.IPSets, "Legacy": &f.Legacy}
	_, err = in.Token() // the opening brace
	for err == nil {
		var key json.Token
		if key, err = in.Token(); err != nil || key == "Tracked" {
			break
		}
		if fields[key] == nil {
			return nil, fmt.Errorf("unexpected %v", key)
		}
		err = in.Decode(fields[key])
	}
	if err != nil {
		return nil, err
	}
	lost = f.write(pid)

	var table trackedWriter
	defer table.close()
	_, err = in.Token() // the opening bracket, or null
	for err == nil && in.More() {
		var request []byte
		if err = in.Decode(&request); err == nil {
			table.add(request)
		}
	}
	if err == nil {
		_, err = in.Token() // it is missing if the file is truncated
	}
	return errors.Join(lost, table.failed), err
}

// write recreates as many tables as it can. It must run in the network namespace of process pid.
func (f Firewall) write(pid int) error {
	failed := writeIPSets(f.IPSets)
	for _, t := range f.Legacy {
		if err := t.write(); err != nil {
			failed = errors.Join(failed,
				fmt.Errorf("failed to create iptables table %s: %w", text(t.Info.Name[:]), err))
		}
	}
	for _, table := range byTable(f.Rules) {
		if same := withHandles(table); same != nil && writeRuleset(same, pid) == nil {
			continue
		}
		if err := writeRuleset(table, pid); err != nil {
			failed = errors.Join(failed, fmt.Errorf("failed to create nftables table %s: %w", table[0].table(), err))
		}
	}
	return failed
}
