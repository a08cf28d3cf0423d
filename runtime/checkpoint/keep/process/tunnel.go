package process

import (
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	keepnet "github.com/vzcluster/vzcluster/runtime/checkpoint/keep/network"
	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
)

// A restore creates each TUN or TAP device as a persistent one, with the rest of the container's network, and CRIU
// opens /dev/net/tun again. This file attaches those descriptors to their devices.

// tunnel is a descriptor that is attached to a TUN or TAP device.
type tunnel struct {
	FD         int    `json:"fd"`
	Device     string `json:"device"`
	Flags      uint16 `json:"flags"` // of TUNSETIFF, with IFF_PERSIST and IFF_DETACH_QUEUE
	Offloads   int    `json:"offloads"`
	HeaderSize int    `json:"header_size"`
	SendBuffer int    `json:"send_buffer"`
}

func isTunnel(dir int, path string) bool { return isCharDevice(dir, path, 10, 200) }

// attachment returns the device and the flags of a descriptor, or nil if it is not attached to a device.
func attachment(fd int) *unix.Ifreq {
	request := new(unix.Ifreq)
	if !isTunnel(fd, "") || unix.IoctlIfreq(fd, unix.TUNGETIFF, request) != nil {
		return nil
	}
	return request
}

// checkTunnels finds TAP devices with a filter. The kernel keeps only the address of its program.
func (c *checker) checkTunnels(t *task) error {
	for _, d := range t.descriptors {
		if d.Target != runtime.TUNDevice || !isTunnel(unix.AT_FDCWD, t.path("fd/"+strconv.Itoa(d.FD))) {
			continue
		}
		err := t.withFile(d.FD, func(fd int) error {
			if a := attachment(fd); a != nil && a.Uint16()&unix.IFF_NOFILTER == 0 {
				c.lasting(t, "it has attached a packet filter to the TAP device "+a.Name(), offline)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// readTunnel adds descriptor n, of which fd is a copy. The device is in the network namespace of init.
func readTunnel(init *task, n, fd int, to *pending) error {
	a := attachment(fd)
	if a == nil {
		return nil
	}
	header, headerErr := unix.IoctlGetUint32(fd, unix.TUNGETVNETHDRSZ)
	buffer, bufferErr := unix.IoctlGetUint32(fd, unix.TUNGETSNDBUF)
	t := tunnel{FD: n, Device: a.Name(), HeaderSize: int(header), SendBuffer: int(buffer)}
	t.Flags = a.Uint16() &^ unix.IFF_NO_PI // TUNGETIFF uses that bit for IFF_NOFILTER too
	err := osthread.Run(func() error {
		if err := unix.Setns(init.pidfd, unix.CLONE_NEWNET); err != nil {
			return err
		}
		link, err := netlink.LinkByName(t.Device)
		if err != nil {
			return err
		}
		if device, ok := link.(*netlink.Tuntap); ok {
			t.Flags |= uint16(device.Flags & netlink.TUNTAP_NO_PI)
		}
		t.Offloads, err = readOffloads(t.Device)
		return err
	})
	if err := errors.Join(headerErr, bufferErr, err); err != nil {
		return fmt.Errorf("failed to read the TUN device %s: %w", t.Device, err)
	}
	to.Tunnels = append(to.Tunnels, t)
	return nil
}

// dropPackets counts the packets that a frozen process has not read, by reading them. The kernel shows no number.
func dropPackets(fd int) (n int) {
	const maxQueue = 1 << 16 // timers of sockets can keep sending
	for header := make([]byte, 256); n < maxQueue && isTunnel(fd, ""); n++ {
		ready := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}
		if _, err := unix.Poll(ready, 0); err != nil || ready[0].Revents&unix.POLLIN == 0 {
			break
		}
		_, _ = unix.Read(fd, header) // the packet is gone also after an error
	}
	return n
}

// readOffloads returns the argument of TUNSETOFFLOAD, which shows only in the features of the device.
func readOffloads(device string) (offloads int, err error) {
	const udpTunnel, udpTunnelChecksum = 0x80, 0x100
	byFeature := map[string]int{
		"tx-checksum-ip-generic": unix.TUN_F_CSUM, "tx-tcp-segmentation": unix.TUN_F_TSO4,
		"tx-tcp6-segmentation": unix.TUN_F_TSO6, "tx-tcp-ecn-segmentation": unix.TUN_F_TSO_ECN,
		"tx-udp-segmentation":     unix.TUN_F_USO4 | unix.TUN_F_USO6,
		"tx-udp_tnl-segmentation": udpTunnel, "tx-udp_tnl-csum-segmentation": udpTunnelChecksum,
	}
	active, err := keepnet.ActiveOffloads(device)
	for _, name := range active {
		offloads |= byFeature[name]
	}
	return offloads, err
}

func attachTunnels(rs *remotes, t *task, tunnels []tunnel) error {
	if len(tunnels) == 0 {
		return nil
	}
	for _, tun := range tunnels {
		if err := t.withFile(tun.FD, tun.attach); err != nil {
			return fmt.Errorf("failed to attach to the TUN device %s: %w", tun.Device, err)
		}
	}
	// An epoll entry that was added without a device waits for nothing.
	for _, d := range t.descriptors {
		if d.Target != epollLink {
			continue
		}
		watches, err := t.watches(d.FD)
		for _, w := range watches {
			isWatched := func(tun tunnel) bool { return tun.FD == w.fd }
			if err == nil && slices.ContainsFunc(tunnels, isWatched) && !w.belongsToAnother() {
				err = w.renew(rs)
			}
		}
		if err != nil {
			return fmt.Errorf("failed to add a TUN device to the epoll set %d: %w", d.FD, err)
		}
	}
	return nil
}

func (w watch) renew(rs *remotes) error {
	r, err := rs.of(w.task)
	if err == nil {
		err = w.control(r, unix.EPOLL_CTL_DEL, 0)
	}
	if err != nil {
		return err
	}
	return w.control(r, unix.EPOLL_CTL_ADD, w.events)
}

func (t tunnel) attach(fd int) error {
	if !isTunnel(fd, "") {
		return errors.New("it is not " + runtime.TUNDevice)
	}
	if attachment(fd) != nil { // another descriptor shares the file
		return nil
	}
	request, err := unix.NewIfreq(t.Device)
	if err != nil {
		return err
	}
	request.SetUint16(t.Flags &^ (unix.IFF_PERSIST | unix.IFF_DETACH_QUEUE))
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
		return err
	}
	err = unix.IoctlSetPointerInt(fd, unix.TUNSETVNETHDRSZ, t.HeaderSize)
	if err == nil {
		err = unix.IoctlSetPointerInt(fd, unix.TUNSETSNDBUF, t.SendBuffer)
	}
	if err == nil {
		err = unix.IoctlSetInt(fd, unix.TUNSETOFFLOAD, t.Offloads)
	}
	if err == nil {
		err = unix.IoctlSetInt(fd, unix.TUNSETPERSIST, int(t.Flags&unix.IFF_PERSIST))
	}
	if err == nil && t.Flags&unix.IFF_DETACH_QUEUE != 0 {
		request.SetUint16(unix.IFF_DETACH_QUEUE)
		err = unix.IoctlIfreq(fd, unix.TUNSETQUEUE, request)
	}
	return err
}
