package state

import (
	"encoding/binary"
	"iter"
	"reflect"

	"github.com/vzcluster/vzcluster/cluster"
)

// Trait is a property by which the state indexes containers. Code that runs for each command, or after each change of
// the state, finds its containers with With or On, and never scans all of them.
type Trait byte

// The traits.
const (
	UsesDHCP       Trait = iota // it has DHCP leases
	PublishesPorts              // also in the trash
	HasMounts                   // of volumes or host directories
	AllowsSources               // it has allowed sources
	HasOwnHostname              // its hostname is not its name
	WaitsToWake                 // it sleeps, and its host lacks the memory to wake it
	traitCount
)

func (t Trait) of(c *cluster.Container) bool {
	return [traitCount]bool{
		UsesDHCP:       len(c.DHCPLeases) > 0,
		PublishesPorts: len(c.Ports) > 0,
		HasMounts:      len(c.Mounts) > 0,
		AllowsSources:  len(c.AllowedSources) > 0,
		HasOwnHostname: c.Hostname != c.Name,
		WaitsToWake:    c.Sleep.WantedBy != "",
	}[t]
}

// indexTraits adds (by 1) or removes (by -1) a container under each of its traits.
func (t *table) indexTraits(c *cluster.Container, by int) {
	for trait := range traitCount {
		if !trait.of(c) {
			continue
		}
		if key := binary.BigEndian.AppendUint32([]byte{byte(trait)}, uint32(c.ID)); by > 0 {
			t.traits.put(key, c)
		} else {
			t.traits.drop(key)
		}
	}
}

// With yields the containers that have a trait, sorted by CTID.
func (s *State) With(trait Trait) iter.Seq[*cluster.Container] {
	root := s.containers.traits.root()
	return func(yield func(*cluster.Container) bool) {
		root.WalkPrefix([]byte{byte(trait)}, func(_ []byte, c any) bool { return !yield(c.(*cluster.Container)) })
	}
}

// SameTopology reports whether the settings, the policy, the hosts, the networks, the projects and the floating
// addresses are those of an earlier State. It may report false although they are equal.
func (s *State) SameTopology(earlier *State) bool {
	sameRules := s.settings == earlier.settings && s.policy == earlier.policy && sameMap(s.projects, earlier.projects)
	sameNetworks := sameMap(s.networks, earlier.networks) && sameMap(s.floating, earlier.floating)
	return sameRules && sameNetworks && sameMap(s.hosts, earlier.hosts)
}

// sameMap reports whether a and b are one map. A change replaces a map with a copy; see put.
func sameMap[V any](a, b map[string]V) bool {
	return reflect.ValueOf(a).UnsafePointer() == reflect.ValueOf(b).UnsafePointer()
}
