#!/bin/sh
# nftables 1.0.6 on Linux 7.3: the statement "tcp flags set" is accepted, but ends its rule for every packet and changes
# nothing. Other fields of the header, such as the window, can be set.
#
# Observed output, for one SYN:
#   tcp dport 9 tcp flags set syn counter packets 0 bytes 0
#   tcp dport 9 tcp window set 5 counter packets 1 bytes 60
#
# Needs root, nft, ip, bash and unshare.
set -eu
seen=$(unshare --net sh -ec '
	ip link set lo up
	nft "table ip t { chain o { type filter hook output priority 0
		tcp dport 9 tcp flags set syn counter; tcp dport 9 tcp window set 5 counter; }; }"
	bash -c "</dev/tcp/127.0.0.1/9" 2>/dev/null || true
	nft list ruleset | grep -o "tcp dport.*"')
echo "$seen"
echo "$seen" | grep -q "flags set syn counter packets 0"
echo "$seen" | grep -q "window set 5 counter packets 1"
