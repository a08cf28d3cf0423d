package process

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"runtime"
	"slices"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
	"github.com/vzcluster/vzcluster/runtime/sys/taskinfo"
)

// maxOptionSize is the size of the longest value, an IPv6 extension header, in bytes.
const maxOptionSize = 2048

func getOption(fd, level, number int, buf []byte) ([]byte, error) {
	size := uint32(len(buf))
	_, _, errno := unix.Syscall6(unix.SYS_GETSOCKOPT, uintptr(fd), uintptr(level), uintptr(number),
		uintptr(unsafe.Pointer(&buf[0])), uintptr(unsafe.Pointer(&size)), 0)
	if errno != 0 {
		return nil, errno
	}
	return buf[:min(int(size), len(buf))], nil
}

func setOption(fd, level, number int, value []byte) error {
	return unix.SetsockoptString(fd, level, number, string(value))
}

// kind holds the arguments of socket(2).
type kind struct{ family, socketType, protocol int }

func kindOf(fd int) (k kind, err error) {
	if k.family, err = unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_DOMAIN); err != nil {
		return k, err
	}
	if k.socketType, err = unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_TYPE); err != nil {
		return k, err
	}
	k.protocol, err = unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_PROTOCOL)
	return k, err
}

func (k kind) isIP() bool  { return k.family == unix.AF_INET || k.family == unix.AF_INET6 }
func (k kind) isTCP() bool { return k.isIP() && k.socketType == unix.SOCK_STREAM }

// has reports whether sockets of this kind interpret the level of an option.
func (k kind) has(level int) bool {
	switch level {
	case unix.SOL_IP:
		return k.isIP()
	case unix.SOL_IPV6:
		return k.family == unix.AF_INET6
	case unix.SOL_TCP:
		return k.isTCP()
	case unix.SOL_UDP:
		return k.isIP() && k.socketType == unix.SOCK_DGRAM
	case unix.SOL_NETLINK:
		return k.family == unix.AF_NETLINK
	case unix.SOL_PACKET:
		return k.family == unix.AF_PACKET
	case unix.SOL_RAW:
		return k.family == unix.AF_INET6 && k.socketType == unix.SOCK_RAW
	}
	return true
}

// create returns a new socket with the options of this kind.
func (k kind) create() (int, error) {
	protocol := k.protocol
	if k.socketType == unix.SOCK_DGRAM && k.isIP() { // net.ipv4.ping_group_range may deny us a ping socket
		protocol = 0
	}
	fd, err := unix.Socket(k.family, k.socketType|unix.SOCK_CLOEXEC, protocol)
	if err != nil {
		return -1, fmt.Errorf("failed to create a socket of family %d to read its default options: %w", k.family, err)
	}
	return fd, nil
}

// socket is a descriptor of this process.
type socket struct {
	fd int
	kind
	view    *taskinfo.View // nil until inKernel needs it
	address uint64
}

// inKernel returns the address of the socket's struct sock, and a view with which to read it.
func (s *socket) inKernel() (*taskinfo.View, uint64, error) {
	if s.view == nil {
		kernel, err := taskinfo.Open()
		if err != nil {
			return nil, 0, err
		}
		s.view = kernel.View()
		s.address = s.view.Socket(s.fd)
	}
	return s.view, s.address, s.view.Err
}

// get returns the argument of setsockopt that reproduces an option. The result may be a part of buf.
func (s *socket) get(o option, buf []byte) ([]byte, error) {
	members, hidden := hiddenOptions[o.name]
	if !hidden {
		return getOption(s.fd, o.level, o.number, buf)
	}
	v, at, err := s.inKernel()
	if err != nil {
		return nil, err
	}
	last := members[len(members)-1]
	if !v.Has(last) {
		return nil, unix.ENOPROTOOPT
	}
	value := buf[:max(v.Size(last), 4)] // a narrower member becomes an int
	clear(value)
	v.Copy(value[:v.Size(last)], v.Follow(at, members[:len(members)-1]...)+v.Offset(last))
	return value, v.Err
}

// isConnection reports whether it is a TCP socket with a peer. A connection that has ended keeps its peer.
func (s *socket) isConnection() bool {
	if !s.isTCP() {
		return false
	}
	_, err := getOption(s.fd, unix.SOL_SOCKET, unix.SO_PEERNAME, make([]byte, 1))
	return err == nil
}

// defaultValue is the value of an option on a new socket.
type defaultValue struct {
	option
	value []byte
}

// optionReader reads the options in which the sockets of one network namespace differ from new ones.
type optionReader struct {
	pidfd    int  // of a process in that namespace
	onlyNew  bool // it reads only newOptions
	defaults map[kind][]defaultValue
	buf      [maxOptionSize]byte
}

// inNetwork runs f on a thread in the network namespace of a process.
func inNetwork(pidfd int, f func() error) error {
	return osthread.Run(func() error {
		if err := unix.Setns(pidfd, unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("failed to enter the network namespace: %w", err)
		}
		return f()
	})
}

// defaultsOf returns the options that this kernel has for a kind of socket. The container's sysctls set some defaults.
func (r *optionReader) defaultsOf(k kind) ([]defaultValue, error) {
	if known, ok := r.defaults[k]; ok {
		return known, nil
	}
	var out []defaultValue
	err := inNetwork(r.pidfd, func() error {
		fd, err := k.create()
		if err != nil {
			return err
		}
		defer unix.Close(fd)
		fresh := &socket{fd: fd, kind: k}
		for _, o := range options {
			if !k.has(o.level) || !o.scope.includes(k) {
				continue
			}
			if _, isNew := newOptions[o.name]; r.onlyNew && !isNew {
				continue
			}
			if value, err := fresh.get(o, r.buf[:]); err == nil {
				out = append(out, defaultValue{o, slices.Clone(value)})
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	if r.defaults == nil {
		r.defaults = map[kind][]defaultValue{}
	}
	r.defaults[k] = out
	return out, nil
}

// read returns the options of a socket that must be set after a restore.
func (r *optionReader) read(s *socket) (map[string][]byte, error) {
	defaults, err := r.defaultsOf(s.kind)
	if err != nil {
		return nil, err
	}
	connected := s.isConnection()
	out := map[string][]byte{}
	for _, d := range defaults {
		if d.scope == unconnected && connected {
			continue
		}
		if d.scope == tcpConnection && !connected {
			continue
		}
		value, err := s.get(d.option, r.buf[:])
		if err == unix.ENOPROTOOPT || err == unix.EOPNOTSUPP { // a ping socket has fewer options than UDP
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("failed to read %s: %w", d.name, err)
		}
		if d.scope == tcpConnection || !bytes.Equal(value, d.value) {
			out[d.name] = slices.Clone(value)
		}
	}
	return out, nil
}

// chosenCPU returns SO_INCOMING_CPU of a TCP connection if the program has set it, and otherwise 0. Each segment
// overwrites the option with the CPU that has handled it, so only the number of no CPU is certainly a setting.
func (s *socket) chosenCPU() int {
	cpu, _ := unix.GetsockoptInt(s.fd, unix.SOL_SOCKET, unix.SO_INCOMING_CPU)
	if cpu < runtime.NumCPU() || !s.isConnection() {
		return 0
	}
	return cpu
}

func (o interfaceOption) order() binary.ByteOrder {
	if o.bigEndian {
		return binary.BigEndian
	}
	return binary.NativeEndian
}

// index returns the interface index that a socket has for the option, or 0.
func (o interfaceOption) index(fd int) (uint32, error) {
	if o == multicastInterface {
		kernel, err := taskinfo.Open()
		if err != nil {
			return 0, err
		}
		v := kernel.View()
		index := v.Follow(v.Socket(fd), "inet_sock.mc_index")
		return uint32(index), v.Err
	}
	if value, err := getOption(fd, o.level, o.number, make([]byte, 4)); err == nil && len(value) == 4 {
		return o.order().Uint32(value), nil
	}
	return 0, nil // this kind of socket lacks the option
}

// value returns the argument of setsockopt for an interface index.
func (o interfaceOption) value(index uint32, f file) []byte {
	if o == multicastInterface {
		request := make([]byte, 8)
		copy(request[4:], f.Options[o.name])
		return binary.NativeEndian.AppendUint32(request, index)
	}
	value := make([]byte, 4)
	o.order().PutUint32(value, index)
	return value
}

// readInterfaceOptions returns interface names, because an index can change in a restore.
func readInterfaceOptions(fd int) (map[string]string, error) {
	out := map[string]string{}
	for _, o := range interfaceOptions {
		var name string
		index, err := o.index(fd)
		if err == nil && index != 0 {
			name, err = interfaceName(fd, index)
		}
		unset := err == nil && index == 0
		if unset || err == unix.ENODEV {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("failed to read %s: %w", o.name, err)
		}
		out[o.name] = name
	}
	return out, nil
}

// interfaceName looks an index up in the network namespace of a socket.
func interfaceName(fd int, index uint32) (string, error) {
	var request unix.Ifreq
	request.SetUint32(index)
	err := unix.IoctlIfreq(fd, unix.SIOCGIFNAME, &request)
	return request.Name(), err
}

// interfaceIndex looks a name up in the network namespace of a socket.
func interfaceIndex(fd int, name string) (uint32, error) {
	request, err := unix.NewIfreq(name)
	if err == nil {
		err = unix.IoctlIfreq(fd, unix.SIOCGIFINDEX, request)
	}
	if err != nil {
		return 0, fmt.Errorf("failed to find the interface %s: %w", name, err)
	}
	return request.Uint32(), nil
}

func validateOptions(f file) error {
	for name, value := range f.Options {
		if !slices.ContainsFunc(options, func(o option) bool { return o.name == name }) {
			return fmt.Errorf("the socket option %.40q is unknown", name)
		}
		if len(value) > maxOptionSize {
			return fmt.Errorf("the value of %s is too long", name)
		}
	}
	for name := range f.Interfaces {
		if !slices.ContainsFunc(interfaceOptions, func(o interfaceOption) bool { return o.name == name }) {
			return fmt.Errorf("the socket option %.40q is unknown", name)
		}
	}
	return nil
}

func applyOptions(fd int, f file) error {
	for _, o := range options {
		value, ok := f.Options[o.name]
		if !ok {
			continue
		}
		if o.name == "TCP_CONGESTION" {
			value = bytes.TrimRight(value, "\x00")
		}
		err := setOption(fd, o.level, o.number, value)
		if err == unix.ENOENT && o.name == "TCP_CONGESTION" {
			return fmt.Errorf("this kernel has no TCP congestion control %q; load its module", value)
		}
		// A reservation only saves time, and a host with cgroup v1 may have no account for it.
		withoutAccount := err == unix.EOPNOTSUPP && o.name == "SO_RESERVE_MEM"
		if err != nil && !withoutAccount {
			return fmt.Errorf("failed to set %s: %w", o.name, err)
		}
	}
	for _, o := range interfaceOptions {
		name, ok := f.Interfaces[o.name]
		if !ok {
			continue
		}
		index, err := interfaceIndex(fd, name)
		if err == nil {
			err = setOption(fd, o.level, o.number, o.value(index, f))
		}
		if err != nil {
			return fmt.Errorf("failed to set %s: %w", o.name, err)
		}
	}
	return nil
}
