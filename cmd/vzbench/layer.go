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

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/disk/storage"
)

// Sizes of the layer case.
const (
	layerFiles = 20_000
	layerFile  = 1 << 30 / layerFiles // bytes
	layerDirs  = 100
)

// layer copies a 1 GiB layer of 20,000 files, alternately as a migration does and with a tar pipe. Both write to the
// same disk, which is synced before each copy.
func layer(ctx context.Context, b *bench, runs int) (_ []result, err error) {
	dir, err := os.MkdirTemp("/var/tmp", "vzbench-layer-")
	if err != nil {
		return nil, fmt.Errorf("failed to create a directory for the layer: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	thin := storage.Images{Thin: true}
	large := filepath.Join(dir, "large")
	limit := runtime.Space{Bytes: 4 << 30}
	if err := os.Mkdir(large, 0o700); err != nil {
		return nil, err
	}
	if err := thin.Create(large+".img", limit); err != nil {
		return nil, err
	}
	if err := thin.Mount(large+".img", large, 0, limit); err != nil {
		return nil, err
	}
	defer thin.Unmount(large)
	if err := createLayer(large, b.sized(layerFiles), layerFile); err != nil {
		return nil, err
	}
	if err := b.ageDirectory(ctx, large); err != nil {
		return nil, err
	}
	var ours, baseline []float64
	for range runs {
		to := filepath.Join(dir, "to")
		copied, err := copyBlocks(ctx, large, to)
		if err != nil {
			return nil, err
		}
		piped, err := tarToTar(ctx, large, to)
		if err != nil {
			return nil, err
		}
		ours = append(ours, copied)
		baseline = append(baseline, piped)
	}
	return []result{compare("layer", ours, baseline)}, nil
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

// copyBlocks copies a layer's image as the first pass of a migration does, and returns the time in ms.
func copyBlocks(ctx context.Context, from, to string) (float64, error) {
	if err := os.RemoveAll(to); err != nil {
		return 0, err
	}
	unix.Sync()
	thin := storage.Images{Thin: true}
	disk, err := thin.Read(from + ".img")
	if err != nil {
		return 0, err
	}
	image, err := thin.Write(to, disk.Size(), runtime.Space{})
	if err != nil {
		return 0, errors.Join(err, disk.Close())
	}
	c := blockcopy.Local{From: blockcopy.NewSender(disk), To: blockcopy.NewReceiver([]int64{disk.Size()}, image)}
	defer c.Close()
	begin := time.Now()
	err = c.Pass(ctx, false)
	return ms(time.Since(begin)), err
}

func tarToTar(ctx context.Context, from, to string) (float64, error) {
	if err := os.RemoveAll(to); err != nil {
		return 0, err
	}
	if err := os.MkdirAll(to, 0o755); err != nil {
		return 0, err
	}
	unix.Sync()
	begin := time.Now()
	out, err := exec.CommandContext(ctx, "sh", "-c", `tar -C "$0" -c . | tar -C "$1" -x`, from, to).CombinedOutput()
	if err != nil {
		return 0, fmt.Errorf("tar to tar: %w: %s", err, out)
	}
	return ms(time.Since(begin)), nil
}
