package process

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// gone reports whether an error only says that a running process has closed the descriptor or has exited.
func (c *checker) gone(err error) bool {
	if c.frozen {
		return false
	}
	return errors.Is(err, unix.EBADF) || errors.Is(err, unix.ESRCH) || errors.Is(err, unix.ENOTSOCK)
}

// checkUnixSockets finds the unix sockets that a restore would give wrong credentials or a wrong sender.
func (c *checker) checkUnixSockets() error {
	namedSenders := map[uint32]bool{} // sockets to which a socket with an address is connected
	for _, s := range c.unix {
		namedSenders[s.peer] = namedSenders[s.peer] || s.name != ""
	}
	for _, s := range c.unix {
		holders := c.holders[s.link()]
		if len(holders) == 0 || s.listens() {
			continue
		}
		if !s.unread && !c.isOddPair(s) {
			continue
		}
		h := holders[0]
		err := h.with(func(fd int) error {
			if c.isOddPair(s) {
				peer, err := c.peerOf(fd)
				peerIsUser := peer != nil && !peer.isRoot()
				if err != nil || peerIsUser {
					c.lasting(h.task, "it has bound or reconnected one end of a datagram socket pair, "+
						"which would get other peer credentials", offline)
				}
			}
			if !s.unread {
				return nil
			}
			return c.checkQueue(h, fd, s.datagram() && !c.unix.paired(s), namedSenders[s.inode])
		})
		if err != nil && !c.gone(err) {
			return fmt.Errorf("process %d: %w", h.inner, err)
		}
	}
	if err := c.checkEmptyMessages(); err != nil {
		return err
	}
	if err := c.checkUnaccepted(); err != nil {
		return err
	}
	return c.checkUnixPending()
}

// isOddPair reports whether a datagram socket, if socketpair has made it, cannot be replaced by a new pair.
func (in *inventory) isOddPair(s *unixSocket) bool {
	if !s.datagram() {
		return false
	}
	if in.unix.paired(s) {
		return s.hasPath() || in.unix[s.peer].hasPath()
	}
	return s.peer != 0 || s.name != ""
}

func (c *checker) ownedByRoot(fd int) bool {
	var st unix.Stat_t
	if unix.Fstat(fd, &st) != nil {
		return false
	}
	uid, _ := c.innerID(st.Uid)
	gid, _ := c.innerID(st.Gid)
	return uid == 0 && gid == 0
}

// checkQueue inspects the unread messages of a unix socket. CRIU sends all of them again from one socket of its choice,
// which matters if anyone may send. Of the state of files in transit, only locks and owners are kept.
func (c *checker) checkQueue(h holder, fd int, anyoneMaySend, namedSender bool) error {
	info, err := proc.ReadFields("/proc/self/fdinfo/" + strconv.Itoa(fd))
	if err != nil {
		return err
	}
	if !anyoneMaySend && info.Word("scm_fds") == "0" {
		return nil
	}

	return c.peek(fd, func(rights []int, sender string) {
		showsAddress := sender != "" && sender != "@"
		senderHasAddress := namedSender || showsAddress
		if anyoneMaySend && senderHasAddress {
			c.transient(h.task, "it has unread datagrams on a unix socket, whose sender address would change")
		}
		for _, right := range rights {
			if what := c.unkeptInTransit(right, h); what != "" {
				c.transient(h.task, "it has not yet received "+what+" that was sent to it, which cannot be kept")
			}
		}
	})
}

// peek visits the unread messages of a socket. In a running container it visits only the first one: going further
// changes SO_PEEK_OFF.
func (c *checker) peek(fd int, visit func(rights []int, sender string)) (err error) {
	offset, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_PEEK_OFF)
	if err != nil {
		return err
	}
	if !c.frozen && offset >= 0 {
		return nil
	}

	if c.frozen {
		if err := unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_PEEK_OFF, 0); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_PEEK_OFF, offset)) }()
	}
	// A read that ends within a message would show its descriptors again in the next one.
	queued, _ := unix.IoctlGetUint32(fd, unix.SIOCINQ)
	buf := make([]byte, min(max(queued, 64<<10), 16<<20))
	for {
		n, rights, sender, err := receive(fd, buf, unix.MSG_PEEK)
		if err == unix.EAGAIN || err == unix.ECONNRESET {
			return nil
		}
		if err != nil {
			return err
		}
		visit(rights, sender)
		closeAll(rights)
		if n == 0 || !c.frozen {
			return nil
		}
	}
}

// checkSockets finds the settings and the pending state of sockets that would be lost, and sockets that the container's
// firewall would take for root's.
func (c *checker) checkSockets() error {
	var userSocket *task
	extraMemory := map[string]*task{} // TCP sockets that may have MD5 keys
	for _, t := range c.tasks {
		for _, d := range t.descriptors {
			if !d.IsSocket() || !c.isFirstHolder(t, d) {
				continue
			}
			err := t.withFile(d.FD, func(fd int) error {
				if c.unixSocketOf(d) == nil {
					c.checkSocketNetwork(t, fd)
				}
				k, err := kindOf(fd)
				if err != nil {
					return err
				}
				c.checkUnknownOptions(t, fd, k)
				if k.hasQueues() {
					err = c.checkPending(t, d, fd)
				}
				if k.family == unix.AF_NETLINK && k.protocol == unix.NETLINK_NETFILTER {
					err = c.checkNetfilter(t, d, fd)
				} else if k.family == unix.AF_NETLINK {
					err = c.checkNetlink(t, d, fd)
				}
				if err != nil || !k.isIP() {
					return err
				}
				if userSocket == nil && !c.ownedByRoot(fd) {
					if listens, _ := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_ACCEPTCONN); listens == 0 {
						userSocket = t
					}
				}
				if k.isTCP() && c.checkTCP(t, fd) {
					extraMemory[d.Target] = t
				}
				return nil
			})
			if err != nil && !c.gone(err) {
				return fmt.Errorf("process %d: %w", t.inner, err)
			}
		}
	}
	if userSocket != nil && firewallMatchesOwners(c.init()) {
		c.lasting(userSocket, "the container's firewall has rules for socket owners (-m owner, skuid, skgid), "+
			"and they would take its restored sockets for root's", offline)
	}
	if len(extraMemory) == 0 {
		return nil
	}
	for _, member := range c.members("net") {
		signed, err := signedSockets(member)
		if err != nil {
			return err
		}
		for _, link := range signed {
			if t := extraMemory[link]; t != nil {
				c.lasting(t, "it has a socket with TCP-MD5 keys, which a checkpoint would drop", offline)
			}
		}
	}
	return nil
}

// checkTCP finds kernel TLS and TCP-AO. It reports whether the socket has memory for options, as MD5 keys need.
func (c *checker) checkTCP(t *task, fd int) bool {
	var buf [64]byte
	if name, _ := getOption(fd, unix.SOL_TCP, unix.TCP_ULP, buf[:]); len(name) > 0 {
		c.lasting(t, "it has a TCP socket that uses "+unix.ByteSliceToString(name)+" in the kernel, "+
			"which a checkpoint would drop", offline)
	}
	memory, _ := getOption(fd, unix.SOL_SOCKET, unix.SO_MEMINFO, buf[:])
	if len(memory) < 4*(unix.SK_MEMINFO_OPTMEM+1) ||
		binary.NativeEndian.Uint32(memory[4*unix.SK_MEMINFO_OPTMEM:]) == 0 {
		return false
	}
	const tcpAOInfo = 40
	if _, err := getOption(fd, unix.SOL_TCP, tcpAOInfo, make([]byte, 48)); err == nil {
		c.lasting(t, "it has a socket with TCP-AO keys, which a checkpoint would drop", offline)
	}
	return true
}

// signedSockets returns the links of the TCP sockets that have MD5 keys.
func signedSockets(t *task) (links []string, err error) {
	const infoAttr, md5Attr, header, inode = 2, 18, 72, 68 // see struct inet_diag_msg
	for _, family := range []byte{unix.AF_INET, unix.AF_INET6} {
		request := make([]byte, 56) // struct inet_diag_req_v2
		request[0] = family
		request[1] = unix.IPPROTO_TCP
		request[2] = 1 << (infoAttr - 1)
		binary.NativeEndian.PutUint32(request[4:], ^uint32(0)) // all states
		err := dump(t, unix.NETLINK_SOCK_DIAG, unix.SOCK_DIAG_BY_FAMILY, request, func(m []byte) error {
			if attribute(m, header, md5Attr) != nil {
				links = append(links, fmt.Sprintf("socket:[%d]", binary.NativeEndian.Uint32(m[inode:])))
			}
			return nil
		})
		if err != nil {
			return nil, fmt.Errorf("failed to list the TCP sockets: %w", err)
		}
	}
	return links, nil
}

// firewallMatchesOwners reports whether a rule of nftables tests who has created a socket. The kernel takes that from
// credentials that nothing can change.
func firewallMatchesOwners(t *task) (matches bool) {
	const header = 4 // struct nfgenmsg
	const get = unix.NFNL_SUBSYS_NFTABLES<<8 | unix.NFT_MSG_GETRULE
	// The request fails if the kernel has no nftables.
	_ = dump(t, unix.NETLINK_NETFILTER, get, make([]byte, header), func(rule []byte) error {
		for _, expression := range attributes(attribute(rule, header, unix.NFTA_RULE_EXPRESSIONS), 0) {
			matches = matches || testsOwner(expression)
		}
		return nil
	})
	return matches
}

func testsOwner(expression []byte) bool {
	data := attribute(expression, 0, unix.NFTA_EXPR_DATA)
	switch strings.TrimRight(string(attribute(expression, 0, unix.NFTA_EXPR_NAME)), "\x00") {
	case "match":
		return bytes.Equal(attribute(data, 0, unix.NFTA_MATCH_NAME), []byte("owner\x00"))
	case "meta":
		key := attribute(data, 0, unix.NFTA_META_KEY)
		owners := []uint32{unix.NFT_META_SKUID, unix.NFT_META_SKGID}
		return len(key) == 4 && slices.Contains(owners, binary.BigEndian.Uint32(key))
	}
	return false
}

// attribute returns the value of the first netlink attribute of a type.
func attribute(b []byte, header int, want uint16) []byte {
	for kind, value := range attributes(b, header) {
		if kind == want {
			return value
		}
	}
	return nil
}
