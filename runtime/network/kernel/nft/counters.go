package nft

import (
	"fmt"
	"slices"

	"github.com/google/nftables/userdata"
	"golang.org/x/sys/unix"
)

// Count is the value of a counter.
type Count struct{ Packets, Bytes uint64 }

func (c Count) below(o Count) bool { return c.Packets < o.Packets || c.Bytes < o.Bytes }

func parseCount(a attributes) Count {
	data := a.get(unix.NFTA_OBJ_DATA)
	return Count{data.number(unix.NFTA_COUNTER_PACKETS), data.number(unix.NFTA_COUNTER_BYTES)}
}

// counterComment returns the user data of a counter that was loaded from a saved ruleset. The original has a tag too.
func counterComment() []byte { return userdata.AppendString(nil, userdata.TypeComment, "vzcluster") }

// encode returns the attributes of a counter that starts at c.
func (c Count) encode() attributes {
	return slices.Concat(
		nested(unix.NFTA_OBJ_DATA,
			number64(unix.NFTA_COUNTER_PACKETS, c.Packets), number64(unix.NFTA_COUNTER_BYTES, c.Bytes)),
		attribute(objectUserdata, userdata.Append(counterComment(), tagType, []byte{1})),
	)
}

// Count reads a counter. One that no part has is 0. The value never decreases: a counter that another program has
// deleted, reset or replaced continues from the last reading.
func (w *Writer) Count(id Table, name string) (Count, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	t, err := w.table(id)
	if err != nil {
		return Count{}, err
	}
	k := counterKey(name)
	if !t.parts[t.partOf(k)].has(k) {
		return Count{}, nil
	}
	replies, err := w.requests.get(id, unix.NFT_MSG_GETOBJ, 0, k.attributes())
	if err != nil {
		return Count{}, fmt.Errorf("cannot read the nftables counter %s: %w", name, err)
	}
	have := objects{}
	for _, a := range replies {
		have.addStateful(a)
	}
	w.readEvents()
	if !t.changed && have[k].count.below(t.counts[name]) { // only a reset causes no event
		err := t.repair(true)
		return t.counts[name], err
	}
	t.recordCounts(have, false)
	return t.counts[name], nil
}

// recordCounts stores the values of the kernel's counters, and marks those in have that must be replaced. After a
// reset, a lower value was counted since the last reading. Otherwise it is an old one.
func (t *table) recordCounts(have objects, reset bool) {
	for k, o := range have {
		if !k.isCounter() || o.flaw != "" {
			continue
		}
		if !t.parts[t.partOf(k)].has(k) {
			continue
		}
		last := t.counts[k.name]
		if !o.count.below(last) {
			t.counts[k.name] = o.count
			continue
		}
		if reset {
			t.counts[k.name] = Count{last.Packets + o.count.Packets, last.Bytes + o.count.Bytes}
		}
		o.flaw = wrongCount
		have[k] = o
	}
}
