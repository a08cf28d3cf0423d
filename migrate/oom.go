package migrate

import "fmt"

// oomKills returns how many processes of a container the OOM killer has ended on a host; 0 if that is unknown.
func oomKills(host Host, id int) int64 {
	if host.Usage == nil {
		return 0
	}
	u, _ := host.Usage(id) // a stopped container has no counter
	return u.OOMKills
}

// oomWatch counts the OOM kills on the source since a migration began.
type oomWatch struct {
	host          Host
	id            int
	first, latest int64
}

func watchOOM(host Host, id int) *oomWatch {
	n := oomKills(host, id)
	return &oomWatch{host: host, id: id, first: n, latest: n}
}

// count returns the kills so far. The counter disappears with the cgroup, so call it before the container is ended.
func (w *oomWatch) count() int64 {
	w.latest = max(w.latest, oomKills(w.host, w.id))
	return w.latest - w.first
}

// explain adds the kills to the reason for an abort.
func (w *oomWatch) explain(reason error) error {
	if n := w.count(); n > 0 {
		return fmt.Errorf("%w; the OOM killer killed %d of the container's processes during the migration", reason, n)
	}
	return reason
}
