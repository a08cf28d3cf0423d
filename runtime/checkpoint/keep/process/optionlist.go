package process

import "golang.org/x/sys/unix"

// option is a socket option that CRIU does not restore.
type option struct {
	name          string
	level, number int
	scope         scope
}

// scope limits an option to the sockets on which getsockopt returns a setting, and not the state of a connection.
type scope int

const (
	anySocket     scope = iota
	datagrams           // every socket but TCP
	notIP               // CRIU keeps it on IP sockets
	unixOnly            // unix sockets
	unconnected         // every socket but TCP connections
	tcpConnection       // recorded even with the default value, because CRIU changes the value
)

// includes reports whether sockets of a kind can be in the scope.
func (s scope) includes(k kind) bool {
	switch s {
	case datagrams:
		return !k.isTCP()
	case notIP:
		return !k.isIP()
	case unixOnly:
		return k.family == unix.AF_UNIX
	}
	return true
}

// options lists all that are kept, in the order in which they are set. Only these are accepted from an image.
var options = []option{
	{"SO_REUSEPORT", unix.SOL_SOCKET, unix.SO_REUSEPORT, tcpConnection},
	{"SO_REUSEADDR", unix.SOL_SOCKET, unix.SO_REUSEADDR, notIP},
	{"SO_TIMESTAMP_OLD", unix.SOL_SOCKET, unix.SO_TIMESTAMP_OLD, anySocket},
	{"SO_TIMESTAMP_NEW", unix.SOL_SOCKET, unix.SO_TIMESTAMP_NEW, anySocket},
	{"SO_TIMESTAMPNS_OLD", unix.SOL_SOCKET, unix.SO_TIMESTAMPNS_OLD, anySocket},
	{"SO_TIMESTAMPNS_NEW", unix.SOL_SOCKET, unix.SO_TIMESTAMPNS_NEW, anySocket},
	{"SO_TIMESTAMPING_OLD", unix.SOL_SOCKET, unix.SO_TIMESTAMPING_OLD, anySocket},
	{"SO_TIMESTAMPING_NEW", unix.SOL_SOCKET, unix.SO_TIMESTAMPING_NEW, anySocket},
	{"SO_ZEROCOPY", unix.SOL_SOCKET, unix.SO_ZEROCOPY, anySocket},
	{"SO_MAX_PACING_RATE", unix.SOL_SOCKET, unix.SO_MAX_PACING_RATE, anySocket},
	{"SO_RXQ_OVFL", unix.SOL_SOCKET, unix.SO_RXQ_OVFL, anySocket},
	{"SO_PASSPIDFD", unix.SOL_SOCKET, unix.SO_PASSPIDFD, anySocket},
	{"SO_PASSRIGHTS", unix.SOL_SOCKET, unix.SO_PASSRIGHTS, anySocket},
	{"SO_PEEK_OFF", unix.SOL_SOCKET, unix.SO_PEEK_OFF, anySocket},
	{"SO_LOCK_FILTER", unix.SOL_SOCKET, unix.SO_LOCK_FILTER, anySocket},
	{"SO_SELECT_ERR_QUEUE", unix.SOL_SOCKET, unix.SO_SELECT_ERR_QUEUE, anySocket},
	{"SO_BUSY_POLL", unix.SOL_SOCKET, unix.SO_BUSY_POLL, anySocket},
	{"SO_TXTIME", unix.SOL_SOCKET, unix.SO_TXTIME, anySocket},
	{"SO_TXREHASH", unix.SOL_SOCKET, unix.SO_TXREHASH, anySocket},
	{"SO_RCVMARK", unix.SOL_SOCKET, unix.SO_RCVMARK, anySocket},
	{"SO_RCVPRIORITY", unix.SOL_SOCKET, unix.SO_RCVPRIORITY, anySocket},
	{"SO_NOFCS", unix.SOL_SOCKET, unix.SO_NOFCS, anySocket},
	{"SO_WIFI_STATUS", unix.SOL_SOCKET, unix.SO_WIFI_STATUS, anySocket},
	{"SO_RESERVE_MEM", unix.SOL_SOCKET, unix.SO_RESERVE_MEM, anySocket},
	{"SO_INCOMING_CPU", unix.SOL_SOCKET, unix.SO_INCOMING_CPU, unconnected},
	{"SO_INQ", unix.SOL_SOCKET, unix.SO_INQ, unixOnly},
	{"SO_RIGHTS_NOTRUNC", unix.SOL_SOCKET, 85, unixOnly},

	{"IP_TOS", unix.SOL_IP, unix.IP_TOS, anySocket},
	{"IP_TTL", unix.SOL_IP, unix.IP_TTL, anySocket},
	{"IP_MINTTL", unix.SOL_IP, unix.IP_MINTTL, anySocket},
	{"IP_OPTIONS", unix.SOL_IP, unix.IP_OPTIONS, anySocket},
	{"IP_TRANSPARENT", unix.SOL_IP, unix.IP_TRANSPARENT, anySocket},
	{"IP_MTU_DISCOVER", unix.SOL_IP, unix.IP_MTU_DISCOVER, anySocket},
	{"IP_BIND_ADDRESS_NO_PORT", unix.SOL_IP, unix.IP_BIND_ADDRESS_NO_PORT, anySocket},
	{"IP_LOCAL_PORT_RANGE", unix.SOL_IP, unix.IP_LOCAL_PORT_RANGE, anySocket},
	{"IP_PKTINFO", unix.SOL_IP, unix.IP_PKTINFO, anySocket},
	{"IP_RECVERR", unix.SOL_IP, unix.IP_RECVERR, anySocket},
	{"IP_RECVERR_RFC4884", unix.SOL_IP, unix.IP_RECVERR_RFC4884, anySocket},
	{"IP_RECVTOS", unix.SOL_IP, unix.IP_RECVTOS, anySocket},
	{"IP_RECVTTL", unix.SOL_IP, unix.IP_RECVTTL, anySocket},
	{"IP_RECVOPTS", unix.SOL_IP, unix.IP_RECVOPTS, anySocket},
	{"IP_RETOPTS", unix.SOL_IP, unix.IP_RETOPTS, anySocket},
	{"IP_RECVORIGDSTADDR", unix.SOL_IP, unix.IP_RECVORIGDSTADDR, anySocket},
	{"IP_RECVFRAGSIZE", unix.SOL_IP, unix.IP_RECVFRAGSIZE, anySocket},
	{"IP_CHECKSUM", unix.SOL_IP, unix.IP_CHECKSUM, anySocket},
	{"IP_PASSSEC", unix.SOL_IP, unix.IP_PASSSEC, anySocket},
	{"IP_ROUTER_ALERT", unix.SOL_IP, unix.IP_ROUTER_ALERT, anySocket},
	{"IP_MULTICAST_TTL", unix.SOL_IP, unix.IP_MULTICAST_TTL, datagrams},
	{"IP_MULTICAST_LOOP", unix.SOL_IP, unix.IP_MULTICAST_LOOP, anySocket},
	{"IP_MULTICAST_ALL", unix.SOL_IP, unix.IP_MULTICAST_ALL, anySocket},
	{"IP_MULTICAST_IF", unix.SOL_IP, unix.IP_MULTICAST_IF, datagrams},

	{"IPV6_TCLASS", unix.SOL_IPV6, unix.IPV6_TCLASS, anySocket},
	{"IPV6_UNICAST_HOPS", unix.SOL_IPV6, unix.IPV6_UNICAST_HOPS, anySocket},
	{"IPV6_MINHOPCOUNT", unix.SOL_IPV6, unix.IPV6_MINHOPCOUNT, anySocket},
	{"IPV6_TRANSPARENT", unix.SOL_IPV6, unix.IPV6_TRANSPARENT, anySocket},
	{"IPV6_MTU_DISCOVER", unix.SOL_IPV6, unix.IPV6_MTU_DISCOVER, anySocket},
	{"IPV6_DONTFRAG", unix.SOL_IPV6, unix.IPV6_DONTFRAG, anySocket},
	{"IPV6_AUTOFLOWLABEL", unix.SOL_IPV6, unix.IPV6_AUTOFLOWLABEL, anySocket},
	{"IPV6_ADDR_PREFERENCES", unix.SOL_IPV6, unix.IPV6_ADDR_PREFERENCES, anySocket},
	{"IPV6_FLOWINFO_SEND", unix.SOL_IPV6, 33, anySocket},
	{"IPV6_HOPOPTS", unix.SOL_IPV6, unix.IPV6_HOPOPTS, anySocket},
	{"IPV6_DSTOPTS", unix.SOL_IPV6, unix.IPV6_DSTOPTS, anySocket},
	{"IPV6_RTHDRDSTOPTS", unix.SOL_IPV6, unix.IPV6_RTHDRDSTOPTS, anySocket},
	{"IPV6_RTHDR", unix.SOL_IPV6, unix.IPV6_RTHDR, anySocket},
	{"IPV6_RECVERR", unix.SOL_IPV6, unix.IPV6_RECVERR, anySocket},
	{"IPV6_RECVERR_RFC4884", unix.SOL_IPV6, unix.IPV6_RECVERR_RFC4884, anySocket},
	{"IPV6_RECVTCLASS", unix.SOL_IPV6, unix.IPV6_RECVTCLASS, anySocket},
	{"IPV6_RECVHOPLIMIT", unix.SOL_IPV6, unix.IPV6_RECVHOPLIMIT, anySocket},
	{"IPV6_FLOWINFO", unix.SOL_IPV6, 11, anySocket},
	{"IPV6_RECVHOPOPTS", unix.SOL_IPV6, unix.IPV6_RECVHOPOPTS, anySocket},
	{"IPV6_RECVDSTOPTS", unix.SOL_IPV6, unix.IPV6_RECVDSTOPTS, anySocket},
	{"IPV6_RECVRTHDR", unix.SOL_IPV6, unix.IPV6_RECVRTHDR, anySocket},
	{"IPV6_RECVPATHMTU", unix.SOL_IPV6, unix.IPV6_RECVPATHMTU, anySocket},
	{"IPV6_RECVORIGDSTADDR", unix.SOL_IPV6, unix.IPV6_RECVORIGDSTADDR, anySocket},
	{"IPV6_RECVFRAGSIZE", unix.SOL_IPV6, unix.IPV6_RECVFRAGSIZE, anySocket},
	{"IPV6_2292PKTINFO", unix.SOL_IPV6, unix.IPV6_2292PKTINFO, anySocket},
	{"IPV6_2292HOPLIMIT", unix.SOL_IPV6, unix.IPV6_2292HOPLIMIT, anySocket},
	{"IPV6_2292HOPOPTS", unix.SOL_IPV6, unix.IPV6_2292HOPOPTS, anySocket},
	{"IPV6_2292DSTOPTS", unix.SOL_IPV6, unix.IPV6_2292DSTOPTS, anySocket},
	{"IPV6_2292RTHDR", unix.SOL_IPV6, unix.IPV6_2292RTHDR, anySocket},
	{"IPV6_MTU", unix.SOL_IPV6, unix.IPV6_MTU, anySocket},
	{"IPV6_PKTINFO", unix.SOL_IPV6, unix.IPV6_PKTINFO, anySocket},
	{"IPV6_ROUTER_ALERT", unix.SOL_IPV6, unix.IPV6_ROUTER_ALERT, anySocket},
	{"IPV6_ROUTER_ALERT_ISOLATE", unix.SOL_IPV6, unix.IPV6_ROUTER_ALERT_ISOLATE, anySocket},
	{"IPV6_MULTICAST_HOPS", unix.SOL_IPV6, unix.IPV6_MULTICAST_HOPS, datagrams},
	{"IPV6_MULTICAST_LOOP", unix.SOL_IPV6, unix.IPV6_MULTICAST_LOOP, anySocket},
	{"IPV6_MULTICAST_ALL", unix.SOL_IPV6, unix.IPV6_MULTICAST_ALL, anySocket},
	{"IPV6_CHECKSUM", unix.SOL_RAW, unix.IPV6_CHECKSUM, anySocket}, // SOL_IPV6 refuses it for ICMPv6

	{"TCP_USER_TIMEOUT", unix.SOL_TCP, unix.TCP_USER_TIMEOUT, anySocket},
	{"TCP_CONGESTION", unix.SOL_TCP, unix.TCP_CONGESTION, anySocket},
	{"TCP_NOTSENT_LOWAT", unix.SOL_TCP, unix.TCP_NOTSENT_LOWAT, anySocket},
	{"TCP_INQ", unix.SOL_TCP, unix.TCP_INQ, anySocket},
	{"TCP_SYNCNT", unix.SOL_TCP, unix.TCP_SYNCNT, anySocket},
	{"TCP_LINGER2", unix.SOL_TCP, unix.TCP_LINGER2, anySocket},
	{"TCP_THIN_LINEAR_TIMEOUTS", unix.SOL_TCP, unix.TCP_THIN_LINEAR_TIMEOUTS, anySocket},
	{"TCP_SAVE_SYN", unix.SOL_TCP, unix.TCP_SAVE_SYN, anySocket},
	{"TCP_TX_DELAY", unix.SOL_TCP, unix.TCP_TX_DELAY, anySocket},
	{"TCP_RTO_MAX_MS", unix.SOL_TCP, 44, anySocket},
	{"TCP_RTO_MIN_US", unix.SOL_TCP, 45, anySocket},
	{"TCP_DELACK_MAX_US", unix.SOL_TCP, 46, anySocket},
	{"TCP_DEFER_ACCEPT", unix.SOL_TCP, unix.TCP_DEFER_ACCEPT, anySocket},
	{"TCP_MAXSEG", unix.SOL_TCP, unix.TCP_MAXSEG, unconnected},
	{"TCP_WINDOW_CLAMP", unix.SOL_TCP, unix.TCP_WINDOW_CLAMP, anySocket},
	{"TCP_FASTOPEN", unix.SOL_TCP, unix.TCP_FASTOPEN, unconnected},
	{"TCP_FASTOPEN_KEY", unix.SOL_TCP, unix.TCP_FASTOPEN_KEY, unconnected},
	{"TCP_FASTOPEN_CONNECT", unix.SOL_TCP, unix.TCP_FASTOPEN_CONNECT, unconnected},
	{"TCP_FASTOPEN_NO_COOKIE", unix.SOL_TCP, unix.TCP_FASTOPEN_NO_COOKIE, unconnected},

	{"UDP_SEGMENT", unix.SOL_UDP, unix.UDP_SEGMENT, anySocket},
	{"UDP_GRO", unix.SOL_UDP, unix.UDP_GRO, anySocket},
	{"UDP_CORK", unix.SOL_UDP, unix.UDP_CORK, anySocket},
	{"UDP_ENCAP", unix.SOL_UDP, unix.UDP_ENCAP, anySocket},
	{"UDP_NO_CHECK6_TX", unix.SOL_UDP, unix.UDP_NO_CHECK6_TX, anySocket},
	{"UDP_NO_CHECK6_RX", unix.SOL_UDP, unix.UDP_NO_CHECK6_RX, anySocket},
	{"UDPLITE_SEND_CSCOV", unix.SOL_UDP, 10, anySocket},
	{"UDPLITE_RECV_CSCOV", unix.SOL_UDP, 11, anySocket},

	{"NETLINK_PKTINFO", unix.SOL_NETLINK, unix.NETLINK_PKTINFO, anySocket},
	{"NETLINK_BROADCAST_ERROR", unix.SOL_NETLINK, unix.NETLINK_BROADCAST_ERROR, anySocket},
	{"NETLINK_NO_ENOBUFS", unix.SOL_NETLINK, unix.NETLINK_NO_ENOBUFS, anySocket},
	{"NETLINK_CAP_ACK", unix.SOL_NETLINK, unix.NETLINK_CAP_ACK, anySocket},
	{"NETLINK_EXT_ACK", unix.SOL_NETLINK, unix.NETLINK_EXT_ACK, anySocket},
	{"NETLINK_GET_STRICT_CHK", unix.SOL_NETLINK, unix.NETLINK_GET_STRICT_CHK, anySocket},
	{"NETLINK_LISTEN_ALL_NSID", unix.SOL_NETLINK, unix.NETLINK_LISTEN_ALL_NSID, anySocket},

	{"PACKET_TX_HAS_OFF", unix.SOL_PACKET, unix.PACKET_TX_HAS_OFF, anySocket},
	{"PACKET_QDISC_BYPASS", unix.SOL_PACKET, unix.PACKET_QDISC_BYPASS, anySocket},
	{"PACKET_IGNORE_OUTGOING", unix.SOL_PACKET, unix.PACKET_IGNORE_OUTGOING, anySocket},
	{"PACKET_VNET_HDR_SZ", unix.SOL_PACKET, unix.PACKET_VNET_HDR_SZ, anySocket},
}

// hiddenOptions are the options whose setting getsockopt does not return. The members lead from the kernel's struct
// sock to the setting.
var hiddenOptions = map[string][]string{
	"SO_INQ":            {"unix_sock.recvmsg_inq"},
	"SO_RIGHTS_NOTRUNC": {"unix_sock.scm_rights_notrunc"},
	"IPV6_MTU":          {"inet_sock.pinet6", "ipv6_pinfo.frag_size"},
	"IPV6_PKTINFO":      {"inet_sock.pinet6", "ipv6_pinfo.sticky_pktinfo"},
	"TCP_MAXSEG":        {"tcp_sock.rx_opt.user_mss"}, // getsockopt returns an estimate, which IP options change
}

// interfaceOption is an option of datagram sockets whose value is the index of a network interface.
type interfaceOption struct {
	name          string
	level, number int
	bigEndian     bool
}

// multicastInterface takes a struct ip_mreqn, of which getsockopt returns only the address.
var multicastInterface = interfaceOption{"IP_MULTICAST_IF", unix.SOL_IP, unix.IP_MULTICAST_IF, false}

var interfaceOptions = []interfaceOption{
	multicastInterface,
	{"IP_UNICAST_IF", unix.SOL_IP, unix.IP_UNICAST_IF, true},
	{"IPV6_UNICAST_IF", unix.SOL_IPV6, unix.IPV6_UNICAST_IF, true},
	{"IPV6_MULTICAST_IF", unix.SOL_IPV6, unix.IPV6_MULTICAST_IF, false},
}
