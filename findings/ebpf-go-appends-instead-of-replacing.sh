#!/bin/sh
# cilium/ebpf 0.17.3: RawAttachProgram with the anchor ReplaceProgram does not replace a tcx program. The library passes
# the old program's descriptor without BPF_F_REPLACE, and refuses that flag from the caller.
#
# Observed output:
#   first: <nil>
#   replacement: <nil>
#   programs: 2
#
# Needs root, Go and Linux 6.6.
set -eu
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
cd "$tmp"
cat >main.go <<'GO'
package main

import (
	"fmt"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/link"
)

const loopback = 1

func attach(name string, at link.Anchor) *ebpf.Program {
	code := asm.Instructions{asm.Mov.Imm(asm.R0, 0), asm.Return()}
	p, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.SchedCLS, Instructions: code})
	if err != nil {
		panic(err)
	}
	options := link.RawAttachProgramOptions{Target: loopback, Program: p, Attach: ebpf.AttachTCXIngress, Anchor: at}
	fmt.Println(name+":", link.RawAttachProgram(options))
	return p
}

func main() {
	old := attach("first", nil)
	defer old.Close()
	attach("replacement", link.ReplaceProgram(old))
	found, err := link.QueryPrograms(link.QueryOptions{Target: loopback, Attach: ebpf.AttachTCXIngress})
	if err != nil {
		panic(err)
	}
	fmt.Println("programs:", len(found.Programs))
}
GO
{ go mod init finding && go get github.com/cilium/ebpf/link@v0.17.3; } 2>/dev/null
CGO_ENABLED=0 go build -trimpath
unshare -n ./finding | tee output
grep -q '^replacement: <nil>' output
grep -q '^programs: 2' output
