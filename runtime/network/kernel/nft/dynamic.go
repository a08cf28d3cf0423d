package nft

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Element is an element of a dynamic map, or without a value, of a dynamic set.
type Element struct {
	Key, Value string
	Lifetime   time.Duration
}

// Elements returns the values of a dynamic set by key, or none if it does not exist. It does not delay other calls,
// however large the set is.
func (w *Writer) Elements(id Table, set string) (map[string]string, error) {
	return w.SomeElements(id, set, math.MaxInt)
}

// SomeElements is like Elements, but returns at most limit elements. The time of a whole dump grows with the square of
// the set's size.
func (w *Writer) SomeElements(id Table, set string, limit int) (map[string]string, error) {
	found, err := w.Dump(id, set, limit)
	return valuesOf(found), err
}

func valuesOf(elements map[string]Element) map[string]string {
	values := make(map[string]string, len(elements))
	for key, e := range elements {
		values[key] = e.Value
	}
	return values
}

// Dump is like SomeElements, but also returns the remaining lifetimes.
func (w *Writer) Dump(id Table, set string, limit int) (map[string]Element, error) {
	s, err := w.takeReader()
	if err != nil {
		return nil, err
	}
	values := map[string]Element{}
	enough := func() bool { return len(values) >= limit }
	defer func() {
		if enough() {
			go s.file.Close() // nothing else ends a dump, and it can wait for an RCU grace period
		} else {
			w.returnReader(s)
		}
	}()

	// The kernel continues a dump at a position. It skips elements if it has removed expired ones meanwhile.
	const mostDumps = 3
	dump := id.message(unix.NFT_MSG_GETSETELEM, unix.NLM_F_DUMP, text(unix.NFTA_SET_ELEM_LIST_SET, set))
	for range mostDumps {
		before := len(values)
		filled := 0
		if _, err = unix.Write(s.fd, dump); err == nil {
			err = s.drainUntil(enough, func(m syscall.NetlinkMessage) {
				list := attributes(m.Data[headerSize:]).get(unix.NFTA_SET_ELEM_LIST_ELEMENTS)
				filled += min(1, len(list))
				collect(values, list, limit)
			})
		}
		if err != nil && !errors.Is(err, unix.ENOENT) {
			return nil, fmt.Errorf("cannot read the nftables set %s: %w", set, err)
		}
		complete := filled <= 1 || len(values) == before
		if complete || enough() {
			break
		}
	}
	return values, nil
}

// collect adds a list of elements to values, until those have reached a limit.
func collect(values map[string]Element, list attributes, limit int) {
	for _, e := range list.all() {
		if len(values) >= limit {
			return
		}
		key := e.get(unix.NFTA_SET_ELEM_KEY).get(unix.NFTA_DATA_VALUE)
		values[string(key)] = Element{
			Key: string(key), Value: string(e.get(unix.NFTA_SET_ELEM_DATA).get(unix.NFTA_DATA_VALUE)),
			Lifetime: time.Duration(e.number(unix.NFTA_SET_ELEM_EXPIRATION)) * time.Millisecond,
		}
	}
}

// Lookup returns the values of those keys that a set has. Its time does not depend on the size of the set.
func (w *Writer) Lookup(id Table, set string, keys []string) (map[string]string, error) {
	s, err := w.takeReader()
	if err != nil {
		return nil, err
	}
	defer w.returnReader(s)
	values := map[string]Element{}
	for _, key := range keys { // the kernel would end a longer request at the first missing key
		replies, err := s.get(id, unix.NFT_MSG_GETSETELEM, 0, text(unix.NFTA_SET_ELEM_LIST_SET, set),
			nested(unix.NFTA_SET_ELEM_LIST_ELEMENTS, nested(unix.NFTA_LIST_ELEM, elementKey(key))))
		if err != nil {
			return nil, fmt.Errorf("cannot search the nftables set %s: %w", set, err)
		}
		for _, a := range replies {
			collect(values, a.get(unix.NFTA_SET_ELEM_LIST_ELEMENTS), len(keys))
		}
	}
	return valuesOf(values), nil
}

func elementKey(key string) attributes {
	return nested(unix.NFTA_SET_ELEM_KEY, attribute(unix.NFTA_DATA_VALUE, []byte(key)))
}

func (w *Writer) takeReader() (*socket, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.readers) == 0 {
		return openSocket(0)
	}
	s := w.readers[0]
	w.readers = w.readers[1:]
	return s, nil
}

func (w *Writer) returnReader(s *socket) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.readers = append(w.readers, s)
}

// AddElements adds elements with distinct keys to a dynamic map. A key that is there keeps its value.
func (w *Writer) AddElements(id Table, set string, all []Element) error {
	return w.changeElements(id, set, all, unix.NFT_MSG_NEWSETELEM)
}

// DeleteElements deletes elements with distinct keys from a dynamic map, unless they are gone or have another value.
func (w *Writer) DeleteElements(id Table, set string, all []Element) error {
	return w.changeElements(id, set, all, unix.NFT_MSG_DELSETELEM)
}

func (w *Writer) changeElements(id Table, set string, all []Element, request uint16) (err error) {
	const attempts = 3 // packets change the map too
	deletes := request == unix.NFT_MSG_DELSETELEM
	for attempt := range attempts {
		if deletes || attempt > 0 {
			keys := make([]string, len(all))
			for i, e := range all {
				keys[i] = e.Key
			}
			have, err := w.Lookup(id, set, keys)
			if err != nil {
				return err
			}
			all = slices.DeleteFunc(slices.Clone(all), func(e Element) bool {
				value, has := have[e.Key]
				if deletes {
					return !has || value != e.Value
				}
				return has
			})
		}
		if err = w.commitElements(id, set, all, request); err == nil {
			return nil
		}
	}
	return fmt.Errorf("cannot change the nftables map %s: %w", set, err)
}

func (w *Writer) commitElements(id Table, set string, all []Element, request uint16) error {
	const perMessage = 512 // an attribute has at most 64 KiB
	for batch := range slices.Chunk(all, perMessage) {
		var list attributes
		for _, e := range batch {
			fields := elementKey(e.Key)
			if request == unix.NFT_MSG_NEWSETELEM {
				if e.Lifetime > 0 {
					fields = append(fields, number64(unix.NFTA_SET_ELEM_TIMEOUT, uint64(e.Lifetime.Milliseconds()))...)
				}
				if e.Value != "" {
					value := attribute(unix.NFTA_DATA_VALUE, []byte(e.Value))
					fields = append(fields, nested(unix.NFTA_SET_ELEM_DATA, value)...)
				}
			}
			list = append(list, nested(unix.NFTA_LIST_ELEM, fields)...)
		}
		m := id.message(request, 0, text(unix.NFTA_SET_ELEM_LIST_SET, set),
			nested(unix.NFTA_SET_ELEM_LIST_ELEMENTS, list))
		w.mu.Lock()
		err := w.connect()
		if err == nil {
			err = w.requests.commit(m)
		}
		w.mu.Unlock()
		if err != nil {
			return err
		}
	}
	return nil
}
