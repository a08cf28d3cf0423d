package vm

import (
	"context"
	_ "embed"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/goccy/go-yaml"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/runtime/host/units"
)

// start is the script that a machine runs at boot.
//
//go:embed start.sh
var start string

// agentFiles returns what the payload of a lab with agents holds: copies of this machine's files, and generated files.
// The keys are the names on the disk.
func agentFiles(binary string, hosts int) (copies, texts map[string]string, err error) {
	copies = map[string]string{"vzcluster": binary}
	for _, name := range []string{"criu", "runc"} {
		if copies["libexec/"+name], err = exec.LookPath(config.FindProgram(name)); err != nil {
			return nil, nil, fmt.Errorf("%w: there is no %s to copy into the machines; "+
				"install the vzcluster package, or run `make setup`", ErrUnsupported, name)
		}
	}
	texts = map[string]string{
		"vzcluster.service": units.Agent, "vzcluster-shutdown.service": units.Shutdown,
		"sysctl.conf": units.Sysctls,
	}
	for n := 1; n <= hosts; n++ {
		m := Machine{Name: hostName(n), Address: hostAddress(n)}
		if texts["hosts/"+m.Name+".yaml"], err = m.Config(); err != nil {
			return nil, nil, err
		}
	}
	return copies, texts, nil
}

// Config returns the agent.yaml that Up gives a machine. Its containers are then on the LAN.
func (m *Machine) Config() (string, error) {
	text, err := yaml.Marshal(agentConfig(m.Name, m.Address))
	if err != nil {
		return "", fmt.Errorf("failed to encode the configuration of %s: %w", m.Name, err)
	}
	return string(text), nil
}

// buildPayload creates the second disk, which all machines share read-only at /opt/lab. It holds the start script, the
// SSH keys, and the given files; see agentFiles.
func (l *Lab) buildPayload(ctx context.Context, copies, texts map[string]string) error {
	dir := filepath.Join(l.dir, "payload")
	if err := os.MkdirAll(filepath.Join(dir, "hosts"), 0o755); err != nil {
		return err
	}
	for to, from := range copies {
		if out, err := exec.CommandContext(ctx, "install", "-D", from,
			filepath.Join(dir, to)).CombinedOutput(); err != nil {
			return fmt.Errorf("failed to copy %s for the machines: %w: %s", from, err, out)
		}
	}
	for _, key := range []string{filepath.Join(dir, "host_key"), l.key()} {
		if out, err := exec.CommandContext(ctx, "ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f",
			key).CombinedOutput(); err != nil {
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
	for name, text := range texts {
		files["payload/"+name] = []byte(text)
	}
	for name, content := range files {
		if err := os.WriteFile(filepath.Join(l.dir, name), content, 0o644); err != nil {
			return err
		}
	}
	out, err := exec.CommandContext(ctx, "mke2fs", "-q", "-t", "ext4", "-O", "^has_journal", "-d", dir, l.payload(),
		"512M").CombinedOutput()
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
func agentConfig(name, address string) config.Config {
	c := config.Default()
	c.Name = name
	c.Listen = address + ":7443"
	c.Advertise = address + ":7443"
	c.Gossip = config.Gossip{Bind: address + ":7946", Advertise: address + ":7946"}
	c.Capacity.Disk = config.Size(declaredDisk)
	c.Storage.Thin = true // the declared disk is larger than the real one
	c.Network.Uplink = "eth0"
	c.Network.Pool = pool
	c.Network.Gateway = Gateway
	c.Network.PoolFirst = poolFirst
	c.Network.PoolLast = poolLast
	return c
}
