package agent

import (
	"os"
	"path/filepath"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/cluster"
)

// WireGuardKeyFile returns the file with the host's private key. It is in the identity directory, so that it is deleted
// when the host leaves its cluster.
func WireGuardKeyFile(cfg config.Config) string {
	return filepath.Join(cfg.DataDir, identityDir, "wireguard.key")
}

// wireGuard returns the public key of this host, or why it cannot carry encrypted networks.
func (a *Agent) wireGuard() cluster.WireGuard {
	tunnel := a.deps.WireGuard
	if tunnel == nil {
		return cluster.WireGuard{}
	}
	var key string
	err := tunnel.Check()
	if err == nil {
		key, err = tunnel.PublicKey()
	}
	if err != nil {
		return cluster.WireGuard{Fault: err.Error()}
	}
	return cluster.WireGuard{Key: key, MTU: tunnel.OverlayMTU()}
}

// dropUnusedKey deletes the WireGuard key unless this host has become a member. Copies of the machine would share it.
func (a *Agent) dropUnusedKey() {
	if !IsMember(a.cfg) && os.Remove(WireGuardKeyFile(a.cfg)) == nil {
		_ = os.Remove(a.identityDir()) // it may hold other files
	}
}
