// Package dhcp exchanges DHCPv4 messages on a bridge of the host, on behalf of a container's NIC. It keeps no state and
// configures no address.
//
// A frame has the bridge's MAC address as its source, and names the NIC only in the message. It therefore never moves
// the NIC's address in a switch, and any host can send it. Every request asks for a broadcast answer. For that reason,
// a renewal has the form that RFC 2131 gives to a client after a reboot: the usual form is answered at the leased
// address.
//
// The one rule for callers: check an address before a NIC gets it, because any machine on the LAN can answer.
package dhcp

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"
	"github.com/insomniacslk/dhcp/dhcpv4/nclient4"
	"github.com/mdlayher/packet"
	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// Client implements runtime.DHCP.
type Client struct {
	// Bridge returns the index of the interface that leads to a segment.
	Bridge func(runtime.Segment) (int, error)
}

var _ runtime.DHCP = Client{}

// firstRetry is the delay before a message is sent again. It doubles each time.
const firstRetry = time.Second

// Request implements runtime.DHCP.
func (d Client) Request(ctx context.Context, c runtime.DHCPClient, held netip.Addr) (runtime.DHCPLease, error) {
	conn, mac, err := d.open(c)
	if err != nil {
		return runtime.DHCPLease{}, err
	}
	client, err := nclient4.NewWithConn(conn, mac, nclient4.WithTimeout(firstRetry), nclient4.WithRetry(-1))
	if err != nil {
		return runtime.DHCPLease{}, errors.Join(err, conn.Close())
	}
	defer client.Close()
	ack, err := exchange(ctx, client, c.Hostname, held)
	switch {
	case errors.As(err, new(*nclient4.ErrNak)):
		return runtime.DHCPLease{}, runtime.ErrDHCPRefused
	case err != nil && ctx.Err() != nil:
		return runtime.DHCPLease{}, runtime.ErrDHCPSilent
	case err != nil:
		return runtime.DHCPLease{}, fmt.Errorf("failed to send a DHCP request: %w", err)
	}
	return leaseOf(ack)
}

// exchange returns the server's acknowledgement. It sends no client identifier, so the server goes by the MAC address
// and finds the lease that a client inside the container had before an import.
func exchange(ctx context.Context, c *nclient4.Client, hostname string, held netip.Addr) (*dhcpv4.DHCPv4, error) {
	options := []dhcpv4.Modifier{dhcpv4.WithBroadcast(true)}
	if hostname != "" {
		options = append(options, dhcpv4.WithOption(dhcpv4.OptHostName(hostname)))
	}
	if !held.IsValid() {
		lease, err := c.Request(ctx, options...)
		if err != nil {
			return nil, err
		}
		return lease.ACK, nil
	}
	request, err := dhcpv4.New(append(options,
		dhcpv4.WithHwAddr(c.InterfaceAddr()), dhcpv4.WithMessageType(dhcpv4.MessageTypeRequest),
		dhcpv4.WithOption(dhcpv4.OptRequestedIPAddress(held.AsSlice())),
		dhcpv4.WithRequestedOptions(dhcpv4.OptionSubnetMask, dhcpv4.OptionRouter))...)
	if err != nil {
		return nil, err
	}
	answer, err := c.SendAndRead(ctx, c.RemoteAddr(), request,
		nclient4.IsMessageType(dhcpv4.MessageTypeAck, dhcpv4.MessageTypeNak))
	if err == nil && answer.MessageType() == dhcpv4.MessageTypeNak {
		return nil, &nclient4.ErrNak{Nak: answer}
	}
	return answer, err
}

// leaseOf reads an acknowledgement.
func leaseOf(ack *dhcpv4.DHCPv4) (l runtime.DHCPLease, err error) {
	addr := func(ip net.IP) netip.Addr {
		if a, ok := netip.AddrFromSlice(ip.To4()); ok && !a.IsUnspecified() {
			return a
		}
		return netip.Addr{}
	}
	bits, size := ack.SubnetMask().Size()
	l.Address = netip.PrefixFrom(addr(ack.YourIPAddr), bits)
	l.Server = addr(ack.ServerIdentifier())
	if l.Duration = ack.IPAddressLeaseTime(0); size == 0 || !l.Address.IsValid() || l.Duration <= 0 {
		return l, fmt.Errorf("the answer of the DHCP server %s lacks an address, a subnet mask or a lease time",
			l.Server)
	}
	if routers := ack.Router(); len(routers) > 0 {
		l.Gateway = addr(routers[0])
	}
	if l.Renew = ack.IPAddressRenewalTime(0); l.Renew <= 0 || l.Renew > l.Duration/2 {
		l.Renew = l.Duration / 2 // the rest of the time is needed for retries, and for other hosts
	}
	return l, nil
}

// Decline implements runtime.DHCP.
func (d Client) Decline(c runtime.DHCPClient, l runtime.DHCPLease) error {
	return d.notify(c, l, dhcpv4.MessageTypeDecline,
		dhcpv4.WithOption(dhcpv4.OptRequestedIPAddress(l.Address.Addr().AsSlice())))
}

// Release implements runtime.DHCP.
func (d Client) Release(c runtime.DHCPClient, l runtime.DHCPLease) error {
	return d.notify(c, l, dhcpv4.MessageTypeRelease, dhcpv4.WithClientIP(l.Address.Addr().AsSlice()))
}

// notify sends one message about a lease.
func (d Client) notify(c runtime.DHCPClient, l runtime.DHCPLease, t dhcpv4.MessageType, about dhcpv4.Modifier) error {
	conn, mac, err := d.open(c)
	if err != nil {
		return err
	}
	defer conn.Close()
	message, err := dhcpv4.New(dhcpv4.WithHwAddr(mac), dhcpv4.WithMessageType(t), about,
		dhcpv4.WithOption(dhcpv4.OptServerIdentifier(l.Server.AsSlice())))
	if err == nil {
		_, err = conn.WriteTo(message.ToBytes(), nclient4.DefaultServers)
	}
	return err
}

// open returns a connection that broadcasts in the client's segment, and the client's MAC address.
func (d Client) open(c runtime.DHCPClient) (net.PacketConn, net.HardwareAddr, error) {
	mac, err := net.ParseMAC(c.MAC)
	if err != nil {
		return nil, nil, err
	}
	index, err := d.Bridge(c.Segment)
	if err != nil {
		return nil, nil, err
	}
	// Without a filter, the host's other traffic would fill the socket's buffer, and the answer would be lost.
	toClients, err := bpf.Assemble([]bpf.Instruction{
		bpf.LoadAbsolute{Off: 9, Size: 1}, // the protocol
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: unix.IPPROTO_UDP, SkipTrue: 4},
		bpf.LoadMemShift{Off: 0},          // the length of the IP header
		bpf.LoadIndirect{Off: 2, Size: 2}, // the destination port
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: nclient4.ClientPort, SkipTrue: 1},
		bpf.RetConstant{Val: 1 << 16},
		bpf.RetConstant{Val: 0},
	})
	if err != nil {
		return nil, nil, err
	}
	conn, err := packet.Listen(&net.Interface{Index: index}, packet.Datagram, unix.ETH_P_IP,
		&packet.Config{Filter: toClients})
	if err != nil {
		return nil, nil, fmt.Errorf("failed to open a packet socket for DHCP: %w", err)
	}
	return nclient4.NewBroadcastUDPConn(conn, &net.UDPAddr{Port: nclient4.ClientPort}), mac, nil
}
