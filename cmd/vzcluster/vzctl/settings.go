package vzctl

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// passwordOption returns --userpasswd USER:PASSWORD. Its error repeats neither value.
func (p *params) passwordOption() option {
	return option{name: "userpasswd", value: true, set: func(v string) error {
		user, password, ok := strings.Cut(v, ":")
		if !ok || user == "" || password == "" {
			return errors.New("expected USER:PASSWORD")
		}
		if p.passwords == nil {
			p.passwords = map[string]string{}
		}
		p.passwords[user] = password
		return nil
	}}
}

// hashPasswords builds the request that sets the passwords. Only hashes leave this machine.
func (t *tool) hashPasswords(p params) (r api.CustomizeRequest, err error) {
	r.Passwords = map[string]string{}
	for _, user := range slices.Sorted(maps.Keys(p.passwords)) {
		if r.Passwords[user], err = t.Hash(p.passwords[user]); err != nil {
			return r, fail(codePassword, "Unable to hash the password of %s: %v", user, err)
		}
	}
	return r, nil
}

// setPasswords changes passwords in a running or stopped container. With r.Check it changes nothing.
func (t *tool) setPasswords(ctx context.Context, c api.Container, r api.CustomizeRequest) error {
	if len(r.Passwords) == 0 {
		return nil
	}
	if err := t.cl.Customize(ctx, id(c), r); err != nil {
		if api.CodeOf(err) == api.CodeLocked || api.CodeOf(err) == api.CodeDenied {
			return classify(err, codePassword)
		}
		return fail(codePassword, "Unable to change the password: %v", err)
	}
	for _, user := range slices.Sorted(maps.Keys(r.Passwords)) {
		if !r.Check {
			t.printf("Changing password for user %s", user)
		}
	}
	return nil
}

// numproc parses the process limit.
func numproc(p *params, v string) error {
	if v = hardLimit(v); unlimited(v) {
		v = "0"
	}
	return p.putNumber("pids", v, 0, maxNumber)
}

// addNIC parses ifname[,mac[,host_ifname[,host_mac[,bridge]]]]. The bridge is taken as the name of a cluster network.
func addNIC(p *params, v string) error {
	const parts = 5
	f := strings.Split(v, ",")
	if f[0] == "" || len(f) > parts {
		return fmt.Errorf("%s is not ifname[,mac,host_ifname,host_mac,bridge]", v)
	}
	f = append(f, make([]string, parts-len(f))...)
	if f[2]+f[3] != "" {
		p.warnings = append(p.warnings,
			"Warning: --netif_add ignores the host interface's name and MAC address: the cluster chooses them")
	}
	mac, err := cluster.ParseMAC(f[1])
	if err != nil {
		return err
	}
	return extend(p, "nic", cluster.NIC{Name: f[0], MAC: mac, Network: f[parts-1]})
}

func removeNIC(p *params, v string) error {
	if v == "" {
		return errors.New("expected the name of a network interface, such as eth1")
	}
	return extend(p, "nic_del", v)
}

func disabled(p *params, v string) error {
	if v != "yes" && v != "no" {
		return fmt.Errorf("expected yes or no, not %s", v)
	}
	return p.put("disabled", v == "yes")
}

// postCreateRequest returns the settings that `create` must apply after the creation.
func (p *params) postCreateRequest() api.SetRequest {
	r := api.SetRequest{}
	for _, key := range []string{"onboot", "bootorder", "disabled", "description", "nic"} {
		if value, ok := p.set[key]; ok {
			r[key] = value
		}
	}
	return r
}

// addResolver appends name servers or search domains. The value inherit selects the cluster's.
func (p *params) addResolver(key, v string) error {
	words := strings.Fields(v)
	if len(words) == 0 {
		return errors.New("expected an address, a domain or inherit")
	}
	if words[0] == "inherit" {
		words[0] = cluster.DefaultDNS
	}
	return extend(p, key, words...)
}
