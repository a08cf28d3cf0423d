#!/bin/sh
# hashicorp/go-immutable-radix 2.1.0 with Go 1.26: a package that only mentions a struct with unexported fields of type
# Tree[V] gets its own compiled copy of the tree, its iterators, its transaction and that one's LRU cache, once for each
# V. It calls none of them. The linker drops the copies, so only the build time and the build cache show the cost.
# Version 1.3.1 has no type parameters, and costs such a package nothing.
#
# Observed output, for a package with one function of one line, and a struct with four trees:
#   v1.3.1 below 100 kB: true; v2.1.0 above 2 MB: true
#
# Needs Go.
set -eu
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
cd "$tmp"
radix=github.com/hashicorp/go-immutable-radix
go mod init finding 2>/dev/null
go get $radix@v1.3.1 $radix/v2@v2.1.0 2>/dev/null
mkdir state user
echo 'package user; import "finding/state"; func Count(s *state.State) int { return s.N }' >user/user.go

# size MODULE FIELDS prints the bytes of the compiled package user.
size() {
	echo "package state; import r \"$1\"; type State struct { N int; $2 }" >state/state.go
	wc -c <"$(go list -export -f '{{.Export}}' ./user)"
}
old=$(size $radix 'a, b, c, d *r.Tree')
new=$(size $radix/v2 'a *r.Tree[int]; b *r.Tree[string]; c *r.Tree[bool]; d *r.Tree[[]byte]')
holds() { if [ "$@" ]; then echo true; else echo false; fi; }
seen="v1.3.1 below 100 kB: $(holds "$old" -lt 100000); v2.1.0 above 2 MB: $(holds "$new" -gt 2000000)"
echo "$seen"
[ "$seen" = "v1.3.1 below 100 kB: true; v2.1.0 above 2 MB: true" ]
