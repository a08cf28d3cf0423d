package nft

import (
	"fmt"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// Element is an element of a dynamic map.
type Element struct {
	Key, Value string
	Lifetime   time.Duration
}

// Elements returns the values of a dynamic set by key, or none if it does not exist. It does not delay other calls,
// however large the set is.
func (w *Writer) Elements(id Table, set string) (values map[string]string, err error) {
	s, err := w.takeReader()
	if err != nil {
		return nil, err
	}
	defer w.returnReader(s)

	// The kernel continues a dump at a position. It skips elements if it has removed expired ones meanwhile, which it
	// does once a second.
	const mostDumps = 3
	values = map[string]string{}
	for range mostDumps {
		replies, err := s.get(id, unix.NFT_MSG_GETSETELEM, unix.NLM_F_DUMP, text(unix.NFTA_SET_ELEM_LIST_SET, set))
		if err != nil {
			return nil, fmt.Errorf("cannot read the nftables set %s: %w", set, err)
		}
		before := len(values)
		filled := 0
		for _, a := range replies {
			list := a.get(unix.NFTA_SET_ELEM_LIST_ELEMENTS)
			filled += min(1, len(list))
			for _, e := range list.all() {
				key := e.get(unix.NFTA_SET_ELEM_KEY).get(unix.NFTA_DATA_VALUE)
				values[string(key)] = string(e.get(unix.NFTA_SET_ELEM_DATA).get(unix.NFTA_DATA_VALUE))
			}
		}
		if filled <= 1 || len(values) == before {
			break
		}
	}
	return values, nil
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
			have, err := w.Elements(id, set)
			if err != nil {
				return err
			}
			all = slices.DeleteFunc(slices.Clone(all), func(e Element) bool {
				value, has := have[e.Key]
				if deletes {
					return value != e.Value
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
			fields := nested(unix.NFTA_SET_ELEM_KEY, attribute(unix.NFTA_DATA_VALUE, []byte(e.Key)))
			if request == unix.NFT_MSG_NEWSETELEM {
				fields = slices.Concat(fields,
					nested(unix.NFTA_SET_ELEM_DATA, attribute(unix.NFTA_DATA_VALUE, []byte(e.Value))),
					number64(unix.NFTA_SET_ELEM_TIMEOUT, uint64(e.Lifetime.Milliseconds())))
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
