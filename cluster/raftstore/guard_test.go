package raftstore

import (
	"errors"
	"testing"

	"github.com/hashicorp/raft"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/cluster"
)

// failingKeyStore is a stable store that cannot write one key.
type failingKeyStore struct {
	raft.StableStore
	key string
}

func (s failingKeyStore) Set(key, value []byte) error {
	if string(key) == s.key {
		return unix.EIO
	}
	return s.StableStore.Set(key, value)
}

func (s failingKeyStore) SetUint64(key []byte, value uint64) error {
	if string(key) == s.key {
		return unix.EIO
	}
	return s.StableStore.SetUint64(key, value)
}

// With the term stored but not the vote, the next start would record no vote, and the replica could vote twice.
func TestGuardStoresTermOnlyAfterVote(t *testing.T) {
	const markTerm = 7
	for _, key := range []string{keyVote, keyVoteTerm} {
		t.Run(key, func(t *testing.T) {
			s := &Store{cfg: Config{Start: cluster.LogPosition{Term: markTerm, Index: 1}}}
			stable := raft.NewInmemStore()

			if _, err := newGuard(s, failingKeyStore{stable, key}); !errors.Is(err, unix.EIO) {
				t.Fatalf("got %v, want the error of the write", err)
			}
			if term, _ := stable.GetUint64([]byte(keyTerm)); term != 0 {
				t.Errorf("term %d was stored without the vote", term)
			}

			if _, err := newGuard(s, stable); err != nil {
				t.Fatal(err)
			}
			vote, _ := stable.Get([]byte(keyVote))
			voteTerm, _ := stable.GetUint64([]byte(keyVoteTerm))
			term, _ := stable.GetUint64([]byte(keyTerm))
			if len(vote) == 0 || voteTerm != markTerm || term != markTerm {
				t.Errorf("the next start left term %d and the vote %q in term %d", term, vote, voteTerm)
			}
		})
	}
}
