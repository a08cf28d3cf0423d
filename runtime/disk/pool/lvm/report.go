package lvm

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/disk/pool"
)

// The percentages of a thin pool's data or metadata from which List warns, and from which no disk is added or grown.
const (
	warnPercent = 80
	fullPercent = 95
)

const groupFields = "vg_tags,vg_size,vg_free,vg_extent_size,vg_missing_pv_count"

// group is a row of vgs.
type group struct {
	Tags    string `json:"vg_tags"`
	Size    int64  `json:"vg_size,string"`
	Free    int64  `json:"vg_free,string"`
	Extent  int64  `json:"vg_extent_size,string"`
	Missing int    `json:"vg_missing_pv_count,string"`
}

const volumeFields = "lv_name,lv_tags,lv_size,segtype,lv_active_locally,data_percent,metadata_percent,zero,discards," +
	"lv_health_status"

// volume is a row of lvs.
type volume struct {
	group
	Name     string `json:"lv_name"`
	Tags     string `json:"lv_tags"`
	Size     int64  `json:"lv_size,string"`
	Type     string `json:"segtype"`
	Active   string `json:"lv_active_locally"`
	Data     string `json:"data_percent"` // empty unless it is thin and active
	Metadata string `json:"metadata_percent"`
	Zeroes   string `json:"zero"`
	Discards string `json:"discards"`
	Health   string `json:"lv_health_status"`
}

func percent(field string) float64 {
	value, _ := strconv.ParseFloat(field, 64) // an empty field is 0
	return value
}

func hasTag(tags, tag string) bool { return slices.Contains(strings.Split(tags, ","), tag) }

// sizeTag starts the tag with the size of the disk in bytes. LVM rounds the size of the volume up to whole extents.
// The tag is set only after the bytes were cleared, so a crash never exposes their former contents.
const sizeTag = "vzcluster.size="

func tagOfSize(size int64) string { return sizeTag + strconv.FormatInt(size, 10) }

// diskSize returns 0 for a volume whose creation was interrupted.
func (v volume) diskSize() int64 {
	for tag := range strings.SplitSeq(v.Tags, ",") {
		if text, ok := strings.CutPrefix(tag, sizeTag); ok {
			size, _ := strconv.ParseInt(text, 10, 64)
			return size
		}
	}
	return 0
}

// taken returns the bytes that a volume takes. LVM knows those of a thin volume only while that is active.
func (v volume) taken() int64 {
	if v.Type == "thin" || v.Type == "thin-pool" {
		return int64(float64(v.Size) * percent(v.Data) / 100)
	}
	return v.Size
}

// checkThin returns why a volume cannot serve as the thin pool of a storage pool.
func (v volume) checkThin(path string) error {
	switch {
	case v.Name == "":
		return fmt.Errorf("the thin pool %s: %w", path, pool.ErrAbsent)
	case v.Type != "thin-pool":
		return fmt.Errorf("%s is not a thin pool; create one with 'lvcreate --type thin-pool'", path)
	case v.Zeroes != "1":
		return fmt.Errorf("the thin pool %s would show old data in new disks; run 'lvchange --zero y %[1]s'", path)
	case v.Discards == "ignore":
		return fmt.Errorf("the thin pool %s ignores discards; run 'lvchange --discards passdown %[1]s'", path)
	}
	return nil
}

// fullness says what is wrong with a thin pool that is used to at least limit percent. Otherwise it returns "".
func (v volume) fullness(path string, limit float64) string {
	switch {
	case percent(v.Metadata) >= limit:
		return fmt.Sprintf("the metadata of the thin pool %s is %.0f%% full; run 'lvextend --poolmetadatasize "+
			"+SIZE %[1]s'", path, percent(v.Metadata))
	case percent(v.Data) >= limit:
		return fmt.Sprintf("the thin pool %s is %.0f%% full; delete data, or run 'lvextend --size +SIZE %[1]s'", path,
			percent(v.Data))
	case v.Health != "":
		return fmt.Sprintf("LVM reports the thin pool %s as %q; see lvmthin(7) for its repair", path, v.Health)
	}
	return ""
}

// survey is what LVM reports about the place of a storage pool.
type survey struct {
	group
	volumes map[string]volume // by name, also those of others
	thin    volume            // zero without a thin pool
}

// inspect returns pool.ErrAbsent if the host lacks the volume group.
func (p *Pool) inspect(ctx context.Context) (s survey, err error) {
	rows, err := report[volume](ctx, "lvs", volumeFields+","+groupFields, p.group)
	if len(rows) == 0 { // the group is empty, missing or unreadable
		groups, failed := report[group](ctx, "vgs", groupFields, "--select", `vg_name="`+p.group+`"`)
		if len(groups) == 0 {
			return s, cmp.Or(failed, fmt.Errorf("the volume group %s: %w", p.group, pool.ErrAbsent))
		}
		return survey{group: groups[0]}, err
	}
	s = survey{group: rows[0].group, volumes: map[string]volume{}}
	for _, v := range rows {
		s.volumes[v.Name] = v
	}
	s.thin = s.volumes[p.thin]
	return s, nil
}

// survey returns pool.ErrUnavailable unless the volume group has the mark of the storage pool.
func (p *Pool) survey(ctx context.Context) (survey, error) {
	s, err := p.inspect(ctx)
	if err == nil && !hasTag(s.Tags, p.mark) {
		err = fmt.Errorf("the volume group %s lacks the tag %s; is it another one of that name?", p.group, p.mark)
	}
	return s, p.unavailable(ctx, err)
}

// unavailable turns an error into pool.ErrUnavailable, unless the context has ended.
func (p *Pool) unavailable(ctx context.Context, err error) error {
	if err == nil || ctx.Err() != nil {
		return err
	}
	return pool.Unavailable(p.name, err.Error())
}

// measure is a survey that also checks the thin pool. It activates that, because LVM knows its use only then.
func (p *Pool) measure(ctx context.Context) (survey, error) {
	s, err := p.survey(ctx)
	if err != nil || p.thin == "" {
		return s, err
	}
	if err := s.thin.checkThin(p.thinPath()); err != nil || s.thin.Data != "" {
		return s, p.unavailable(ctx, err)
	}
	if err := change(ctx, "lvchange", "--activate", "y", p.thinPath()); err != nil {
		return s, p.unavailable(ctx, err)
	}
	return p.survey(ctx)
}

// margin is the least number of zero bytes behind a disk. Udev looks for the signatures of RAID arrays and of ZFS at
// the end of a volume, where the files of a guest must therefore not lie.
const margin = 1 << 20

// volumeSize returns the size of the volume for a disk.
func (g group) volumeSize(disk int64) int64 {
	return (disk + margin + g.Extent - 1) / g.Extent * g.Extent
}

// needSpace returns an error that matches ENOSPC unless volumes may grow by some bytes.
func (p *Pool) needSpace(s survey, bytes int64) error {
	if full := s.thin.fullness(p.thinPath(), fullPercent); full != "" {
		return fmt.Errorf("%w: %s", unix.ENOSPC, full)
	}
	if p.thin == "" && bytes > s.Free {
		return fmt.Errorf("%w: the disk needs %d MiB and the volume group %s has %d MiB free; give the disk a smaller "+
			"size, or add space with vgextend", unix.ENOSPC, bytes>>20, p.group, s.Free>>20)
	}
	return nil
}

// List implements pool.Pool. It includes a disk whose creation was interrupted, so that the caller can remove it.
func (p *Pool) List(ctx context.Context) (pool.Listing, error) {
	s, err := p.measure(ctx)
	if err != nil {
		return pool.Listing{}, err
	}
	l := pool.Listing{Disks: p.disksIn(s), Size: s.Size, Available: s.Free, Reserves: true}
	if p.thin != "" {
		l = pool.Listing{Disks: l.Disks, Size: s.thin.Size, Available: s.thin.Size - s.thin.taken(), Clones: true}
		l.Warning = s.thin.fullness(p.thinPath(), warnPercent)
		l.ReadOnly = s.thin.Health == "metadata_read_only" || s.thin.Health == "failed"
	}
	if p.needSpace(s, 0) != nil {
		l.Available = 0
	}
	if s.Missing > 0 {
		l.Warning = fmt.Sprintf("the volume group %s lacks a physical volume; 'pvs' shows which", p.group)
	}
	return l, nil
}

// disksIn returns the bytes that each disk takes, by ID.
func (p *Pool) disksIn(s survey) map[string]int64 {
	disks := map[string]int64{}
	for name, v := range s.volumes {
		if id, ok := strings.CutPrefix(name, p.prefix); ok && hasTag(v.Tags, p.tag) {
			disks[id] = v.taken()
		}
	}
	return disks
}
