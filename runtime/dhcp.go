package runtime

import (
	"context"
	"errors"
	"net/netip"
	"time"
)

// DHCP exchanges DHCPv4 messages on behalf of a NIC. The NIC need not exist on this host. The methods may be called
// concurrently.
type DHCP interface {
	// Request asks for a new lease, or for the extension of that of held if held is valid. It fails with
	// ErrDHCPRefused, or with ErrDHCPSilent when ctx is done.
	Request(ctx context.Context, c DHCPClient, held netip.Addr) (DHCPLease, error)
	// Decline tells the server that the address of a lease is in use. It expects no answer.
	Decline(c DHCPClient, l DHCPLease) error
	// Release returns a lease to its server. It expects no answer.
	Release(c DHCPClient, l DHCPLease) error
}

// Errors of DHCP.Request.
var (
	ErrDHCPRefused = errors.New("the DHCP server has refused the address")
	ErrDHCPSilent  = errors.New("no DHCP server has answered")
)

// DHCPClient is a NIC as a DHCP server sees it.
type DHCPClient struct {
	Segment  Segment
	MAC      string
	Hostname string // empty: none is sent
}

// DHCPLease is the answer of a DHCP server.
type DHCPLease struct {
	Address         netip.Prefix
	Gateway, Server netip.Addr    // zero: the answer names none
	Renew, Duration time.Duration // counted from the request; Renew is at most Duration
}
