#!/bin/sh
# hashicorp/raft 1.8.0: after a follower was unreachable for a while, the leader's heartbeats reach it again at once,
# but its log stays behind for up to 10.24 s. Heartbeats and replication have separate back-offs. A successful heartbeat
# does not end that of replication, and no setting limits it. LastContact thus looks healthy on a stale follower.
#
# Observed output, after an outage of 22 s:
#   heartbeat within 2 s: true; entry later than 5 s: true
#
# Needs Go.
set -eu
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
cd "$tmp"
cat >main.go <<'END'
package main

import (
	"fmt"
	"time"

	"github.com/hashicorp/raft"
)

func must(err error) {
	if err != nil {
		panic(err)
	}
}

func start(name string) (*raft.Raft, *raft.InmemTransport) {
	config, store := raft.DefaultConfig(), raft.NewInmemStore()
	config.LocalID, config.LogLevel = raft.ServerID(name), "off"
	_, transport := raft.NewInmemTransport(raft.ServerAddress(name))
	r, err := raft.NewRaft(config, &raft.MockFSM{}, store, store, raft.NewInmemSnapshotStore(), transport)
	must(err)
	return r, transport
}

func until(done func() bool) {
	for end := time.Now().Add(time.Minute); !done(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			panic("timeout")
		}
	}
}

func main() {
	leader, a := start("a")
	follower, b := start("b")
	a.Connect("b", b)
	must(leader.BootstrapCluster(raft.Configuration{Servers: []raft.Server{{ID: "a", Address: "a"}}}).Error())
	until(func() bool { return leader.State() == raft.Leader })
	must(leader.AddNonvoter("b", "b", 0, 0).Error())
	caughtUp := func() bool { return follower.LastIndex() == leader.LastIndex() }
	until(caughtUp)

	a.Disconnect("b")
	must(leader.Apply([]byte("entry"), 0).Error())
	time.Sleep(22 * time.Second)
	back := time.Now()
	a.Connect("b", b)
	until(func() bool { return follower.LastContact().After(back) })
	heartbeat := time.Since(back)
	until(caughtUp)
	fmt.Printf("heartbeat within 2 s: %t; entry later than 5 s: %t\n",
		heartbeat < 2*time.Second, time.Since(back) > 5*time.Second)
}
END
go mod init finding 2>/dev/null
go get github.com/hashicorp/raft@v1.8.0 2>/dev/null
go run -mod=mod . | tee seen
[ "$(cat seen)" = "heartbeat within 2 s: true; entry later than 5 s: true" ]
