// Package config defines agent.yaml: its keys, defaults and validation, and the values detected from the machine.
//
// The one rule for callers: call Resolve before you start an agent with a Config.
package config

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/goccy/go-yaml"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/disk/anondev"
)

// Config is the content of agent.yaml. `vzcluster agent --print-config` prints the doc tags, and leaves
// out a key whose tag is "-".
type Config struct {
	Name         string            `yaml:"name" doc:"name of this host in the cluster; empty: the machine's hostname"`
	Listen       string            `yaml:"listen" doc:"TCP address for the API, raft and migrations"`
	Advertise    string            `yaml:"advertise" doc:"host:port at which other hosts reach this one; empty: the first address of the bridge or uplink"`
	DashboardURL string            `yaml:"dashboard_url" doc:"https://HOST:PORT at which browsers reach this host, for login links; empty: advertise"`
	Gossip       Gossip            `yaml:"gossip" doc:"failure detection between hosts, on one UDP and TCP port"`
	DataDir      string            `yaml:"data_dir" doc:"directory for the replicated state, templates and private layers"`
	RunDir       string            `yaml:"run_dir" doc:"directory for agent.sock and files that need not survive a reboot"`
	Group        string            `yaml:"socket_group" doc:"group that may use agent.sock, in addition to root"`
	Labels       map[string]string `yaml:"labels" doc:"labels of this host; voters are spread over the values of the zone label"`
	Capacity     Capacity          `yaml:"capacity" doc:"resources that this host offers to containers"`
	CPUTag       string            `yaml:"cpu_tag" doc:"any text; hosts with different tags are in different CPU classes, even if their CPUs are equal"`
	TrackWrites  bool              `yaml:"track_writes" doc:"track the pages that a container writes during a migration, so that only those are read while it is frozen"`
	Keep         Keep              `yaml:"keep" doc:"cached copies of containers that migrated away, to speed up their return"`
	HooksDir     string            `yaml:"hooks_dir" doc:"directory for power and maintenance hooks and their password files"`
	Trash        Trash             `yaml:"trash" doc:"retention of destroyed containers, so that they can be restored"`
	Storage      Storage           `yaml:"storage" doc:"disk images of private layers and volumes"`
	Shutdown     string            `yaml:"shutdown" doc:"what vzcluster shutdown does with running containers: suspend (stops those that cannot be suspended) or stop"`
	Network      Network           `yaml:"network" doc:"bridge and addresses of containers"`
	Runtime      Runtime           `yaml:"runtime" doc:"programs and cgroup used to run containers"`
	Log          Log               `yaml:"log" doc:"the agent's log, written to stderr"`

	TransferAddress string `yaml:"transfer_address" doc:"second IP:port of this host for migrations, syncs and templates, as on a storage network; empty: advertise"`
}

// Gossip holds the addresses of the gossip protocol.
type Gossip struct {
	Bind      string `yaml:"bind" doc:"address to listen on"`
	Advertise string `yaml:"advertise" doc:"host:port at which other hosts reach gossip; empty: the host of advertise and the port of bind"`
}

// Capacity holds the resources that the host offers. Zero fields are detected from the machine, minus a reserve.
type Capacity struct {
	CPUs        float64 `yaml:"cpus" doc:"cores; 0: all cores of the machine"`
	RAM         Size    `yaml:"ram" doc:"memory, such as 16G; 0: the machine's memory minus a reserve of 1/16, at least 256M"`
	Disk        Size    `yaml:"disk" doc:"disk space for private layers, such as 200G; 0: 90% of the space that data_dir would have free without containers"`
	NetworkMbit int64   `yaml:"network_mbit" doc:"bandwidth that containers can reserve with --net-reserved, in Mbit/s; 0: unlimited"`
}

// Keep limits the cached copies of containers that migrated away.
type Keep struct {
	Minutes int  `yaml:"minutes" doc:"how long a copy stays cached; 0: disable the cache"`
	Disk    Size `yaml:"disk" doc:"maximum total size; the oldest copies are evicted first; 0: as much as is free"`

	// IgnoredMemory has no effect. It lets a file load that still has the key.
	IgnoredMemory bool `yaml:"memory,omitempty" doc:"-"`
}

// Trash sets how long destroyed containers can be restored. The leader's value of Hours applies.
type Trash struct {
	Hours         int `yaml:"hours" doc:"how long a destroyed container is kept, with its disk space reserved; 0: delete it immediately"`
	FailoverHours int `yaml:"failover_hours" doc:"how long this host keeps its old copy of a container that failed over, as an orphan; 0: delete it within a minute"`
}

// Storage configures the disk images of layers and volumes.
type Storage struct {
	Thin          bool `yaml:"thin" doc:"do not reserve each container's --disk in advance; if the host's disk then fills up, writes fail and a container's disk may become read-only until it is restarted"`
	DeviceNumbers int  `yaml:"device_numbers" doc:"reserve the anonymous device numbers below this one for containers (5 KiB each), and more when the cluster needs them; use the same value on all hosts; 0: none, for agents that share a kernel"`
	IdmapLayers   bool `yaml:"idmap_layers" doc:"apply each container's user IDs to the layers of its root instead of the whole root, as on kernels without idmapped overlayfs mounts; opening files is then slower"`
	CompareCopies bool `yaml:"compare_copies" doc:"read and compare all of a cached copy or a standby copy before it is used again, which finds damage that the hardware has done to it; migrations and syncs then take time in proportion to the data"`
	ScrubMinutes  int  `yaml:"scrub_minutes" doc:"time in which all data of each running container of this host is compared with its standby copy, in small steps; the copy is repaired where it differs; 0: never"`
}

// maxScrubMinutes is ten years.
const maxScrubMinutes = 10 * 365 * 24 * 60

// Network configures the container network on this host. Only init uses the pool.
type Network struct {
	Bridge    string   `yaml:"bridge" doc:"bridge that containers attach to; created if missing"`
	Uplink    string   `yaml:"uplink" doc:"network interface to add to the bridge; empty: chosen by init or join"`
	Address   string   `yaml:"address" doc:"CIDR address of this host on the bridge; empty: leave unchanged"`
	Pool      string   `yaml:"pool" doc:"init only: subnet of the LAN, from which containers get their addresses; empty: a private subnet with NAT"`
	PoolFirst string   `yaml:"pool_first" doc:"init only: first address for containers; empty: the middle of the pool"`
	PoolLast  string   `yaml:"pool_last" doc:"init only: last address for containers; empty: the end of the pool"`
	Gateway   string   `yaml:"gateway" doc:"init only: default gateway of containers; empty: that of this host, if it is in the pool"`
	NAT       bool     `yaml:"nat" doc:"masquerade container traffic that leaves the pool"`
	Near      []string `yaml:"near" doc:"networks whose traffic counts as local, in addition to the pool; empty: the private ranges"`
	DNS       []string `yaml:"dns" doc:"upstream name servers of the cluster's DNS server; empty: those in /etc/resolv.conf"`

	DrainSeconds int `yaml:"drain_seconds" doc:"how long a drain or shutdown waits for the connections through this host's NAT before it resets them"`
}

// Attached reports whether the configuration decides how the bridge reaches the LAN. Otherwise init or join does.
func (n Network) Attached() bool {
	return n.Uplink != "" || n.Address != "" || n.Bridge != Default().Network.Bridge
}

// Runtime configures the programs and the cgroup that run containers.
type Runtime struct {
	Runc         string `yaml:"runc" doc:"path of runc; empty: the one of the package, or else the one in PATH"`
	CRIU         string `yaml:"criu" doc:"path of CRIU; empty: the one of the package, or else the one in PATH"`
	Restic       string `yaml:"restic" doc:"path of restic; empty: the one of the package, or else the one in PATH"`
	CgroupParent string `yaml:"cgroup_parent" doc:"containers run in the cgroup /<cgroup_parent>/<CTID>; must be the same on all hosts"`
}

// Log configures the agent's log.
type Log struct {
	Level  string `yaml:"level" doc:"debug, info, warn or error"`
	Format string `yaml:"format" doc:"text or json"`
}

// Values of Config.Shutdown.
const (
	ShutdownSuspend = "suspend"
	ShutdownStop    = "stop"
)

// maxDrainSeconds leaves a shutdown half of the time that its unit allows.
const maxDrainSeconds = 300

const defaultHooksDir = "/etc/vzcluster/hooks"

// Default returns the default configuration. Resolve fills in the fields that depend on the machine.
func Default() Config {
	return Config{
		Listen:  ":7443",
		Gossip:  Gossip{Bind: ":7946"},
		DataDir: "/var/lib/vzcluster",
		RunDir:  "/run/vzcluster",
		Group:   "vzcluster",
		Labels:  map[string]string{}, TrackWrites: true,
		Keep:  Keep{Minutes: 7 * 24 * 60},
		Trash: Trash{Hours: 24, FailoverHours: 24}, Shutdown: ShutdownSuspend,
		Storage:  Storage{DeviceNumbers: 4096, ScrubMinutes: 30 * 24 * 60},
		Network:  Network{Bridge: "vzbr0", Near: []string{}, DNS: []string{}, DrainSeconds: 30},
		Runtime:  Runtime{CgroupParent: "vz"},
		Log:      Log{Level: "info", Format: "text"},
		HooksDir: defaultHooksDir,
	}
}

// Load reads and parses a configuration file, which must exist.
func Load(path string) (Config, error) {
	raw, err := os.ReadFile(path)
	if err != nil {
		return Config{}, fmt.Errorf("failed to read the configuration: %w", err)
	}
	c, err := Parse(raw)
	if err != nil {
		return Config{}, fmt.Errorf("%s: %w", path, err)
	}
	return c, nil
}

// Parse applies YAML to the defaults and validates the result. It rejects unknown keys.
func Parse(raw []byte) (Config, error) {
	c := Default()
	if len(strings.TrimSpace(string(raw))) > 0 {
		if err := yaml.UnmarshalWithOptions(raw, &c, yaml.DisallowUnknownField()); err != nil {
			return Config{}, configError(err)
		}
	}
	return c, c.Validate()
}

// configError reduces a YAML error to one line that includes the line number.
func configError(err error) error {
	var unknown *yaml.UnknownFieldError
	if errors.As(err, &unknown) && unknown.Token != nil {
		return fmt.Errorf("unknown key %q in line %d; `vzcluster agent --print-config` lists every key",
			unknown.Token.Value, unknown.Token.Position.Line)
	}
	var y yaml.Error
	if errors.As(err, &y) {
		line := 0
		if t := y.GetToken(); t != nil {
			line = t.Position.Line
		}
		return fmt.Errorf("line %d: %s", line, y.GetMessage())
	}
	return err
}

// CheckAddress validates the host:port value of a configuration key. Only listen and gossip.bind must not be empty.
func CheckAddress(key, addr string) error {
	if addr == "" {
		if key == "listen" || key == "gossip.bind" {
			return fmt.Errorf("%s must not be empty", key)
		}
		return nil
	}
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return fmt.Errorf("%s: %q is not host:port", key, addr)
	}
	if n, err := strconv.Atoi(port); err != nil || n < 1 || n > 65535 {
		return fmt.Errorf("%s: %q has no port between 1 and 65535", key, addr)
	}
	if strings.HasSuffix(key, "advertise") && host == "" {
		return fmt.Errorf("%s: %q has no host; use an address that other hosts can reach", key, addr)
	}
	return nil
}

func (c Config) checkTransferAddress() error {
	if c.TransferAddress == "" {
		return nil
	}
	parsed, err := netip.ParseAddrPort(c.TransferAddress)
	if err != nil || parsed.Port() == 0 {
		return fmt.Errorf("transfer_address: %q is not IP:port, such as 10.10.0.1:7443", c.TransferAddress)
	}
	if !parsed.Addr().IsGlobalUnicast() && !parsed.Addr().IsLoopback() {
		return fmt.Errorf("transfer_address: other hosts cannot reach %s; use an address of this host", parsed.Addr())
	}
	if c.TransferAddress == c.Advertise {
		return errors.New("transfer_address: it is the same as advertise; use a second address, or leave it empty")
	}
	if c.Gossip.Bind == c.TransferAddress || c.Gossip.Bind == fmt.Sprint(":", parsed.Port()) {
		return fmt.Errorf("transfer_address: gossip uses port %d; use that of listen", parsed.Port())
	}
	return nil
}

// CheckPool validates the pool, gateway, near networks and name servers of n.
func CheckPool(n Network) error {
	pool, err := netip.ParsePrefix(n.Pool)
	if err != nil && n.Pool != "" {
		return fmt.Errorf("network.pool: %q is not a CIDR such as 10.77.0.0/16", n.Pool)
	}
	for key, s := range map[string]string{"pool_first": n.PoolFirst, "pool_last": n.PoolLast, "gateway": n.Gateway} {
		if s == "" {
			continue
		}
		a, err := netip.ParseAddr(s)
		if err != nil {
			return fmt.Errorf("network.%s: %q is not an address", key, s)
		}
		if n.Pool != "" && !pool.Contains(a) {
			return fmt.Errorf("network.%s: %q is not in the address pool %s", key, s, n.Pool)
		}
	}
	for _, s := range n.Near {
		if _, err := netip.ParsePrefix(s); err != nil {
			return fmt.Errorf("network.near: %q is not a CIDR such as 10.0.0.0/8", s)
		}
	}
	for _, s := range n.DNS {
		if _, err := netip.ParseAddr(s); err != nil {
			return fmt.Errorf("network.dns: %q is not an address", s)
		}
	}
	return nil
}

// Example returns an agent.yaml that lists every key with its default and description.
func Example() string {
	var b strings.Builder
	b.WriteString("# /etc/vzcluster/agent.yaml: every key with its default. Unknown keys are rejected.\n")
	printConfig(&b, reflect.ValueOf(Default()), "")
	return b.String()
}

func printConfig(b *strings.Builder, v reflect.Value, indent string) {
	for i := range v.NumField() {
		f := v.Type().Field(i)
		if f.Tag.Get("doc") == "-" {
			continue
		}
		fmt.Fprintf(b, "%s# %s\n%s%s:", indent, f.Tag.Get("doc"), indent, f.Tag.Get("yaml"))
		switch fv := v.Field(i); fv.Kind() {
		case reflect.Struct:
			b.WriteString("\n")
			printConfig(b, fv, indent+"  ")
		case reflect.Map:
			b.WriteString(" {}\n")
		case reflect.Slice:
			b.WriteString(" []\n")
		case reflect.String:
			fmt.Fprintf(b, " %q\n", fv.String())
		default:
			fmt.Fprintf(b, " %v\n", fv.Interface())
		}
	}
}

// Size is a number of bytes, written in any form that cluster.ParseBytes accepts.
type Size int64

// Validate checks the fields and their consistency. It does no I/O.
func (c Config) Validate() error {
	if c.Name != "" {
		if err := cluster.CheckName("host", c.Name); err != nil {
			return fmt.Errorf("name: %w", err)
		}
	}
	for key, addr := range map[string]string{
		"listen": c.Listen, "advertise": c.Advertise, "gossip.bind": c.Gossip.Bind,
		"gossip.advertise": c.Gossip.Advertise,
	} {
		if err := CheckAddress(key, addr); err != nil {
			return err
		}
	}
	if err := c.checkTransferAddress(); err != nil {
		return err
	}
	if c.DashboardURL != "" && !isHTTPSOrigin(c.DashboardURL) {
		return fmt.Errorf("dashboard_url: %q is not https://HOST or https://HOST:PORT; leave out any path, even /",
			c.DashboardURL)
	}
	for key, dir := range map[string]string{"data_dir": c.DataDir, "run_dir": c.RunDir, "hooks_dir": c.HooksDir} {
		if !filepath.IsAbs(dir) {
			return fmt.Errorf("%s: %q is not an absolute path", key, dir)
		}
	}
	if c.Capacity.CPUs < 0 || min(c.Capacity.RAM, c.Capacity.Disk) < 0 || c.Capacity.NetworkMbit < 0 {
		return errors.New("capacity: values must not be negative")
	}
	if _, err := cluster.ParseMemory(fmt.Sprint(c.Capacity.RAM)); err != nil {
		return fmt.Errorf("capacity.ram: %w", err)
	}
	for key, size := range map[string]Size{"capacity.disk": c.Capacity.Disk, "keep.disk": c.Keep.Disk} {
		if _, err := cluster.ParseSize(fmt.Sprint(size)); err != nil {
			return fmt.Errorf("%s: %w", key, err)
		}
	}
	n := c.Storage.DeviceNumbers
	inRange := anondev.MinSize <= n && n <= anondev.MaxSize
	if n != 0 && !inRange {
		return fmt.Errorf("storage.device_numbers: %d is neither 0 nor between %d and %d", n, anondev.MinSize,
			anondev.MaxSize)
	}
	if s := c.Network.DrainSeconds; s < 0 || s > maxDrainSeconds {
		return fmt.Errorf("network.drain_seconds: %d is not between 0 and %d", s, maxDrainSeconds)
	}
	if m := c.Storage.ScrubMinutes; m < 0 || m > maxScrubMinutes {
		return fmt.Errorf("storage.scrub_minutes: %d is not between 0 and %d", m, maxScrubMinutes)
	}
	if c.Keep.Minutes < 0 || c.Keep.Disk < 0 {
		return errors.New("keep: values must not be negative")
	}
	if c.Trash.Hours < 0 || c.Trash.FailoverHours < 0 {
		return errors.New("trash.hours and trash.failover_hours must not be negative")
	}
	if c.Shutdown != ShutdownSuspend && c.Shutdown != ShutdownStop {
		return fmt.Errorf("shutdown: %q is neither suspend nor stop", c.Shutdown)
	}
	if c.Network.Bridge == "" {
		return errors.New("network.bridge must not be empty")
	}
	if c.Runtime.CgroupParent == "" || strings.ContainsAny(c.Runtime.CgroupParent, "/.") {
		return fmt.Errorf("runtime.cgroup_parent: %q must be one plain name without slashes and dots",
			c.Runtime.CgroupParent)
	}
	if !slices.Contains([]string{"debug", "info", "warn", "error"}, c.Log.Level) {
		return fmt.Errorf("log.level: %q is not one of debug, info, warn, error", c.Log.Level)
	}
	if c.Log.Format != "text" && c.Log.Format != "json" {
		return fmt.Errorf("log.format: %q is neither text nor json", c.Log.Format)
	}
	if c.Network.Address != "" {
		if _, err := netip.ParsePrefix(c.Network.Address); err != nil {
			return fmt.Errorf("network.address: %q is not an address with a prefix length, such as 10.77.0.1/16",
				c.Network.Address)
		}
	}
	return CheckPool(c.Network)
}

// NearNetworks returns the networks whose traffic counts as local: the pool, and Near or else the non-public ranges.
func (n Network) NearNetworks() []netip.Prefix {
	near := n.Near
	if len(near) == 0 {
		near = []string{
			"0.0.0.0/32", "::/128", "10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "169.254.0.0/16", "224.0.0.0/4",
			"255.255.255.255/32", "fc00::/7", "fe80::/10", "ff00::/8",
		}
	}
	var out []netip.Prefix
	for _, s := range append(slices.Clone(near), n.Pool) {
		if p, err := netip.ParsePrefix(s); err == nil { // checked by Validate
			out = append(out, p)
		}
	}
	return out
}

// Logger returns a logger that writes to stderr, and to each of copies.
func (l Log) Logger(copies ...io.Writer) *slog.Logger {
	var level slog.Level
	_ = level.UnmarshalText([]byte(l.Level)) // checked by Validate
	o := &slog.HandlerOptions{Level: level}
	w := io.MultiWriter(append(copies, os.Stderr)...)
	if l.Format == "json" {
		return slog.New(slog.NewJSONHandler(w, o))
	}
	return slog.New(slog.NewTextHandler(w, o))
}

// Resources returns the configured capacity.
func (c Capacity) Resources() cluster.Resources {
	return cluster.Resources{
		MilliCPU: int64(c.CPUs * 1000), RAM: int64(c.RAM), Disk: int64(c.Disk),
		Network: cluster.BitRate(c.NetworkMbit * 1e6),
	}
}

// UnmarshalYAML parses a size such as "512M" or 536870912.
func (s *Size) UnmarshalYAML(raw []byte) error {
	n, err := cluster.ParseBytes(strings.Trim(strings.TrimSpace(string(raw)), `"'`))
	*s = Size(n)
	return err
}

// ContainersDir returns the directory that holds the private layers and volumes.
func (c Config) ContainersDir() string { return filepath.Join(c.DataDir, "containers") }

// BackupsDir returns the directory of the cache and the temporary files of backups.
func (c Config) BackupsDir() string { return filepath.Join(c.DataDir, "backups") }

// isHTTPSOrigin reports whether s is https://HOST or https://HOST:PORT.
func isHTTPSOrigin(s string) bool {
	u, err := url.Parse(s)
	return err == nil && u.Hostname() != "" && s == "https://"+u.Host
}
