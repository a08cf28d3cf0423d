package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/disk/storage"
)

// Sizes and goals of the layer case.
const (
	layerFiles = 20_000
	layerFile  = 1 << 30 / layerFiles // bytes
	goalLayer  = 1.0                  // ratio to a tar pipe
	goalSecond = 1000.0               // ms for a pass without changes
	goalFlat   = 1.5                  // slowdown of the frozen pass with manyFiles in the same number of directories
	manyFiles  = 10 * layerFiles
	layerDirs  = 100
)

// layer copies a 1 GiB layer of 20,000 files, alternately with migration passes and with a tar pipe. Both write to the
// same disk, which is synced before each copy.
func layer(ctx context.Context, b *bench, runs int) (_ []result, err error) {
	dir, err := os.MkdirTemp("/var/tmp", "vzbench-layer-")
	if err != nil {
		return nil, fmt.Errorf("failed to create a directory for the layer: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	thin := storage.Images{Thin: true}
	large := filepath.Join(dir, "large")
	many := filepath.Join(dir, "many")
	for _, at := range []string{large, many} {
		limit := runtime.Space{Bytes: 4 << 30}
		if err := os.Mkdir(at, 0o700); err != nil {
			return nil, err
		}
		if err := thin.Create(at+".img", limit); err != nil {
			return nil, err
		}
		if err := thin.Mount(at+".img", at, 0, limit); err != nil {
			return nil, err
		}
		defer thin.Unmount(at)
	}
	if err := createLayer(large, b.sized(layerFiles), layerFile); err != nil {
		return nil, err
	}
	if err := createLayer(many, b.sized(manyFiles), 0); err != nil {
		return nil, err
	}
	var ours, baseline, second, frozen, more []float64
	for range runs {
		to := filepath.Join(dir, "to")
		p, err := timePasses(ctx, large, to)
		if err != nil {
			return nil, err
		}
		s, err := timePasses(ctx, many, to)
		if err != nil {
			return nil, err
		}
		took, err := tarToTar(ctx, large, to)
		if err != nil {
			return nil, err
		}
		ours = append(ours, p.first)
		baseline = append(baseline, took)
		second = append(second, p.second)
		frozen = append(frozen, p.last)
		more = append(more, s.last)
		b.logf("layer: first pass %.0f ms, tar %.0f ms, second pass %.0f ms, frozen pass %.0f ms, with ten times the "+
			"files %.0f ms", p.first, took, p.second, p.last, s.last)
	}
	return []result{
		compare("layer", ours, baseline, new(goalLayer)),
		absolute("layer-second-pass", "ms", second, goalSecond),
		compare("layer-frozen-pass", more, frozen, new(goalFlat)),
	}, nil
}

func createLayer(dir string, files, size int) error {
	content := make([]byte, size)
	for n := range files {
		subdir := filepath.Join(dir, strconv.Itoa(n*layerDirs/files))
		if err := os.MkdirAll(subdir, 0o755); err != nil {
			return err
		}
		_, _ = rand.Read(content) // never fails
		if err := os.WriteFile(filepath.Join(subdir, strconv.Itoa(n)), content, 0o644); err != nil {
			return err
		}
	}
	return nil
}

// passTimes are in milliseconds.
type passTimes struct{ first, second, last float64 }

// timePasses copies an unchanging layer image as a migration does: a full pass, an incremental pass and the final pass.
func timePasses(ctx context.Context, from, to string) (t passTimes, err error) {
	if err := os.RemoveAll(to); err != nil {
		return t, err
	}
	if err := flush(); err != nil {
		return t, err
	}
	thin := storage.Images{Thin: true}
	disk, err := thin.Read(from + ".img")
	if err != nil {
		return t, err
	}
	image, err := thin.Write(to, disk.Size(), runtime.Space{})
	if err != nil {
		return t, errors.Join(err, disk.Close())
	}
	c := blockcopy.Local{From: blockcopy.NewSender(disk), To: blockcopy.NewReceiver([]int64{disk.Size()}, image)}
	defer c.Close()
	for i, took := range []*float64{&t.first, &t.second, &t.last} {
		begin := time.Now()
		if err := c.Pass(ctx, i == 2); err != nil {
			return t, err
		}
		*took = ms(time.Since(begin))
	}
	return t, nil
}

func tarToTar(ctx context.Context, from, to string) (float64, error) {
	if err := os.RemoveAll(to); err != nil {
		return 0, err
	}
	if err := os.MkdirAll(to, 0o755); err != nil {
		return 0, err
	}
	if err := flush(); err != nil {
		return 0, err
	}
	begin := time.Now()
	out, err := exec.CommandContext(ctx, "sh", "-c", `tar -C "$0" -c . | tar -C "$1" -x`, from, to).CombinedOutput()
	if err != nil {
		return 0, fmt.Errorf("tar to tar: %w: %s", err, out)
	}
	return ms(time.Since(begin)), nil
}

// flush syncs all file systems, so that a measurement does not include earlier writes.
func flush() error {
	if out, err := exec.Command("sync").CombinedOutput(); err != nil {
		return fmt.Errorf("sync: %w: %s", err, out)
	}
	return nil
}
