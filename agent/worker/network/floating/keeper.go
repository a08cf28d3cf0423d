package floating

import (
	"context"
	"errors"
	"math"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// forever is the expiry of a lease while no host may take over.
const forever = time.Duration(math.MaxInt64 / 2)

// claim is this host's right to use addresses. It is immutable.
type claim struct {
	// Term is the last one that this host has committed, or in which it has proposed a standby.
	Term      uint64       `json:"term"`
	Addresses []netip.Addr `json:"addresses"`
	// Standby is the host whose grants the lease needs. It is set before that host is proposed.
	Standby string `json:"standby,omitempty"`
}

// keeper plays this host's part for one network.
type keeper struct {
	*Service
	network string
	created time.Duration

	acting   *semaphore.Weighted // serializes the decisions, and guards the next six fields
	known    *cluster.Floating   // the result of this host's last claim, which the replica may lack
	yielded  bool                // a hand-over has failed, and this host still has the connections
	retryAt  time.Duration       // of the next hand-over
	raises   int                 // steps since the addresses were claimed, or since their lease came back
	former   []netip.Addr        // addresses whose connections this host has without holding them
	forgetAt time.Duration       // when those connections are deleted

	mu      sync.Mutex // guards the remaining fields; a change of claim also needs acting
	claim   *claim
	renewed time.Duration // as the holder: when the last request that the standby granted was sent
	refused bool          // as the holder: the standby has asked to be replaced
	granted time.Duration // as the standby: the time of the last grant, or of the agent's start
	trying  uint64        // as the standby: the term of a takeover that may not be stored yet
	flows   []byte        // as the standby: the holder's connections
	fitAt   time.Duration // when this host was last found able to hold the addresses
	unfit   error         // why it was not at the last check
}

// run takes a step after each change of the state, and at the interval of renewals.
func (k *keeper) run(ctx context.Context) {
	var logged string
	for {
		changed := k.Store.Changed()
		if err := k.step(ctx); err == nil {
			logged = ""
		} else if ctx.Err() == nil && !errors.Is(err, cluster.ErrStale) && err.Error() != logged {
			logged = err.Error()
			k.Log.Warn("failed to update a floating address", "network", k.network, "error", err)
		}
		if wait.Sleep(ctx, k.Duration.Renew()/10) != nil { // a busy cluster changes its state all the time
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
		case <-time.After(k.Duration.Renew()):
		}
	}
}

// latest returns the newest record that this host knows, or nil.
func (k *keeper) latest() *cluster.Floating {
	f := k.Store.State().Floating(k.network)
	if f != nil && k.known != nil && f.Term < k.known.Term {
		return k.known
	}
	return f
}

// hasRole reports whether this host is, or may be, the holder or the standby.
func (k *keeper) hasRole(ctx context.Context) bool {
	if k.acting.Acquire(ctx, 1) != nil {
		return true
	}
	defer k.acting.Release(1)
	f := k.latest()
	if f == nil {
		return false
	}
	return f.Holder == k.Host || f.Standby == k.Host
}

func (k *keeper) step(ctx context.Context) error {
	if err := k.acting.Acquire(ctx, 1); err != nil {
		return err
	}
	defer k.acting.Release(1)
	if !k.Store.Replayed() {
		return nil
	}
	f := k.latest()
	if f != nil && k.claim != nil && f.Term < k.claim.Term {
		return nil // the replica lacks what an earlier agent has committed
	}
	fit := f != nil && k.checkFitness(f)
	if f != nil && f.Holder == k.Host && len(f.Reserved()) > 0 {
		return k.hold(ctx, f, fit)
	}

	if err := errors.Join(k.release(), k.forget()); err != nil {
		return err
	}
	if f == nil {
		return nil
	}
	return k.perform(ctx, f, decideNonHolder(k.observe(f, fit)))
}

// observe collects the facts for a decision. It needs acting.
func (k *keeper) observe(f *cluster.Floating, fit bool) view {
	leader, leads := k.Store.Leader()
	hosts := k.Store.State().Hosts()
	self := k.Store.State().Host(k.Host)
	eligible := k.checkEligible() == nil

	k.mu.Lock()
	defer k.mu.Unlock()
	now := k.Now()
	return view{
		host:            k.Host,
		duration:        k.Duration,
		record:          f,
		claim:           k.claim,
		hosts:           hosts,
		hasLeader:       leader != "",
		leads:           leads,
		eligible:        eligible,
		fit:             fit,
		networkFault:    self != nil && self.NetworkFault.Lasting,
		age:             now - k.created,
		sinceFit:        now - max(k.fitAt, k.created),
		sinceRenewal:    now - k.renewed,
		standbyRefused:  k.refused,
		yielded:         k.yielded,
		handOverDelayed: now < k.retryAt,
	}
}

// perform carries out any action but doFindSuccessor.
func (k *keeper) perform(ctx context.Context, f *cluster.Floating, a action) error {
	switch a {
	case doClaim:
		return k.commit(ctx, f, "", false)
	case doAddStandby:
		return k.addStandby(ctx, f)
	case doYieldToStandby:
		return k.handOver(ctx, f, f.Standby)
	case doTakeOver:
		return k.takeOver(ctx, f)
	}
	return nil
}

// checkFitness reports whether this host's network is ready for the addresses.
func (k *keeper) checkFitness(f *cluster.Floating) bool {
	err := k.Network.Check(f.Addresses)
	k.mu.Lock()
	defer k.mu.Unlock()
	k.unfit = err
	if err == nil {
		k.fitAt = k.Now()
	}
	return err == nil
}

// checkEligible returns why this host should not get a new role, or nil.
func (k *keeper) checkEligible() error {
	switch {
	case k.leaving.Load():
		return errors.New("it is shutting down")
	case !k.Store.State().Host(k.Host).TakesFloating():
		return errors.New("it is not active")
	}
	return nil
}

// commit claims the next term. With a standby, the lease must already depend on that host.
func (k *keeper) commit(ctx context.Context, f *cluster.Floating, standby string, yielded bool) error {
	ctx, cancel := context.WithTimeout(ctx, k.Duration.Valid()/2) // maintain must run again before the lease ends
	defer cancel()
	result, err := k.Store.Commit(ctx, state.ClaimFloating{
		Network: k.network, Term: f.Term, Addresses: f.Addresses, Host: k.Host, Standby: standby, Yielded: yielded,
	})
	if err != nil {
		return err
	}

	k.known = result.(*cluster.Floating)
	if len(f.Addresses) == 0 {
		return k.release()
	}
	arrived := k.claim == nil || !slices.Equal(k.claim.Addresses, f.Addresses)
	if err := k.setClaim(&claim{k.known.Term, f.Addresses, standby}); err != nil || !arrived {
		return err
	}
	k.yielded = false
	k.former = nil
	k.raises = 0
	k.Log.Info("took a floating address", "network", k.network, "addresses", f.Addresses, "from", f.Holder)
	return k.raise()
}

// setClaim stores a claim for the next agent, and then gives the kernel its lease.
func (k *keeper) setClaim(c *claim) error {
	if err := k.claims.put(k.network, c); err != nil {
		return err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.claim = c
	k.refused = false
	k.flows = nil
	if c.Standby == "" {
		return k.Network.Lease(c.Addresses, forever)
	}
	return k.Network.Lease(c.Addresses, k.renewed+k.Duration.Valid())
}

// stop ends the lease at once. After a nil error, no later agent resumes it either.
func (k *keeper) stop() error {
	k.mu.Lock()
	c := k.claim
	err := k.Network.Lease(c.Addresses, 0)
	if err == nil {
		k.claim = nil
	}
	k.mu.Unlock()
	if err != nil {
		return err
	}
	k.keepFlows(c.Addresses)
	return k.claims.put(k.network, nil)
}

// release gives up the addresses, if this host has claimed any.
func (k *keeper) release() error {
	if c := k.claim; c != nil {
		return errors.Join(k.stop(), k.Network.Lower(c.Addresses))
	}
	return nil
}

// keepFlows schedules the deletion of connections. Until all hosts have learned of the new holder, some still send
// their packets here, and a packet without its connection could be answered with a reset.
func (k *keeper) keepFlows(addresses []netip.Addr) {
	k.former = addresses
	k.forgetAt = k.Now() + 2*k.Duration.Grant()
}

func (k *keeper) forget() error {
	former := k.former
	if former == nil || k.Now() < k.forgetAt {
		return nil
	}
	k.former = nil
	return k.Network.SetFlows(former, nil)
}
