package vm

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/goccy/go-yaml"

	"github.com/vzcluster/vzcluster/agent/config"
)

// start is the script that a machine runs at boot.
//
//go:embed start.sh
var start string

// setupCache is where `vzcluster setup` installs CRIU and runc. The machines use the same path, because the CRIU binary
// has the path of its dynamic loader built in.
const setupCache = "/var/cache/vzcluster"

// buildPayload creates the second disk, which all machines share read-only. It holds vzcluster, CRIU, runc, the SSH
// keys and every host's configuration.
func (l *Lab) buildPayload(ctx context.Context, o Options) error {
	dir := filepath.Join(l.dir, "payload")
	if err := errors.Join(os.MkdirAll(filepath.Join(dir, "hosts"), 0o755), os.MkdirAll(filepath.Join(dir, "cache"), 0o755)); err != nil {
		return err
	}
	if _, err := os.Stat(filepath.Join(setupCache, "criu")); err != nil {
		return fmt.Errorf("%w: there is no CRIU to copy into the machines; run `vzcluster setup`: %w", ErrUnsupported, err)
	}
	for from, to := range map[string]string{o.Binary: "vzcluster", setupCache + "/bin": "cache/bin", setupCache + "/criu": "cache/criu"} {
		if out, err := exec.CommandContext(ctx, "cp", "-a", from, filepath.Join(dir, to)).CombinedOutput(); err != nil {
			return fmt.Errorf("failed to copy %s for the machines: %w: %s", from, err, out)
		}
	}
	for _, key := range []string{filepath.Join(dir, "host_key"), l.key()} {
		if out, err := exec.CommandContext(ctx, "ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key).CombinedOutput(); err != nil {
			return fmt.Errorf("failed to generate an SSH key: %w: %s", err, out)
		}
	}
	public, err := os.ReadFile(l.key() + ".pub")
	if err != nil {
		return err
	}
	host, err := os.ReadFile(filepath.Join(dir, "host_key.pub"))
	if err != nil {
		return err
	}
	files := map[string][]byte{
		"payload/start": []byte(start), "payload/authorized_keys": public,
		"known_hosts": append([]byte("* "), host...), // one key for all machines of this lab
	}
	for _, m := range l.machines {
		if files["payload/hosts/"+m.Name+".yaml"], err = yaml.Marshal(agentConfig(m)); err != nil {
			return fmt.Errorf("failed to encode the configuration of %s: %w", m.Name, err)
		}
	}
	for name, content := range files {
		if err := os.WriteFile(filepath.Join(l.dir, name), content, 0o600); err != nil {
			return err
		}
	}
	out, err := exec.CommandContext(ctx, "mke2fs", "-q", "-t", "ext4", "-O", "^has_journal", "-d", dir, l.payload(), "512M").CombinedOutput()
	if err != nil {
		return fmt.Errorf("failed to create the payload disk: %w: %s", err, out)
	}
	return os.RemoveAll(dir)
}

func (l *Lab) payload() string { return filepath.Join(l.dir, "payload.img") }
func (l *Lab) key() string     { return filepath.Join(l.dir, "key") }

// declaredDisk is the disk capacity of each host. It is large because containers reserve gigabytes that they do not
// use.
const declaredDisk = 100 << 30

// agentConfig returns a host's agent.yaml.
func agentConfig(m *Machine) config.Config {
	c := config.Default()
	c.Name, c.Listen, c.Advertise = m.Name, m.Address+":7443", m.Address+":7443"
	c.Gossip = config.Gossip{Bind: m.Address + ":7946", Advertise: m.Address + ":7946"}
	c.Capacity.Disk = config.Size(declaredDisk)
	c.Storage.Thin = true // the declared disk is larger than the real one
	c.Network.Uplink, c.Network.Pool, c.Network.Gateway = "eth0", pool, Gateway
	c.Network.PoolFirst, c.Network.PoolLast = poolFirst, poolLast
	return c
}
