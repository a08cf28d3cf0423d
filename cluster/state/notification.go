package state

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// NotificationTargets returns all notification targets, sorted by name.
func (s *State) NotificationTargets() []*cluster.NotificationTarget {
	return slices.SortedFunc(maps.Values(s.notificationTargets),
		func(a, b *cluster.NotificationTarget) int { return cmp.Compare(a.Name, b.Name) })
}

// NotificationTarget returns the named notification target, or ErrNotFound.
func (s *State) NotificationTarget(name string) (*cluster.NotificationTarget, error) {
	if t := s.notificationTargets[name]; t != nil {
		return t, nil
	}
	return nil, cluster.Refuse(cluster.ErrNotFound,
		"notification target %q not found; 'vzcluster notify ls' shows the targets", name)
}

// PutNotificationTarget adds a target, and returns the *NotificationTarget. If the name exists, it replaces the
// settings and keeps what the target has been told or is owed.
type PutNotificationTarget struct {
	Target cluster.NotificationTarget `json:"target"`
}

func (c PutNotificationTarget) apply(s *State) (any, error) {
	t := c.Target
	if err := cluster.CheckName("notification target", t.Name); err != nil {
		return nil, err
	}
	switch old := s.notificationTargets[t.Name]; {
	case (t.Mail == nil) == (t.Webhook == nil):
		return nil, cluster.Refuse(cluster.ErrInvalid, "a notification target needs either mail settings or a webhook")
	case old != nil:
		t.Created = old.Created
		t.Status = old.Status
		t.Status.Error = ""
	case len(s.notificationTargets) >= cluster.MaxNotificationTargets:
		return nil, cluster.Refuse(cluster.ErrConflict,
			"a cluster can have at most %d notification targets; remove one first", cluster.MaxNotificationTargets)
	}
	put(s, &s.notificationTargets, t.Name, &t)
	return &t, nil
}

// DropNotificationTarget removes a target.
type DropNotificationTarget struct {
	Name string `json:"name"`
}

func (c DropNotificationTarget) apply(s *State) (any, error) {
	if _, err := s.NotificationTarget(c.Name); err != nil {
		return nil, err
	}
	drop(s, &s.notificationTargets, c.Name)
	return nil, nil
}

// ReportDelivery stores what a target has been told. It does nothing if the target with that name and time of creation
// was removed.
type ReportDelivery struct {
	Name    string                 `json:"name"`
	Created time.Time              `json:"created"`
	Status  cluster.DeliveryStatus `json:"status"`
}

func (c ReportDelivery) apply(s *State) (any, error) {
	if old := s.notificationTargets[c.Name]; old != nil && old.Created.Equal(c.Created) {
		t := *old
		t.Status = c.Status
		put(s, &s.notificationTargets, t.Name, &t)
	}
	return nil, nil
}
