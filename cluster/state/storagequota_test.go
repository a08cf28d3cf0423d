package state

import (
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func quotaInFast(bytes int64) SetQuota {
	return SetQuota{Rules: &cluster.ProjectRules{StorageQuotas: map[string]int64{"fast": bytes}}}
}

func TestStorageQuota(t *testing.T) {
	start := []Command{addFast("h1", "h2"), quotaInFast(12 * gib), inFast(101, "h1", 10*gib)}
	volume := func(size int64) Command {
		return AddVolume{cluster.Volume{Name: "data", Source: "data.1", Size: size, Storage: "fast"}}
	}
	snapshot := BeginTask{Operation: cluster.Operation{
		ID: "s", Kind: cluster.OpSnapshot, Container: 101, From: "h1", Generation: 1,
		Task: &cluster.Task{Snapshot: "a", Bytes: 3 * gib},
	}}
	grow := SetContainer{ID: 101, Values: cluster.Values{"disk": int64(13 * gib)}}
	local := create(101, "h1")
	local.Container.Mounts = []cluster.Mount{{Volume: "data", Path: "/srv"}}
	onlyVolume := []Command{start[0], start[1], volume(10 * gib), local}
	const exceeded = "in storage pool fast is 12G: 10G in use, 3G more requested"
	testRefusals(t, []refused{
		{"container", start, inFast(102, "h2", 3*gib), cluster.ErrQuota, exceeded},
		{"volume", start, volume(3 * gib), cluster.ErrQuota, exceeded},
		{"growth", start, grow, cluster.ErrQuota, exceeded},
		{"snapshot", start, snapshot, cluster.ErrQuota, exceeded},
		{"snapshot of a volume", onlyVolume, snapshot, cluster.ErrQuota, exceeded},
		{"container without a limit", start, inFast(102, "h2", 0), cluster.ErrQuota, "no limit requested"},
		{"volume without a limit", start, volume(0), cluster.ErrQuota, "no limit requested"},
		{"unknown pool", nil, quotaInFast(gib), cluster.ErrNotFound, `storage pool "fast" not found`},
		{"negative", start, quotaInFast(-1), cluster.ErrInvalid, "storage pool fast"},
		{"rm", start[:2], DropStoragePool{Name: "fast"}, cluster.ErrConflict, "project default"},
	})

	s := must(t, must(t, NewState(), threeHosts()...), start...)
	s = must(t, s, volume(2*gib), create(102, "h2"), quotaInFast(gib), create(103, "h3"))
	if use := s.StorageUsage("")["fast"]; use != (StorageUse{Bytes: 12 * gib}) {
		t.Errorf("the use is %+v", use)
	}
}

// A move is refused when it begins, and keeps its part of the quota until it ends.
func TestStorageQuotaCountsAMove(t *testing.T) {
	for _, to := range []string{"h1", "h2"} {
		s := beforeStorageMove(t, map[string]int64{"h1": 20 * gib, "h2": 20 * gib})
		small := must(t, s, quotaInFast(11*gib))
		refuses(t, small, moveToStorage(small, to, "fast"), cluster.ErrQuota)

		s = must(t, s, quotaInFast(12*gib))
		s = must(t, s, moveToStorage(s, to, "fast"))
		refuses(t, s, inFast(102, "h2", gib), cluster.ErrQuota)
	}
}
