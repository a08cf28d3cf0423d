package lvm

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blocktrace"
	"github.com/vzcluster/vzcluster/runtime/disk/pool"
)

// thinData implements pool.Disk.Data.
func (p *Pool) thinData(id string, disk *pool.Disk) (runtime.Extents, error) {
	if err := writeCache(disk.File); err != nil {
		return nil, err
	}
	whole := runtime.Extents{{End: disk.Size}}
	mapped, err := p.mappedWithin(context.Background(), id, whole)
	if err != nil { // another program may hold the snapshot of the metadata; this only costs time
		return whole, nil
	}
	return mapped, nil
}

// mappedWithin returns those of some parts of a thin volume that have blocks. Only the thin pool's metadata tells.
func (p *Pool) mappedWithin(ctx context.Context, id string, parts runtime.Extents) (_ runtime.Extents, err error) {
	rows, err := report[map[string]string](ctx, "lvs", "thin_id,lv_dm_path", p.volumePath(id), p.thinPath())
	if err != nil {
		return nil, err
	}
	var number, thinPool string
	for _, row := range rows {
		if row["thin_id"] != "" {
			number = row["thin_id"]
		} else {
			thinPool = row["lv_dm_path"]
		}
	}
	message := func(text string) error {
		return run(ctx, nil, "dmsetup", "message", filepath.Base(thinPool)+"-tpool", "0", text)
	}
	p.dumping.Lock()
	defer p.dumping.Unlock()
	if err := message("reserve_metadata_snap"); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, message("release_metadata_snap")) }()
	dump, out := io.Pipe()
	defer dump.Close()
	go func() {
		out.CloseWithError(run(ctx, out, "thin_dump", "--metadata-snap", "--dev-id", number, thinPool+"_tmeta"))
	}()
	mapped, err := parseDump(dump)
	return parts.Without(parts.Without(mapped)), err
}

var (
	chunkSize = regexp.MustCompile(`<superblock .* data_block_size="(\d+)"`)
	mapping   = regexp.MustCompile(`_mapping origin_(?:block|begin)="(\d+)" data_\w+="\d+"(?: length="(\d+)")? time=`)
)

// parseDump returns the mappings in the output of thin_dump.
func parseDump(dump io.Reader) (mapped runtime.Extents, err error) {
	number := func(digits string) int64 { n, _ := strconv.ParseInt(digits, 10, 64); return n } // "" is 0
	var chunk int64
	hasDevice := false
	lines := bufio.NewScanner(dump)
	for lines.Scan() {
		line := lines.Text()
		if match := mapping.FindStringSubmatch(line); match != nil {
			start := number(match[1]) * chunk
			mapped = append(mapped, runtime.Extent{Start: start, End: start + max(number(match[2]), 1)*chunk})
		} else if strings.Contains(line, "_mapping ") {
			return nil, fmt.Errorf("thin_dump has printed the unknown line %q", line)
		} else if match := chunkSize.FindStringSubmatch(line); match != nil {
			chunk = number(match[1]) * blocktrace.SectorSize
		}
		hasDevice = hasDevice || strings.Contains(line, "<device ")
	}
	if chunk == 0 || !hasDevice {
		return nil, errors.Join(errors.New("thin_dump has not printed the volume"), lines.Err())
	}
	return mapped.Merged(), lines.Err()
}
