package config

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// Resolve returns c with its empty fields detected from the machine: hostname, addresses, capacity and programs.
func (c Config) Resolve() (Config, error) {
	// Find the programs first: doctor checks them even if a later step fails.
	c.Runtime.Runc = cmp.Or(c.Runtime.Runc, FindProgram("runc"))
	c.Runtime.CRIU = cmp.Or(c.Runtime.CRIU, FindProgram("criu"))
	c.Runtime.Restic = cmp.Or(c.Runtime.Restic, FindProgram("restic"))
	if c.Name == "" {
		name, err := os.Hostname()
		if err != nil {
			return c, fmt.Errorf("failed to get the hostname; set name in the configuration: %w", err)
		}
		name, _, _ = strings.Cut(name, ".")
		c.Name = strings.ToLower(name)
	}
	if c.Advertise == "" {
		host, err := c.detectAddress()
		if err != nil {
			return c, err
		}
		_, port, _ := net.SplitHostPort(c.Listen)
		c.Advertise = net.JoinHostPort(host, port)
	}
	if c.Gossip.Advertise == "" {
		host, _, _ := net.SplitHostPort(c.Advertise)
		_, port, _ := net.SplitHostPort(c.Gossip.Bind)
		c.Gossip.Advertise = net.JoinHostPort(host, port)
	}
	if err := c.resolveCapacity(); err != nil {
		return c, err
	}
	return c, c.Validate()
}

// DetectAdvertise returns the Advertise that Resolve would detect now, or "" if it would find none.
func (c Config) DetectAdvertise() string {
	host, err := c.detectAddress()
	if err != nil {
		return ""
	}
	_, port, _ := net.SplitHostPort(c.Listen)
	return net.JoinHostPort(host, port)
}

// detectAddress returns the address that other hosts are most likely to reach.
func (c Config) detectAddress() (string, error) {
	if host, _, _ := net.SplitHostPort(c.Listen); host != "" {
		if a, err := netip.ParseAddr(host); err == nil && !a.IsUnspecified() {
			return host, nil
		}
	}
	if p, err := netip.ParsePrefix(c.Network.Address); err == nil {
		return p.Addr().String(), nil
	}
	names := []string{c.Network.Bridge, c.Network.Uplink}
	if all, err := net.Interfaces(); err == nil {
		for _, i := range all {
			if !strings.HasPrefix(i.Name, "vzo") { // all hosts have the same gateway address in an overlay
				names = append(names, i.Name)
			}
		}
	}
	for _, name := range names {
		if host := interfaceAddress(name); host != "" {
			return host, nil
		}
	}
	return "", fmt.Errorf("found no address that other hosts can reach; set advertise in the configuration")
}

func interfaceAddress(name string) string {
	i, err := net.InterfaceByName(name)
	if err != nil || i.Flags&net.FlagLoopback != 0 || i.Flags&net.FlagUp == 0 {
		return ""
	}
	addrs, err := i.Addrs()
	if err != nil {
		return ""
	}
	single := "" // a floating address has no subnet, and the kernel lists the newest IPv6 address first
	for _, a := range addrs {
		n, ok := a.(*net.IPNet)
		if !ok || !n.IP.IsGlobalUnicast() {
			continue
		}
		if ones, bits := n.Mask.Size(); ones < bits || n.IP.To4() != nil {
			return n.IP.String()
		}
		single = n.IP.String()
	}
	return single
}

// ProgramPath lists the directories that can hold vzcluster's own runc, CRIU and restic, in the format of PATH: that of
// the .deb package, of the tar archive, and of `make setup`. A build left in the cache never hides a package's updates.
const ProgramPath = "/usr/libexec/vzcluster:/usr/local/libexec/vzcluster:/var/cache/vzcluster/bin"

// FindProgram returns the path of a program in ProgramPath, or else in PATH. It returns name if there is none.
func FindProgram(name string) string {
	for _, dir := range filepath.SplitList(ProgramPath) {
		if p := filepath.Join(dir, name); isExecutable(p) {
			return p
		}
	}
	if p, err := exec.LookPath(name); err == nil {
		return p
	}
	return name
}

func isExecutable(path string) bool {
	st, err := os.Stat(path)
	return err == nil && st.Mode().IsRegular() && st.Mode()&0o111 != 0
}

// resolveCapacity detects the CPU and RAM capacity if unset. storage.Capacity detects the disk capacity.
func (c *Config) resolveCapacity() error {
	if c.Capacity.CPUs == 0 {
		c.Capacity.CPUs = float64(runtime.NumCPU())
	}
	if c.Capacity.RAM == 0 {
		total, err := proc.Meminfo("MemTotal")
		if err != nil {
			return fmt.Errorf("failed to read the memory size; set capacity.ram: %w", err)
		}
		c.Capacity.RAM = Size(total - max(total/16, 256<<20))
	}
	return nil
}
