// Package power switches hosts off and on, and records the states that hosts go through on the leader. It does not
// decide when a host is parked; users and package plans do.
//
// The one rule for callers: Park only records the request, and Tick switches the host off.
package power

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/hooks"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// Controller is the duty that parks and wakes hosts.
type Controller struct {
	Host  string
	Store *store.Store
	Peers *peer.Client
	Hooks hooks.Dir
	Log   *slog.Logger
	// Record adds an event to the timeline.
	Record func(cluster.TimelineEvent)

	woken     sync.Map // host -> time.Time of the last attempt to wake it
	handing   sync.Map // host -> time.Time since when its parking waits for a floating address
	switching sync.Map // set of the hosts whose power is being switched
	running   sync.WaitGroup

	cordons sync.Mutex // keeps a user's cordon from falling between the check and the commit of UndoCordon
}

// Wait blocks until the switches that Tick started have returned.
func (pc *Controller) Wait() { pc.running.Wait() }

// WakeInterval is the time between attempts to wake a host.
const WakeInterval = 2 * time.Minute

// startTimeout is how long a host may take to start before it is reported. The self-test of a server takes minutes.
const startTimeout = 5 * time.Minute

// Overdue reports whether a waking host has failed, or takes so long that another one should be woken too.
func Overdue(h *cluster.Host, now time.Time) bool {
	late := h.State == cluster.HostWaking && cluster.Age(h.Since, now) > WakeInterval
	return late || h.State.WhyNotWoken(h.Detail) != ""
}

// handOverTimeout limits how long parking waits for a floating address to leave the host.
const handOverTimeout = 30 * time.Second

// switchPower powers a host off or on with its configured method.
func (pc *Controller) switchPower(ctx context.Context, h *cluster.Host, on bool) error {
	verb := map[bool]string{false: "park", true: "wake"}[on]
	switch p := h.Power; p.Method {
	case cluster.PowerCommand:
		return pc.Hooks.Run(ctx, p.Hook, verb, h.Name)
	case cluster.PowerIPMI:
		action := map[bool]string{false: "soft", true: "on"}[on]
		return hooks.RunProgram(ctx, "ipmitool", pc.ipmiArgs(p, action)...)
	case cluster.PowerWOL:
		if on {
			return wakeOnLAN(p)
		}
		err := pc.Peers.Call(ctx, h.Name, api.RoutePeerPowerOff, nil, nil)
		if err != nil && !pc.Peers.Alive(h.Name) {
			return nil // it powered off before it could reply
		}
		return err
	}
	return api.Errorf(api.CodeRefused, "see 'vzcluster host set "+h.Name+" --power'",
		"host %s has no power method", h.Name)
}

// wakeOnLAN sends a Wake-on-LAN packet, by broadcast unless p has an address.
func wakeOnLAN(p cluster.Power) error {
	mac, err := net.ParseMAC(p.MAC)
	if err != nil || len(mac) != 6 {
		return fmt.Errorf("%q is not an Ethernet MAC address: %w", p.MAC, cluster.ErrInvalid)
	}
	to := p.Address
	if to == "" {
		to = "255.255.255.255"
	}
	conn, err := net.Dial("udp", net.JoinHostPort(to, "9"))
	if err != nil {
		return fmt.Errorf("failed to send the Wake-on-LAN packet: %w", err)
	}
	defer conn.Close()
	_, err = conn.Write(magicPacket(mac))
	return err
}

// magicPacket returns six 0xff bytes followed by 16 copies of mac.
func magicPacket(mac net.HardwareAddr) []byte {
	packet := []byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}
	for range 16 {
		packet = append(packet, mac...)
	}
	return packet
}

// Park requests that a host be powered off. The host must be empty and have a power method.
func (pc *Controller) Park(ctx context.Context, host, why string) error {
	h := pc.Store.State().Host(host)
	switch {
	case h == nil:
		return rpc.NotFound("host", host, "vzcluster host ls")
	case h.Power.Method == "":
		return api.Errorf(api.CodeRefused, "see 'vzcluster host set "+host+" --power'",
			"host %s has no power method", host)
	case pc.Store.State().CountOn(host) > 0: // one in the trash may reserve nothing
		return api.Errorf(api.CodeConflict, "drain it first with 'vzcluster host drain "+host+"'",
			"host %q cannot be parked because it is not empty", host)
	}
	return pc.SetHostState(ctx, host, cluster.HostParking, why)
}

// SetHostState commits the state of a host. Parking and leaving fail while a migration involves the host.
func (pc *Controller) SetHostState(ctx context.Context, host string, to cluster.HostState, why string) error {
	departing := to == cluster.HostParking || to == cluster.HostLeaving
	_, err := store.CommitAs[*cluster.Host](ctx, pc.Store,
		state.SetHostState{Name: host, State: to, Detail: why, At: time.Now().UTC(), Settled: departing})
	return err
}

// Cordon stops new containers from being placed on a host. It does nothing unless the host is active.
func (pc *Controller) Cordon(ctx context.Context, host string) error {
	if h := pc.Store.State().Host(host); h == nil || h.State != cluster.HostActive {
		return nil
	}
	_, err := store.CommitAs[*cluster.Host](ctx, pc.Store,
		state.SetHostState{Name: host, State: cluster.HostCordoned, At: time.Now().UTC()})
	return err
}

// UndoCordon activates a host that Cordon has cordoned, unless a user has set its state since.
func (pc *Controller) UndoCordon(ctx context.Context, host string) error {
	pc.cordons.Lock()
	defer pc.cordons.Unlock()
	h := pc.Store.State().Host(host)
	cordonedByPlan := h != nil && h.State == cluster.HostCordoned && h.Detail == ""
	if !cordonedByPlan {
		return nil
	}
	return pc.SetHostState(ctx, host, cluster.HostActive, "")
}

// SetByUser cordons or activates a host. The cordon has a reason, which protects it from UndoCordon.
func (pc *Controller) SetByUser(ctx context.Context, host string, to cluster.HostState) (*cluster.Host, error) {
	pc.cordons.Lock()
	defer pc.cordons.Unlock()
	change := state.SetHostState{Name: host, State: to}
	if to == cluster.HostCordoned {
		change.Detail = "requested by a user"
	}
	return store.CommitAs[*cluster.Host](ctx, pc.Store, change)
}

// Tick advances the hosts that are being parked or woken. Power switches run in the background, one per host.
func (pc *Controller) Tick(ctx context.Context, now time.Time) error {
	for _, h := range pc.Store.State().Hosts() {
		if h.State != cluster.HostParking {
			pc.handing.Delete(h.Name)
		}
		switch h.State {
		case cluster.HostParking:
			if f := pc.Store.State().FloatingOn(h.Name); f != nil { // its holder moves it
				if since, _ := pc.handing.LoadOrStore(h.Name, now); now.Sub(since.(time.Time)) > handOverTimeout {
					pc.recordState(ctx, h, cluster.HostActive, fmt.Sprintf("failed to park: %s depends on it", f))
				}
				continue
			}
			if h.Name == pc.Host { // the next leader powers this host off
				_ = pc.Store.Raft.StepDown()
				return nil
			}
			if !h.Voter {
				pc.startSwitch(ctx, h, false)
			}
		case cluster.HostWaking:
			if _, called := pc.woken.Load(h.Name); called && pc.Peers.Alive(h.Name) && pc.Peers.Reachable(ctx, h.Name) {
				pc.recordState(ctx, h, cluster.HostActive, "")
				continue
			}
			late := cluster.Age(h.Since, now) > startTimeout
			if late && h.State.WhyNotWoken(h.Detail) == "" {
				why := fmt.Sprintf("it does not answer %.0f minutes after it was powered on", startTimeout.Minutes())
				pc.reportNotWoken(ctx, h, why)
			}
			pc.startSwitch(ctx, h, true)
		}
	}
	return nil
}

// ReleaseFlows makes a host wait for the connections through NAT that depend on it, and reset those that stay open. It
// returns their number. off says that the host is about to go off. A host that is down has none.
func (pc *Controller) ReleaseFlows(ctx context.Context, host string, off bool) (ended int, err error) {
	if h := pc.Store.State().Host(host); h == nil || h.Witness || !pc.Peers.Alive(host) {
		return 0, nil
	}
	if err := pc.Peers.Call(ctx, host, api.RoutePeerReleaseFlows, peer.ReleaseRequest{Off: off}, &ended); err != nil {
		return 0, fmt.Errorf("failed to end the connections through NAT on %s: %w", host, err)
	}
	return ended, nil
}

// startSwitch powers a host off or on in the background.
func (pc *Controller) startSwitch(ctx context.Context, h *cluster.Host, on bool) {
	if on && !pc.wakeDue(h) {
		return
	}
	if _, busy := pc.switching.LoadOrStore(h.Name, struct{}{}); busy {
		return
	}
	pc.running.Go(func() {
		defer pc.switching.Delete(h.Name)
		if !on {
			var ended int
			err := pc.HandOverTemplates(ctx, h.Name)
			if err == nil {
				ended, err = pc.ReleaseFlows(ctx, h.Name, true)
			}
			if err != nil {
				pc.recordState(ctx, h, cluster.HostActive, "failed to park: "+err.Error())
				return
			}
			// A user woke it during the wait.
			if now := pc.Store.State().Host(h.Name); now == nil || now.State != h.State {
				return
			}
			if ended > 0 {
				parked := *h
				parked.Detail = fmt.Sprintf("%s; connections through NAT that were reset: %d", h.Detail, ended)
				h = &parked
			}
		}
		err := pc.switchPower(ctx, h, on)
		switch {
		case on:
			pc.woken.Store(h.Name, time.Now())
			if err != nil {
				pc.reportNotWoken(ctx, h, err.Error())
			}
		case err != nil:
			pc.Log.Warn("failed to park a host", "host", h.Name, "error", err)
			pc.recordState(ctx, h, cluster.HostActive, "failed to park: "+err.Error())
		default:
			pc.woken.Delete(h.Name)
			pc.recordState(ctx, h, cluster.HostParked, h.Detail)
		}
	})
}

// wakeDue reports whether a waking host needs an attempt: the first after a request, or a repeated one.
func (pc *Controller) wakeDue(h *cluster.Host) bool {
	attempt, tried := pc.woken.Load(h.Name)
	if !tried {
		return true
	}
	last := attempt.(time.Time)
	changedSince := h.Since.After(last) && !cluster.IsInFuture(h.Since, time.Now())
	requestedAgain := changedSince && h.State.WhyNotWoken(h.Detail) == ""
	return requestedAgain || time.Since(last) >= WakeInterval
}

// reportNotWoken records why a host has not started. The host keeps waking, because a later attempt may succeed.
func (pc *Controller) reportNotWoken(ctx context.Context, was *cluster.Host, why string) {
	h := pc.Store.State().Host(was.Name)
	if ctx.Err() != nil || h == nil || h.State != cluster.HostWaking {
		return
	}
	pc.Log.Warn("failed to wake a host", "host", h.Name, "error", why)
	if h.State.WhyNotWoken(h.Detail) != "" {
		return
	}
	pc.recordState(ctx, h, cluster.HostWaking, cluster.WakeFailure+cluster.Shorten(why))
	pc.Record(cluster.TimelineEvent{Type: cluster.TypeHostDown, Message: h.Name + " failed to wake", Detail: why})
}

// recordState sets the state of a host unless its state has changed in the meantime.
func (pc *Controller) recordState(ctx context.Context, was *cluster.Host, state cluster.HostState, why string) {
	if now := pc.Store.State().Host(was.Name); now == nil || now.State != was.State {
		return
	}
	if err := pc.SetHostState(ctx, was.Name, state, why); err != nil && ctx.Err() == nil {
		pc.Log.Warn("failed to record the state of a host", "host", was.Name, "state", state, "error", err)
	}
}
