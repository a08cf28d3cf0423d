package runtime

import (
	"errors"
	"net/netip"
	"slices"
	"time"
)

// Activity is a sample of what a running container does. Its counters only grow while the container runs.
type Activity struct {
	CPU  time.Duration
	Disk int64 // bytes read and written

	Opened    int64 // TCP connections, including those on the loopback interface
	Accepted  int64 // those of them that it has accepted
	Sent      int64 // packets on the other interfaces
	SentBytes int64
	Forwarded int64 // packets that it has routed, as between the outside and a nested container
	Datagrams Datagrams
	Unread    int64 // bytes that wait in its UDP sockets

	Peer netip.AddrPort // the other end of a TCP connection that leaves the container; zero: there is none
	// HalfClosed has the peers that have closed their side, and for which no data waits. It is sorted.
	HalfClosed []netip.AddrPort
	Ports      OpenPorts

	Timer       time.Time // the earliest timer whose clock continues during a sleep; zero: none
	Cron        CronJob   // the next one; zero: there is none
	Tasks       []Task
	KeptAwakeBy GuestProcess // has KeepAwakeFile open; zero: none
}

// NoActivity returns a sample that precedes all others, and from which nothing can be concluded.
func NoActivity() *Activity { return &Activity{Opened: -1} }

// NextTimer returns when the container must next be awake, or the zero time. It may be in the past.
func (a Activity) NextTimer() time.Time {
	cronIsFirst := !a.Cron.From.IsZero() && a.Cron.From.Before(a.Timer)
	if a.Timer.IsZero() || cronIsFirst {
		return a.Cron.From
	}
	return a.Timer
}

// KeepAwakeFile is the base name of a file that a program keeps open so that its container does not sleep.
const KeepAwakeFile = "vzcluster-awake"

// CronJob says when a container must be awake for a job of cron.
type CronJob struct {
	From, Until time.Time
	Lag         time.Duration // how long cron needs after a wake to notice a job that is overdue
}

// GuestProcess is a process as its container sees it.
type GuestProcess struct {
	PID  int
	Name string // chosen by the process
}

// Task is a process that may be a job: a child of cron, or the leader of a session, as systemd makes each service.
type Task struct {
	GuestProcess
	OfCron bool
}

// Datagrams counts UDP datagrams. The kernel has no counter of those that were exchanged with one other machine.
type Datagrams struct {
	Read, Sent           int64
	GroupRead, GroupSent int64 // estimates of the broadcasts and multicasts among them
	Loopback             int64 // an estimate of those on the loopback interface, which are both sent and read
}

// ExternalSince reports whether a container has probably exchanged a datagram with another machine between two samples.
func (d Datagrams) ExternalSince(was Datagrams) bool {
	loopback := max(d.Loopback-was.Loopback, 0)
	read := d.Read - was.Read - max(d.GroupRead-was.GroupRead, 0)
	sent := d.Sent - was.Sent - max(d.GroupSent-was.GroupSent, 0)
	return read > loopback || sent > loopback
}

// OpenPorts describes how a container treats packets from outside.
type OpenPorts struct {
	Listeners []Listener `json:"listeners,omitempty"`
	Filters   bool       `json:"filters,omitempty"`   // it has a firewall of its own, which may drop any packet
	Redirects bool       `json:"redirects,omitempty"` // it has NAT rules, so any port may lead to a listener
	Booting   bool       `json:"booting,omitempty"`   // any port may still get a listener
	// WakeOn has the ports that may wake the container; empty: all. It is a setting, and is not saved with the memory.
	WakeOn []PortRange `json:"-"`
}

// PortRange is a range of TCP or UDP ports, including both ends.
type PortRange struct {
	Proto       byte
	First, Last uint16
}

// Wakes reports whether WakeOn allows a packet for a port to wake the container.
func (p OpenPorts) Wakes(proto byte, port uint16) bool {
	covers := func(r PortRange) bool { return r.Proto == proto && r.First <= port && port <= r.Last }
	return len(p.WakeOn) == 0 || slices.ContainsFunc(p.WakeOn, covers)
}

// Listener is a socket that takes packets from outside of its container.
type Listener struct {
	Proto   byte           `json:"proto"`   // TCP or UDP
	Address netip.AddrPort `json:"address"` // the unspecified IPv6 address also covers IPv4
}

// Listens reports whether a packet of a protocol for an address may reach a listener.
func (p OpenPorts) Listens(proto byte, to netip.AddrPort) bool {
	for _, l := range p.Listeners {
		if l.Proto != proto || l.Address.Port() != to.Port() {
			continue
		}
		a := l.Address.Addr()
		coversFamily := a.Is6() || to.Addr().Is4()
		wildcard := a.IsUnspecified() && coversFamily
		if wildcard || a == to.Addr() {
			return true
		}
	}
	return p.Redirects || p.Booting
}

// Sleep is stored with the saved memory of a container that its host may wake.
type Sleep struct {
	Epoch  uint64    `json:"epoch"`  // of the run that it continues
	Memory int64     `json:"memory"` // bytes that it used, without the page cache
	Ports  OpenPorts `json:"ports"`
	Timer  time.Time `json:"timer,omitzero"` // see Activity.NextTimer
}

// StandIns takes the place of sleeping containers in their networks. A stand-in answers address resolution, and holds
// the frames that must wake its container. It passes the container's firewall, isolation and fence. It outlives the
// agent, but then neither answers nor holds. While it exists, Ports.Close and Ports.Unplug keep the container's rules
// and routes, Ports.Open takes the traffic back, and Ports.Forget ends it.
type StandIns interface {
	// Notify sets the receiver of events. It must be called before Begin.
	Notify(StandInEvents)
	// Begin directs the traffic of a container to its stand-in, which it creates or updates (idempotent). If ports is
	// nil, the stand-in holds all frames until Listen.
	Begin(id int, nics []NIC, ports *OpenPorts) error
	// Listen sets the ports, and reports whether a frame is held that must wake the container.
	Listen(id int, ports OpenPorts) bool
	// Exists reports whether a container has a stand-in.
	Exists(id int) bool
	// End removes a stand-in (idempotent). If nics is not nil, their ports must be open, and get the held frames.
	End(id int, nics []NIC) error
}

// StandInEvents receives the events of stand-ins. Its methods must not block.
type StandInEvents interface {
	// Wanted is called for each frame that must wake a container. Cause is like "tcp/80 from 192.0.2.7".
	Wanted(id int, cause string)
	// Undelivered passes the frames of a stand-in that has ended without its container, as Replay takes them.
	Undelivered(id int, frames [][]byte)
}

// ErrWanted reports that a container did not fall asleep, because a packet for it arrived meanwhile.
var ErrWanted = errors.New("a packet arrived for it")

// NotReadyError reports that a start or a restore has failed for something that its host lacks, such as a directory.
// Saved memory may be intact.
type NotReadyError struct{ Err error }

// Error implements error.
func (e NotReadyError) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e NotReadyError) Unwrap() error { return e.Err }

// ResumeError reports that saved memory could not be restored. The memory is kept.
type ResumeError struct {
	Err    error
	Remedy string // may be empty
}

// Error implements error.
func (e ResumeError) Error() string {
	text := "failed to resume from the saved memory, which is kept: " + e.Err.Error()
	if e.Remedy != "" {
		text += "; " + e.Remedy
	}
	return text
}

// Unwrap returns the cause.
func (e ResumeError) Unwrap() error { return e.Err }
