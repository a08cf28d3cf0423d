package network

import (
	"fmt"
	"slices"
	"time"

	"golang.zx2c4.com/wireguard/wgctrl"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"
)

// The kernel does not reveal the keys of WireGuard's sessions, so a restored interface needs a new handshake with each
// peer. A peer starts one only after 15 seconds without an answer. The restored side must therefore start it, but not
// while its ports are closed, because WireGuard repeats a lost handshake only after 5 seconds. Restored sockets send
// early, so Layout.Write leaves the interface without its private key. It then queues their packets.

// Tunnels holds what the restored WireGuard interfaces lack until their ports are open, by name. It has private keys.
type Tunnels map[string]wireGuard

// Tunnels returns what Write leaves out. It omits the sessions that have expired at a time, which may be zero.
func (l Layout) Tunnels(now time.Time) Tunnels {
	all := Tunnels{}
	for _, i := range l.Interfaces {
		if i.Kind != wireGuardKind || i.WireGuard == nil {
			continue
		}
		rest := wireGuard{PrivateKey: i.WireGuard.PrivateKey}
		for _, p := range i.WireGuard.Peers {
			inSession := !p.Session.IsZero() && now.Sub(p.Session) < sessionLifetime
			if inSession || p.Keepalive > 0 {
				kept := peer{PublicKey: p.PublicKey, Keepalive: p.Keepalive, Session: p.Session}
				rest.Peers = append(rest.Peers, kept)
			}
		}
		all[i.Name] = rest
	}
	return all
}

// AheadOf reports whether a session began after a time. Its peer may take a handshake with that time for a replay.
func (t Tunnels) AheadOf(now time.Time) bool {
	for _, w := range t {
		if slices.ContainsFunc(w.Peers, func(p peer) bool { return p.Session.After(now) }) {
			return true
		}
	}
	return false
}

// SetKeys gives the interfaces their private keys (idempotent). They then answer handshakes.
func (t Tunnels) SetKeys() error {
	return t.each(func(client *wgctrl.Client, name string, w wireGuard) error {
		return client.ConfigureDevice(name, wgtypes.Config{PrivateKey: &w.PrivateKey})
	})
}

// StartHandshakes sets the persistent keepalives, and starts a handshake with each peer that had a session
// (idempotent). It skips a peer whose own handshake has just been answered.
func (t Tunnels) StartHandshakes() error {
	return t.each(func(client *wgctrl.Client, name string, w wireGuard) error {
		// Turning the keepalive on sends one, which needs a session. The final value follows in the same message.
		var changes []wgtypes.PeerConfig
		for _, p := range w.Peers {
			for _, interval := range []time.Duration{max(p.Keepalive, time.Second), p.Keepalive} {
				change := wgtypes.PeerConfig{PublicKey: p.PublicKey, UpdateOnly: true}
				change.PersistentKeepaliveInterval = &interval
				changes = append(changes, change)
			}
		}
		return configurePeers(client, name, changes)
	})
}

func (t Tunnels) each(f func(client *wgctrl.Client, name string, w wireGuard) error) error {
	return withWireGuard(func(client *wgctrl.Client) error {
		for name, w := range t {
			if err := f(client, name, w); err != nil {
				return fmt.Errorf("%w %s: %w", ErrWireGuard, name, err)
			}
		}
		return nil
	})
}
