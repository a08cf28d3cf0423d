package peer

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
)

// Contact says where a host can be reached.
type Contact struct {
	Name    string `json:"name"`
	Key     string `json:"key"`              // a reinstalled host has the same name and another key
	Address string `json:"address"`          // host:port of the API, raft and migration
	Gossip  string `json:"gossip,omitempty"` // host:port
}

// AddressBook holds the addresses at which this host last had authenticated contact with the other hosts. It needs
// neither a leader nor the raft log. It is safe for concurrent use.
type AddressBook struct {
	file string
	self Contact

	mu       sync.Mutex
	contacts map[string]Contact
	unsaved  bool
}

// OpenAddressBook reads the address book from file. A missing or damaged file is an empty book.
func OpenAddressBook(file string, self Contact) *AddressBook {
	b := &AddressBook{file: file, self: self, contacts: map[string]Contact{}}
	var saved []Contact
	if raw, err := os.ReadFile(file); err == nil && json.Unmarshal(raw, &saved) == nil {
		for _, c := range saved {
			b.contacts[c.Name] = c
		}
	}
	b.contacts[self.Name] = self
	return b
}

// Locate returns where to reach a host. Record is its record in the replica, or nil; it applies while the book has no
// entry for that key. The addresses are empty if they are unknown.
func (b *AddressBook) Locate(name string, record *cluster.Host) Contact {
	b.mu.Lock()
	c, ok := b.contacts[name]
	b.mu.Unlock()

	if record == nil || name == b.self.Name {
		return c
	}
	if !ok || c.Key != record.Key {
		return Contact{name, record.Key, record.Address, record.Gossip}
	}
	return c
}

// Contacts returns all entries, including this host's, sorted by name.
func (b *AddressBook) Contacts() []Contact {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.SortedFunc(maps.Values(b.contacts), func(a, b Contact) int { return strings.Compare(a.Name, b.Name) })
}

// AddMissing stores what another member has said about a host, unless the book has an entry for it or c is empty.
func (b *AddressBook) AddMissing(c Contact) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if _, known := b.contacts[c.Name]; !known && c.Address != "" {
		b.contacts[c.Name] = c
		b.unsaved = true
	}
}

// put stores an entry of another host.
func (b *AddressBook) put(c Contact) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if c.Name != b.self.Name && b.contacts[c.Name] != c {
		b.contacts[c.Name] = c
		b.unsaved = true
	}
}

func (b *AddressBook) remove(name string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if name != b.self.Name {
		delete(b.contacts, name)
		b.unsaved = true
	}
}

// save writes the book if it has changed. Only one goroutine may call it. A stalled disk does not block lookups.
func (b *AddressBook) save() error {
	b.mu.Lock()
	unsaved := b.unsaved
	b.unsaved = false
	b.mu.Unlock()
	if !unsaved {
		return nil
	}
	raw, _ := json.MarshalIndent(b.Contacts(), "", "\t") // plain values always marshal
	if err := atomicfile.WriteFile(b.file, raw, 0o600); err != nil {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.unsaved = true
		return fmt.Errorf("failed to save the address book: %w", err)
	}
	return nil
}
