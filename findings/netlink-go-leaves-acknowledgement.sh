#!/bin/sh
# vishvananda/netlink 1.3.1: LinkByName on a Handle asks for an acknowledgement, but reads only the answer. The
# acknowledgement stays in the socket until the next request, and CRIU refuses a netlink socket with unread data.
#
# Observed output:
#   after LinkByName: 1 sockets with unread messages
#   after LinkList: 0 sockets with unread messages
#
# Needs root and Go.
set -eu
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
cd "$tmp"
cat >main.go <<'GO'
package main

import (
	"fmt"
	"os"
	"strings"
	"syscall"

	"github.com/vishvananda/netlink"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func report(call string) {
	unread := 0
	for _, line := range strings.Split(string(must(os.ReadFile("/proc/net/netlink"))), "\n")[1:] {
		if f := strings.Fields(line); len(f) > 4 && f[4] != "0" {
			unread++
		}
	}
	fmt.Printf("after %s: %d sockets with unread messages\n", call, unread)
}

func main() {
	handle := must(netlink.NewHandle(syscall.NETLINK_ROUTE))
	defer handle.Close()
	must(handle.LinkByName("lo"))
	report("LinkByName")
	must(handle.LinkList())
	report("LinkList")
}
GO
{ go mod init finding && go get github.com/vishvananda/netlink@v1.3.1; } 2>/dev/null
CGO_ENABLED=0 go build -trimpath
unshare -n ./finding | tee output
grep -q '^after LinkByName: 1 ' output
grep -q '^after LinkList: 0 ' output
