#!/bin/sh
# google/nftables 0.3.0: GetRules fails for a chain with a ct expression that has a direction. The kernel sends
# NFTA_CT_DIRECTION as one byte, and the library decodes four.
#
# Observed output:
#   plain: 1 <nil>
#   directed: 0 netlink: attribute 3 is not a uint32; length: 1
#
# Needs root, Go and nft.
set -eu
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
cd "$tmp"
cat >rules <<'NFT'
table ip t {
	chain plain { ct state new accept; }
	chain directed { ct original ip daddr 192.0.2.1 accept; }
}
NFT
cat >main.go <<'GO'
package main

import (
	"fmt"

	"github.com/google/nftables"
)

func main() {
	table := &nftables.Table{Family: nftables.TableFamilyIPv4, Name: "t"}
	for _, name := range []string{"plain", "directed"} {
		rules, err := new(nftables.Conn).GetRules(table, &nftables.Chain{Name: name})
		fmt.Println(name+":", len(rules), err)
	}
}
GO
{ go mod init finding && go get github.com/google/nftables@v0.3.0; } 2>/dev/null
CGO_ENABLED=0 go build -trimpath
unshare -n sh -ec 'nft -f rules; ./finding' | tee output
grep -q '^plain: 1 <nil>' output
grep -q '^directed: .*not a uint32' output
