package recovery

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"time"

	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/cluster/raftstore"
)

// question starts an exchange. Both hosts learn each other's report, so one working direction is enough.
type question struct {
	From   report `json:"from"`
	Stamps bool   `json:"stamps,omitempty"` // asks for report.Stamps
	State  bool   `json:"state,omitempty"`  // asks for answer.State
	// the question was prompted by one of the other host, which must not ask again
	Back bool `json:"back,omitempty"`
}

// answer ends an exchange.
type answer struct {
	From report `json:"from"`
	// Forked is the asking host's applied entry, if the answering host has committed another one and has the longer
	// log.
	Forked raftstore.Entry `json:"forked,omitzero"`
	State  json.RawMessage `json:"state,omitempty"` // after all entries up to From.Log.Last
	Error  string          `json:"error,omitempty"`
}

// Limits of an exchange.
const (
	exchangeTimeout = 2 * peer.DialTimeout
	stateTimeout    = 30 * time.Second // of an exchange that includes the state
	maxMessage      = 1 << 30          // bytes
)

// ask runs an exchange with whichever host of the cluster is at address.
func ask(ctx context.Context, peers *peer.Client, address string, q question) (a answer, err error) {
	timeout := exchangeTimeout
	if q.State {
		timeout = stateTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	conn, err := peers.Dial(ctx, "", address, peer.ProtoEpoch)
	if err != nil {
		return a, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if err := json.NewEncoder(conn).Encode(q); err != nil {
		return a, err
	}
	if err := json.NewDecoder(io.LimitReader(conn, maxMessage)).Decode(&a); err != nil {
		return a, err
	}
	a.From.Name, a.From.Key, _ = peer.Identity(conn)
	a.From.Address = address
	if a.Error != "" {
		return a, errors.New(a.Error)
	}
	return a, nil
}

// respond answers the question of another host, and closes the connection.
func respond(conn net.Conn, to func(question) answer) {
	defer conn.Close()
	name, key, ok := peer.Identity(conn)
	var q question
	if !ok || conn.SetDeadline(time.Now().Add(stateTimeout)) != nil ||
		json.NewDecoder(io.LimitReader(conn, 1<<20)).Decode(&q) != nil {
		return
	}
	q.From.Name = name
	q.From.Key = key
	_ = json.NewEncoder(conn).Encode(to(q)) // the other host asks again
}
