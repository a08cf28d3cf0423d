// The states of sockets. states.c includes this file.
#include <arpa/inet.h>
#include <errno.h>
#include <net/if.h>
#include <netinet/tcp.h>
#include <linux/filter.h>
#include <linux/if_packet.h>
#include <linux/netfilter/nf_tables.h>
#include <linux/netfilter/nfnetlink.h>
#include <linux/netfilter/nfnetlink_log.h>
#include <linux/netfilter/nfnetlink_queue.h>
#include <linux/netlink.h>
#include <linux/net_tstamp.h>
#include <poll.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/resource.h>
#include <sys/timerfd.h>

// Each state is a function that calls next_state() where the checkpoints happen.
static void (**remaining_states)(void);

static void next_state(void) {
	if (*remaining_states) (*remaining_states++)();
	else await_checkpoints();
}

static int set_int(int fd, int level, int option, int value) {
	return setsockopt(fd, level, option, &value, sizeof value);
}

typedef union {
	struct sockaddr any;
	struct sockaddr_in v4;
	struct sockaddr_in6 v6;
} ip_address;

// A link-local address belongs to link0.
static ip_address ip(const char *text, int port) {
	ip_address a = {.v6 = {AF_INET6, htons(port)}};
	if (inet_pton(AF_INET, text, &a.v4.sin_addr)) a.v4.sin_family = AF_INET;
	else if (inet_pton(AF_INET6, text, &a.v6.sin6_addr) && text[0] == 'f') a.v6.sin6_scope_id = if_nametoindex("link0");
	return a;
}

static int at_ip(typeof(bind) call, int fd, ip_address a) {
	if (call(fd, &a.any, sizeof a)) finish(strerror(errno));
	return fd;
}

static ip_address name_of(int fd) {
	ip_address a = {};
	getsockname(fd, &a.any, &(socklen_t){sizeof a});
	return a;
}

static int has_name(int fd, ip_address want) {
	ip_address have = name_of(fd);
	return !memcmp(&have, &want, sizeof have);
}

static int readable(int fd) { return poll(&(struct pollfd){fd, POLLIN}, 1, 20000) == 1; }

static int listening(ip_address a) {
	int fd = at_ip(bind, socket(a.any.sa_family, SOCK_STREAM, 0), a);
	CHECK(listen(fd, 9) == 0);
	return fd;
}

// Returns the client, and stores the server in *other.
static int tcp_pair(ip_address a, int *other) {
	int listener = listening(a), client = at_ip(connect, socket(a.any.sa_family, SOCK_STREAM, 0), name_of(listener));
	*other = accept(listener, NULL, NULL);
	close(listener);
	return client;
}

enum { KINDS = 13 };

// Returns a new socket of a kind, and stores a second one that it needs in *other.
static int socket_of_kind(int kind, int *other) {
	ip_address local = ip(kind % 2 ? "::1" : "127.0.0.1", 0);
	int family = local.any.sa_family, pair[2];
	switch (kind / 2) {
	case 0: return socket(family, SOCK_DGRAM, 0);
	case 1: return socket(family, SOCK_RAW, 253);
	case 2: return listening(local);
	case 3: return tcp_pair(local, other);
	case 4: return socket(kind % 2 ? AF_NETLINK : AF_PACKET, SOCK_RAW, 0);
	case 5: socketpair(AF_UNIX, kind % 2 ? SOCK_STREAM : SOCK_DGRAM, 0, pair); *other = pair[1]; return pair[0];
	}
	return socket(AF_INET6, SOCK_RAW, IPPROTO_ICMPV6);
}

static long get_int(int fd, int level, int option) {
	int value[64] = {};
	return getsockopt(fd, level, option, value, &(socklen_t){sizeof *value}) ? -1L << 32 : *value;
}

static int is_no_setting(int level, int option) {
	const int peer_pidfd = 77, udp_cork = 1;
	int of_firewall = (option >= 64 && level == SOL_IP) || (option >= 80 && level == SOL_IPV6);
	int of_repair = level == SOL_TCP && ((option >= TCP_REPAIR && option <= TCP_QUEUE_SEQ) || option == TCP_TIMESTAMP);
	return of_firewall || of_repair || (level == SOL_TCP && option == TCP_QUICKACK) ||
	       (level == IPPROTO_UDP && option == udp_cork) || (level == SOL_IPV6 && option == IPV6_ADDRFORM) ||
	       (level == SOL_SOCKET && (option == SO_BINDTODEVICE || option == SO_BINDTOIFINDEX || option == peer_pidfd));
}

// Before Linux 6.16, IP and packet sockets accept these options, which do nothing there.
static int has_no_effect(int fd, int level, int option) {
	if (level != SOL_SOCKET || (option != SO_PASSCRED && option != SO_PASSSEC)) return 0;
	long family = get_int(fd, SOL_SOCKET, SO_DOMAIN);
	return family != AF_UNIX && family != AF_NETLINK;
}

// Sets every option that this kernel has, each on its own socket.
static void every_option(void) {
	static struct { int kind, fd, level, option; long value; } set[2000];
	const int levels[] = {SOL_SOCKET, SOL_IP, SOL_IPV6, SOL_TCP, IPPROTO_UDP, SOL_RAW, SOL_PACKET, SOL_NETLINK};
	const int values[] = {3072, 7, 1, 0, 2};
	int count = 0;
	for (int kind = 0; kind < KINDS; kind++) {
		int other = -1, fd = socket_of_kind(kind, &other);
		for (int i = 0; i < 8 * 128; i++) {
			int level = levels[i / 128], option = i % 128;
			int skipped = is_no_setting(level, option) || has_no_effect(fd, level, option);
			long first = skipped ? -1L << 32 : get_int(fd, level, option);
			for (int j = 0; j < 5 && first != -1L << 32; j++) {
				if (set_int(fd, level, option, values[j]) || get_int(fd, level, option) == first) continue;
				set[count++] = (typeof(*set)){kind, fd, level, option, get_int(fd, level, option)};
				fd = socket_of_kind(kind, &other);
				break;
			}
		}
	}
	CHECK(count > 500);
	next_state();
	char changed[4096] = "";
	for (int i = 0; i < count && strlen(changed) < 4000; i++) {
		long now = get_int(set[i].fd, set[i].level, set[i].option);
		if (now != set[i].value)
			sprintf(changed + strlen(changed), "option %d:%d of kind %d is %ld, not %ld; ", set[i].level,
				set[i].option, set[i].kind, now, set[i].value);
	}
	if (*changed) finish(changed);
}

// getsockopt does not show these.
static void hidden_options(void) {
	char large[2000] = {}, key[16] = "fast open", got[16];
	int small = at_ip(connect, socket(AF_INET6, SOCK_DGRAM, 0), ip("::1", 9));
	CHECK(set_int(small, SOL_IPV6, IPV6_MTU, 1280) == 0 && set_int(small, SOL_IPV6, IPV6_DONTFRAG, 1) == 0);
	int listener = listening(ip("127.0.0.1", 0));
	CHECK(setsockopt(listener, SOL_IP, IP_OPTIONS, "\1\1\1\1", 4) == 0);
	CHECK(setsockopt(listener, SOL_TCP, TCP_FASTOPEN_KEY, key, sizeof key) == 0);
	struct ipv6_mreq anycast = {ip("fe80::99", 0).v6.sin6_addr, if_nametoindex("link0")};
	CHECK(setsockopt(small, SOL_IPV6, IPV6_JOIN_ANYCAST, &anycast, sizeof anycast) == 0);
	const int unix_inq = 84; // SO_INQ, since Linux 6.17
	int pair[2], counts = socketpair(AF_UNIX, SOCK_STREAM, 0, pair) == 0 && set_int(pair[0], SOL_SOCKET, unix_inq, 1) == 0;
	next_state();
	struct msghdr message = {NULL, 0, &(struct iovec){got, 1}, 1, large, sizeof large};
	CHECK(write(pair[1], "ab", 2) == 2 && recvmsg(pair[0], &message, 0) == 1 && (message.msg_controllen > 0) == counts);
	CHECK(write(small, large, sizeof large) < 0 && errno == EMSGSIZE);
	CHECK(getsockopt(listener, SOL_TCP, TCP_FASTOPEN_KEY, got, &(socklen_t){16}) == 0 && !memcmp(key, got, 16));
	CHECK(setsockopt(small, SOL_IPV6, IPV6_LEAVE_ANYCAST, &anycast, sizeof anycast) == 0);
}

static void set_keepalive_time(int seconds) {
	int file = open("/proc/sys/net/ipv4/tcp_keepalive_time", O_WRONLY);
	CHECK(dprintf(file, "%d", seconds) > 0 && close(file) == 0);
}

// One socket follows the sysctl. The other has chosen the default of a new namespace.
static void default_options(void) {
	int follower = listening(ip("127.0.0.1", 0)), chooser = listening(ip("127.0.0.1", 0));
	int usual = get_int(chooser, SOL_TCP, TCP_KEEPIDLE);
	CHECK(set_int(chooser, SOL_TCP, TCP_KEEPIDLE, usual) == 0);
	set_keepalive_time(77);
	int reserves = set_int(socket(AF_INET, SOCK_STREAM, 0), SOL_SOCKET, SO_RESERVE_MEM, 1);
	next_state();
	CHECK(set_int(socket(AF_INET, SOCK_STREAM, 0), SOL_SOCKET, SO_RESERVE_MEM, 1) == reserves);
	set_keepalive_time(88);
	CHECK(get_int(follower, SOL_TCP, TCP_KEEPIDLE) == 88 && get_int(chooser, SOL_TCP, TCP_KEEPIDLE) == usual);
}

static void odd_addresses(void) {
	char byte;
	int server, client = tcp_pair(ip("fe80::1", 0), &server);
	int closing, closed = tcp_pair(ip("fe80::1", 0), &closing);
	CHECK(shutdown(closed, SHUT_WR) == 0);
	int multicast = at_ip(bind, socket(AF_INET6, SOCK_DGRAM, 0), ip("ff02::5", 5));
	int foreign = socket(AF_INET, SOCK_DGRAM, 0), broadcast = socket(AF_INET, SOCK_DGRAM, 0);
	int portless = socket(AF_INET, SOCK_STREAM, 0);
	CHECK(set_int(foreign, SOL_IP, IP_FREEBIND, 1) == 0 && set_int(broadcast, SOL_SOCKET, SO_BROADCAST, 1) == 0);
	CHECK(set_int(portless, SOL_IP, IP_BIND_ADDRESS_NO_PORT, 1) == 0);
	at_ip(bind, foreign, ip("192.0.2.1", 7));
	at_ip(connect, broadcast, ip("127.255.255.255", 7));
	at_ip(bind, portless, ip("127.0.0.7", 0));
	int ping = at_ip(bind, socket(AF_INET, SOCK_DGRAM, IPPROTO_ICMP), ip("127.0.0.8", 77));
	int icmp = at_ip(bind, socket(AF_INET, SOCK_RAW, IPPROTO_ICMP), ip("127.0.0.9", 0));
	int raw = at_ip(connect, socket(AF_INET, SOCK_RAW, 252), ip("127.0.0.1", 0));
	int raw6 = at_ip(connect, socket(AF_INET6, SOCK_RAW, 252), ip("fe80::1", 0));
	next_state();
	CHECK(write(client, "a", 1) == 1 && readable(server) && read(server, &byte, 1) == 1);
	CHECK(readable(closing) && read(closing, &byte, 1) == 0);
	CHECK(has_name(multicast, ip("ff02::5", 5)) && has_name(foreign, ip("192.0.2.1", 7)));
	CHECK(get_int(foreign, SOL_IP, IP_TRANSPARENT) == 0 && write(broadcast, "a", 1) == 1);
	CHECK(has_name(portless, ip("127.0.0.7", 0)) && has_name(ping, ip("127.0.0.8", 77)));
	CHECK(has_name(icmp, ip("127.0.0.9", IPPROTO_ICMP)));
	CHECK(write(raw, "a", 1) == 1 && write(raw6, "a", 1) == 1);
}

// The receive buffers shrink after the windows were offered, so both ends drop segments and close their windows.
static void full_connections(void) {
	enum { ENDS = 64 };
	static char data[30000];
	const int sizes[] = {100, 1000, 4096, sizeof data};
	int ends[ENDS];
	for (int i = 0; i < ENDS; i += 2) {
		ends[i] = tcp_pair(ip("127.0.0.1", 0), &ends[i + 1]);
		for (int j = i; j < i + 2; j++) {
			set_int(ends[j], SOL_TCP, TCP_NODELAY, i / 2 % 2);
			set_int(ends[j], SOL_SOCKET, SO_SNDBUF, 200000);
			set_int(ends[j], SOL_SOCKET, SO_RCVBUF, 8000);
		}
		for (int j = 0; j < 6; j++)
			while (send(ends[i + j % 2], data, sizes[i / 2 % 4], MSG_DONTWAIT) > 0) continue;
	}
	next_state();
	for (int i = 0; i < ENDS; i++) CHECK(read(ends[i], data, 1) == 1);
}

// Sends a netfilter request, whose attributes are given as bytes.
static void tell_firewall(int fd, int type, int resource, const char *attributes, int size) {
	struct { struct nlmsghdr header; struct nfgenmsg family; char body[64]; } m[3] = {};
	char batch[sizeof m];
	int types[] = {NFNL_MSG_BATCH_BEGIN, type, NFNL_MSG_BATCH_END}, length = 0;
	for (int i = 0; i < 3; i++) {
		if (i != 1 && NFNL_SUBSYS_ID(type) != NFNL_SUBSYS_NFTABLES) continue;
		m[i].header = (struct nlmsghdr){20 + (i == 1 ? size : 0), types[i], NLM_F_REQUEST | (i == 1 ? NLM_F_ACK : 0)};
		m[i].family = (struct nfgenmsg){AF_INET, 0, htons(i == 1 ? resource : NFNL_SUBSYS_NFTABLES)};
		memcpy(m[i].body, attributes, size);
		memcpy(batch + length, &m[i], m[i].header.nlmsg_len);
		length += m[i].header.nlmsg_len;
	}
	CHECK(write(fd, batch, length) == length && read(fd, batch, sizeof batch) > 0);
	errno = -((struct nlmsgerr *)NLMSG_DATA(batch))->error;
}

#define TELL_FIREWALL(fd, subsystem, type, resource, attributes) \
	(tell_firewall(fd, NFNL_SUBSYS_##subsystem << 8 | type, resource, attributes, sizeof attributes - 1), errno)
#define BIND "\x08\0\1\0\1\0\0\0"
#define TABLE(flags) "\x08\0\1\0own\0\x08\0\2\0\0\0\0" flags

static int netfilter_socket(void) { return socket(AF_NETLINK, SOCK_RAW, NETLINK_NETFILTER); }

static void netlink_bindings(void) {
	int log = netfilter_socket(), owner = netfilter_socket(), member = socket(AF_NETLINK, SOCK_RAW, NETLINK_ROUTE);
	int client = socket(AF_NETLINK, SOCK_RAW, NETLINK_ROUTE);
	struct sockaddr_nl peer = {AF_NETLINK};
	CHECK(connect(client, (void *)&peer, sizeof peer) == 0);
	CHECK(set_int(member, SOL_NETLINK, NETLINK_ADD_MEMBERSHIP, 34) == 0);
	// Group 7 delivers each packet at once, with a sequence number.
	CHECK(TELL_FIREWALL(log, ULOG, NFULNL_MSG_CONFIG, 7, BIND "\x08\0\5\0\0\0\0\1" "\6\0\6\0\0\1\0\0") == 0);
	int owns = TELL_FIREWALL(owner, NFTABLES, NFT_MSG_NEWTABLE, 0, TABLE("\6")) == 0; // since Linux 6.9
	int sender = at_ip(connect, socket(AF_INET, SOCK_DGRAM, 0), ip("127.0.0.1", 7));
	at_ip(bind, socket(AF_INET, SOCK_DGRAM, 0), ip("127.0.0.1", 7));
	CHECK(write(sender, "unread", 6) == 6 && readable(log));
	next_state();
	unsigned groups[2];
	char packet[999];
	CHECK(getsockopt(member, SOL_NETLINK, NETLINK_LIST_MEMBERSHIPS, groups, &(socklen_t){8}) == 0 && groups[1] == 2);
	CHECK(getpeername(client, (void *)&peer, &(socklen_t){sizeof peer}) == 0 && peer.nl_groups == 0);
	CHECK(write(sender, "logged", 6) == 6);
	int size = recv(log, packet, sizeof packet, MSG_DONTWAIT);
	CHECK(size > 0 && memmem(packet, size, "logged", 6) && memmem(packet, size, (char[]){8, 0, NFULA_SEQ, 0}, 4));
	CHECK(!owns || TELL_FIREWALL(netfilter_socket(), NFTABLES, NFT_MSG_DELTABLE, 0, TABLE("\6")) == EPERM);
}

static void exited_peer(void) {
	int fd = socket(AF_UNIX, SOCK_STREAM, 0), server = bound(SOCK_STREAM, "/exited");
	CHECK(listen(server, 1) == 0);
	if (!fork()) _exit(0); // so that the next PID is not the first free one
	pid_t child = fork();
	if (!child) _exit(at_path(connect, fd, "/exited") < 0);
	int accepted = accept(server, NULL, NULL);
	while (wait(NULL) > 0) continue;
	next_state();
	struct ucred peer;
	CHECK(getsockopt(accepted, SOL_SOCKET, SO_PEERCRED, &peer, &(socklen_t){sizeof peer}) == 0 && peer.pid == child);
}

static int send_descriptor(int fd) {
	int pair[2];
	struct { struct cmsghdr header; int fd; } control = {{CMSG_LEN(sizeof fd), SOL_SOCKET, SCM_RIGHTS}, fd};
	struct msghdr message = {NULL, 0, &(struct iovec){"a", 1}, 1, &control, sizeof control};
	CHECK(socketpair(AF_UNIX, SOCK_STREAM, 0, pair) == 0 && sendmsg(pair[0], &message, 0) == 1 && close(fd) == 0);
	return pair[1];
}

static int receive_descriptor(int queue) {
	char byte;
	struct { struct cmsghdr header; int fd; } control;
	CHECK(recvmsg(queue, &(struct msghdr){NULL, 0, &(struct iovec){&byte, 1}, 1, &control, sizeof control}, 0) == 1);
	return control.fd;
}

// The restore replaces the watched socket, to give it the credentials of its peer.
static void queued_epoll(void) {
	int pair[2], epoll = epoll_create(1);
	struct epoll_event event = {EPOLLIN};
	CHECK(setegid(7) == 0 && socketpair(AF_UNIX, SOCK_STREAM, 0, pair) == 0 && setegid(0) == 0);
	CHECK(epoll_ctl(epoll, EPOLL_CTL_ADD, pair[0], &event) == 0);
	int queue = send_descriptor(epoll);
	next_state();
	epoll = receive_descriptor(queue);
	CHECK(write(pair[1], "a", 1) == 1 && epoll_wait(epoll, &event, 1, 0) == 1);
	CHECK(epoll_ctl(epoll, EPOLL_CTL_DEL, pair[0], NULL) == 0);
}

static void queued_pipe(void) {
	int ends[2];
	struct stat st;
	CHECK(pipe(ends) == 0 && fchown(ends[0], 7, 8) == 0 && close(ends[1]) == 0);
	int queue = send_descriptor(ends[0]);
	next_state();
	CHECK(fstat(receive_descriptor(queue), &st) == 0 && st.st_uid == 7 && st.st_gid == 8);
}

static void kept_sockets(void) {
	CHECK(setrlimit(RLIMIT_NOFILE, &(struct rlimit){2048, 2048}) == 0);
	remaining_states = (typeof(*remaining_states)[]){
		hidden_options, default_options, odd_addresses, full_connections, netlink_bindings, exited_peer,
		queued_epoll, queued_pipe, every_option, NULL,
	};
	next_state();
}

static void used_ring(int version) {
	int fd = socket(AF_PACKET, SOCK_RAW, htons(0x0800));
	struct tpacket_req3 ring = {4096, 4, 2048, 8, 1};
	CHECK(set_int(fd, SOL_PACKET, PACKET_VERSION, version) == 0);
	CHECK(setsockopt(fd, SOL_PACKET, PACKET_RX_RING, &ring, sizeof ring) == 0);
	CHECK(mmap(NULL, 4 * 4096, PROT_READ, MAP_SHARED, fd, 0) != MAP_FAILED);
	CHECK(write(at_ip(connect, socket(AF_INET, SOCK_DGRAM, 0), ip("127.0.0.1", 9)), "a", 1) == 1 && readable(fd));
}

static void refused_sockets(void) {
	// Obstacles of one process with the same text count once.
	if (!fork()) used_ring(TPACKET_V2), creat("/ring", 0644), pause();
	while (access("/ring", F_OK) && access("/result", F_OK)) usleep(1000);
	used_ring(TPACKET_V3);
	CHECK(TELL_FIREWALL(netfilter_socket(), QUEUE, NFQNL_MSG_CONFIG, 3, BIND) == 0);
	CHECK(TELL_FIREWALL(netfilter_socket(), NFTABLES, NFT_MSG_NEWTABLE, 0, TABLE("\2")) == 0);

	int stamped = at_ip(connect, socket(AF_INET, SOCK_DGRAM, 0), ip("127.0.0.1", 9));
	CHECK(set_int(stamped, SOL_SOCKET, SO_TIMESTAMPING, SOF_TIMESTAMPING_TX_SOFTWARE | SOF_TIMESTAMPING_OPT_ID) == 0);
	CHECK(write(stamped, "a", 1) == 1);
	const int flow_labels = 32; // IPV6_FLOWLABEL_MGR, with a struct in6_flowlabel_req that creates a label
	unsigned char lease[32] = {[15] = 1, [19] = 7, [21] = 1, [22] = 1};
	CHECK(setsockopt(socket(AF_INET6, SOCK_DGRAM, 0), SOL_IPV6, flow_labels, lease, sizeof lease) == 0);
	int listener = listening(ip("127.0.0.1", 0));
	CHECK(set_int(listener, SOL_TCP, TCP_SAVE_SYN, 1) == 0);
	at_ip(connect, socket(AF_INET, SOCK_STREAM, 0), name_of(listener));
	CHECK(accept(listener, NULL, NULL) >= 0);
	CHECK(set_int(socket(AF_INET, SOCK_DGRAM, 0), SOL_SOCKET, SO_BINDTOIFINDEX, 999) == 0);
	int balanced = socket(AF_PACKET, SOCK_RAW, htons(0x88b5));
	CHECK(set_int(balanced, SOL_PACKET, PACKET_FANOUT, PACKET_FANOUT_CBPF << 16) == 0);

	int deleted = creat("/deleted", 0644), packets[2];
	CHECK(unlink("/deleted") == 0 && pipe2(packets, O_DIRECT) == 0);
	int epoll = epoll_create(1), moved = eventfd(0, 0); // the set watches it under a number that it no longer has
	CHECK(epoll_ctl(epoll, EPOLL_CTL_ADD, moved, &(struct epoll_event){EPOLLIN}) == 0 && dup(moved) > 0 && !close(moved));
	int refused[] = {epoll, timerfd_create(CLOCK_MONOTONIC, 0), eventfd(0, EFD_SEMAPHORE), deleted, packets[1]};
	for (int i = 0; i < 5; i++) send_descriptor(refused[i]);
	int kept[] = {packets[0], eventfd(0, 0), open("/dev/null", 0), open("/bin/states", 0), memfd_create("kept", 0)};
	for (int i = 0; i < 5; i++) send_descriptor(kept[i]);
	await_checkpoints();
}

// The senders fill their queues until the kernel refuses. Without a limit, that takes about 90 MiB.
static void full_queues(void) {
	enum { connections = 24 };
	static char chunk[1 << 16];
	int listener = listening(ip("127.0.0.1", 0)), receivers[connections];
	long queued[connections] = {0}, all = 0, n;
	for (int i = 0; i < connections; i++) {
		int sender = at_ip(connect, socket(AF_INET, SOCK_STREAM, 0), name_of(listener));
		receivers[i] = accept(listener, NULL, NULL);
		while ((n = send(sender, chunk, sizeof chunk, MSG_DONTWAIT)) > 0) queued[i] += n;
		all += queued[i];
	}
	CHECK(all > 8 << 20 && all < 24 << 20);
	await_checkpoints();
	for (int i = 0; i < connections; i++) {
		while (queued[i] > 0 && (n = read(receivers[i], chunk, sizeof chunk)) > 0) queued[i] -= n;
		CHECK(queued[i] == 0);
	}
}

// The receiver's filter cuts each segment after its first byte, so the sender keeps one that is partly acknowledged.
static void partial_ack(void) {
	char sent[1000], got[sizeof sent];
	for (int i = 0; i < sizeof sent; i++) sent[i] = i % 251;
	int listener = listening(ip("127.0.0.1", 0));
	int sender = at_ip(connect, socket(AF_INET, SOCK_STREAM, 0), name_of(listener));
	int receiver = accept(listener, NULL, NULL);
	enum { header_with_timestamps = 32 };
	struct sock_filter cut = BPF_STMT(BPF_RET, header_with_timestamps + 1);
	CHECK(!setsockopt(receiver, SOL_SOCKET, SO_ATTACH_FILTER, &(struct sock_fprog){1, &cut}, sizeof(struct sock_fprog)));
	CHECK(write(sender, sent, sizeof sent) == sizeof sent);
	CHECK(read(receiver, got, 1) == 1);
	await_checkpoints();
	CHECK(!set_int(receiver, SOL_SOCKET, SO_DETACH_FILTER, 0));
	CHECK(recv(receiver, got + 1, sizeof got - 1, MSG_WAITALL) == sizeof got - 1);
	CHECK(!memcmp(sent, got, sizeof sent));
}
