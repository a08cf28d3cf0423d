package agent_test

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/cluster"
)

// stall opens a connection that stops at the kind's stage. It keeps no TLS state, which would count as the agent's
// memory.
func stall(h *agenttest.Host, kind int) (net.Conn, error) {
	var headers strings.Builder
	for i := range 1300 {
		fmt.Fprintf(&headers, "x%x:\n", i)
	}
	const enroll = "POST /v1/enroll HTTP/1.1\r\nHost: h\r\n"
	kinds := []struct{ address, proto, text string }{
		{address: h.Config.Advertise},
		{address: h.Config.Advertise, text: "\x16"},
		{address: h.Node().Peers.Gossip.Members()[0].Address},
		{h.Config.Advertise, peer.ProtoHTTP, ""},
		{h.Config.Advertise, peer.ProtoHTTP, enroll + headers.String()},
		{
			h.Config.Advertise, peer.ProtoHTTP,
			enroll + "Content-Length: 900000\r\n\r\n" + `{"name":"` + strings.Repeat("a", 12<<10),
		},
		{h.Config.Advertise, peer.ProtoHTTP, "GET /v1/status HTTP/1.1\r\nHost: h\r\n\r\n"},
		{h.Config.Advertise, peer.ProtoHTTP, "GET / HTTP/1.1\r\nHost: h\r\n\r\n"},
		{
			h.Config.Advertise, peer.ProtoHTTP,
			"POST /v1/sessions HTTP/1.1\r\nHost: h\r\nContent-Length: 12\r\n\r\n" + `{"code":"a"}`,
		},
		{h.Config.Advertise, []string{peer.ProtoRaft, peer.ProtoMigrate, peer.ProtoEpoch}[kind%3], ""},
	}
	k := kinds[kind%len(kinds)]
	raw, err := net.DialTimeout("tcp", k.address, agenttest.WaitTimeout)
	if err != nil {
		return nil, err
	}
	_ = raw.SetDeadline(time.Now().Add(agenttest.WaitTimeout))
	conn := raw
	if k.proto != "" {
		secure := tls.Client(raw,
			&tls.Config{
				InsecureSkipVerify: true, NextProtos: []string{k.proto}, CurvePreferences: []tls.CurveID{tls.CurveP256},
			})
		_, conn = secure.Handshake(), secure
	}
	_, _ = conn.Write([]byte(k.text)) // the agent may have closed the connection already
	return raw, nil
}

func memoryInUse() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // the first one only ages the pools
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc + m.StackInuse)
}

// The test is not parallel, because it measures the memory of the process.
func TestUnauthenticatedConnectionsAreBounded(t *testing.T) {
	const connections, limit = 5000, 16 << 20 // the garbage collector lets the heap grow to twice that
	l := &agenttest.Cluster{T: t, RealTiming: true}
	l.Grow(1)
	h, ctx := l.Hosts[0], t.Context()
	_, err := h.CreateUser(ctx, api.UserRequest{Name: "ann", Role: cluster.RoleOperator})
	agenttest.Must(t, err)
	token, err := h.CreateAPIToken(ctx, "ann", time.Hour)
	agenttest.Must(t, err)
	login := func() *client.Client {
		c, err := client.NewRemote(client.Remote{
			URL: h.Config.Advertise, Token: token.Token, CA: h.Node().Store.State().Settings().CACert,
		})
		agenttest.Must(t, err)
		t.Cleanup(c.Close)
		return c
	}
	open, err := tls.Dial("tcp", h.Config.Advertise, &tls.Config{InsecureSkipVerify: true})
	agenttest.Must(t, err)
	defer open.Close()
	replies := bufio.NewReader(open)
	askOnOpen := func() {
		t.Helper()
		fmt.Fprintf(open, "GET /v1/whoami HTTP/1.1\r\nHost: h\r\nAuthorization: Bearer %s\r\n\r\n", token.Token)
		res, err := http.ReadResponse(replies, nil)
		agenttest.Must(t, err)
		if _, err := io.Copy(io.Discard, res.Body); err != nil || res.StatusCode != http.StatusOK {
			t.Fatalf("the user's open connection: %s, %v", res.Status, err)
		}
	}
	askOnOpen()

	before := memoryInUse()
	var next atomic.Int32
	var flood sync.WaitGroup
	for range 8 {
		flood.Go(func() {
			for i := next.Add(1); i <= connections; i = next.Add(1) {
				conn, err := stall(h, int(i))
				if err != nil {
					t.Error(err)
					return
				}
				t.Cleanup(func() { conn.Close() })
			}
		})
	}
	flood.Wait()
	grown := memoryInUse() - before
	if t.Logf("%d connections take %d KiB, including the test's sockets", connections, grown>>10); grown > limit {
		t.Errorf("that is more than %d KiB", limit>>10)
	}

	askOnOpen()
	_, err = login().PutTemplate(ctx, "large", nil, strings.NewReader(strings.Repeat("a", 1<<20)))
	agenttest.Must(t, err)
	second := l.AddHost("host2")
	_, err = second.Join(ctx, api.JoinRequest{Address: h.Config.Advertise, Token: h.JoinToken(time.Hour)})
	agenttest.Must(t, err)
	second.Run("web", 64<<20)
}
