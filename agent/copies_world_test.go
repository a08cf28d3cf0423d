package agent_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/worker/migrator"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/entry"
)

// The times of a copyWorld. The slack allows for a machine that is busy with other tests.
const (
	worldRPO    = 250 * time.Millisecond
	worldMaxLag = time.Second
	worldLease  = 1500 * time.Millisecond
	worldSlack  = 2 * time.Second
)

// copyWorld is the container of TestCopies, and the judge of the rule for its copies. The container appends a new
// number to its layer and its volume twenty times a second. Each image therefore shows exactly which writes it has.
type copyWorld struct {
	id      int
	volume  string
	engines map[string]*agenttest.Engine

	mu         sync.Mutex           // taken after the mutex of an engine
	running    map[string]bool      // by host
	changed    map[string]time.Time // when each host was last switched on or off
	written    []time.Time          // by number
	last       []uint32             // the layer after the latest write
	seen       holdings             // at the last check
	takenOver  uint64               // at the last start
	accepted   bool                 // a user has accepted any loss since the last start
	restored   bool                 // a host was restored from a backup since the last start
	violations []string
	failovers  int
}

// holding is one write to one disk on one host.
type holding struct {
	host   string
	volume bool
	write  uint32
}

type holdings map[holding]bool

func (w *copyWorld) violate(format string, args ...any) {
	w.violations = append(w.violations, fmt.Sprintf(format, args...))
}

func readWrites(image string) (writes []uint32) {
	f, err := os.Open(image)
	if err != nil {
		return nil
	}
	defer f.Close()
	raw, _ := io.ReadAll(io.LimitReader(f, 32<<10))
	for ; len(raw) >= 4 && binary.BigEndian.Uint32(raw) != 0; raw = raw[4:] {
		writes = append(writes, binary.BigEndian.Uint32(raw))
	}
	return writes
}

// write lets the container write on a host, if it runs there and is not fenced.
func (w *copyWorld) write(e *agenttest.Engine) {
	e.IfWritable(w.id, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.append(e)
	})
}

func (w *copyWorld) append(e *agenttest.Engine) {
	w.written = append(w.written, time.Now())
	images := e.ImagePaths(w.id, []string{w.volume})
	for _, image := range images {
		f, err := agenttest.OpenImage(image, agenttest.ImageSize)
		if err == nil {
			_, err = f.WriteAt(binary.BigEndian.AppendUint32(nil, uint32(len(w.written)-1)),
				int64(4*len(readWrites(image))))
			err = errors.Join(err, f.Close())
		}
		if err != nil {
			w.violate("the container runs without its disk: %v", err)
		}
	}
	w.last = readWrites(images[0])
}

// add adds the writes in all images below a directory of a host, whatever the copy is called.
func (all holdings) add(host, dir string) {
	_ = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error {
		if strings.HasSuffix(path, ".img") {
			for _, n := range readWrites(path) {
				all[holding{host, strings.HasPrefix(filepath.Base(path), "volume"), n}] = true
			}
		}
		return nil
	})
}

func (w *copyWorld) scan() holdings {
	found := holdings{}
	for host, e := range w.engines {
		found.add(host, e.Dir)
	}
	return found
}

// up reports whether a host runs, or ran so recently that its proof may still be acted upon.
func (w *copyWorld) up(host string) bool {
	return w.running[host] || time.Since(w.changed[host]) < worldSlack
}

// lost returns the writes that a host has given up since the last check, and that no host has that is up.
func (w *copyWorld) lost() (lost []holding) {
	for range 4 { // a scan can miss an image that is being renamed
		now := w.scan()
		lost = slices.DeleteFunc(slices.Collect(maps.Keys(w.seen)), func(h holding) bool {
			return now[h] || slices.ContainsFunc(slices.Collect(maps.Keys(w.engines)), func(host string) bool {
				return w.up(host) && now[holding{host, h.volume, h.write}]
			})
		})
		if len(lost) == 0 {
			w.seen = now
			return nil
		}
		time.Sleep(10 * time.Millisecond)
	}
	w.seen = w.scan()
	return lost
}

// check is the first half of the rule: a copy is overwritten or deleted only if a host that is up has all its writes.
func (w *copyWorld) check() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if lost := w.lost(); len(lost) > 0 {
		w.violate("%d writes were deleted although no host that is up has them, such as %+v", len(lost), lost[0])
	}
}

// starting is the second half: the container starts from the newest copy, or loses no more than the user has accepted.
func (w *copyWorld) starting(host string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	e := w.engines[host]
	current := e.Agent()
	if current == nil { // it is exiting
		return
	}
	c := current.State().Container(w.id)
	has := readWrites(e.ImagePaths(w.id, nil)[0])
	if standby := c.HA.Standby; c.HA.Ready && w.running[standby] && time.Since(w.changed[standby]) > worldSlack {
		newer := readWrites(filepath.Join(w.engines[standby].Dir, runtime.Standbys, fmt.Sprint(w.id),
			entry.Layer("")))
		if len(newer) > len(has) && slices.Equal(newer[:len(has)], has) {
			w.violate("it starts on %s with %d writes, while its standby has %d", host, len(has), len(newer))
		}
	}
	missing := slices.DeleteFunc(slices.Clone(w.last), func(n uint32) bool {
		destroyed := !slices.ContainsFunc(slices.Collect(maps.Keys(w.engines)),
			func(h string) bool { return w.seen[holding{h, false, n}] })
		return slices.Contains(has, n) || w.restored && destroyed
	})
	loss := w.span(missing)
	switch failedOver := c.HA.TakenOver != w.takenOver; {
	case !failedOver && len(missing) > 0 && !w.restored:
		w.violate("it starts on %s without %d writes, and has not failed over", host, len(missing))
	case !failedOver:
	case loss > worldMaxLag*3/2+worldLease+worldSlack && !w.accepted:
		w.violate("it has failed over to %s and lost %v of writes", host, loss)
	case !w.restored && c.HA.TakenOver == c.Generation && c.HA.Left.Host != "" &&
		loss > time.Duration(c.HA.Left.LossMS)*time.Millisecond+worldSlack:
		w.violate("it has lost %v of writes, and reports %+v", loss, c.HA.Left)
	default:
		w.failovers++
	}
	w.takenOver, w.accepted, w.restored = c.HA.TakenOver, false, false
	w.append(e)
}

// span returns for how long the container ran while it made some writes.
func (w *copyWorld) span(writes []uint32) (d time.Duration) {
	for i := 1; i < len(writes); i++ {
		d += min(w.written[writes[i]].Sub(w.written[writes[i-1]]), 200*time.Millisecond)
	}
	return d
}

// Migrate is an offline migration. It calls the guards of both hosts as package migrate does, and copies the images
// itself.
func (w *copyWorld) Migrate(ctx context.Context, source *migrator.Host, op *cluster.Operation) {
	defer source.Enqueue(w.id)
	err := errors.New("the agent was restarted")
	if time.Since(op.Started) < time.Second {
		err = w.copyDisks(ctx, source, op)
	}
	if err == nil {
		_, err = source.Store.Commit(ctx, state.CommitMigration{Operation: op.ID})
	}
	if err != nil {
		_, err = source.Store.Commit(ctx, state.AbortMigration{Operation: op.ID, Reason: err.Error(), At: time.Now()})
		if !errors.Is(err, cluster.ErrStale) { // otherwise it was committed
			return
		}
	}
	_, _ = source.Guard.Cache(ctx, w.id)
	_, _ = source.Store.Commit(ctx, state.FinishMigration{Operation: op.ID, At: time.Now()})
}

func (w *copyWorld) copyDisks(ctx context.Context, source *migrator.Host, op *cluster.Operation) error {
	from, to := w.engines[op.From], w.engines[op.To]
	c, target := source.State().Container(w.id), to.Agent()
	if target == nil {
		return errors.New("the target is down")
	}
	to.AwaitTarget(ctx, op)
	if err := errors.Join(source.Quiesce(ctx, w.id), source.Guard.Prepare(ctx, c, 0)); err != nil {
		return err
	}
	if err := target.Guard.PrepareTarget(ctx, c); err != nil {
		return err
	}
	from.Exit(w.id)
	err := errors.Join(to.Destroy(ctx, w.id), target.Guard.Receive(ctx, c, op.Volumes), target.Guard.Uncache(w.id))
	for i, image := range from.ImagePaths(w.id, op.Volumes) {
		raw, failed := os.ReadFile(image)
		if err = errors.Join(err, failed); err == nil {
			err = os.WriteFile(to.ImagePaths(w.id, op.Volumes)[i], raw, 0o600)
		}
	}
	return err
}
