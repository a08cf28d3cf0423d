package checkpoint

import (
	"os"
	"path/filepath"
	"time"
)

// ClocksPattern matches the name of CRIU's image of the time namespace.
const ClocksPattern = "timens-*.img"

// SuspendedAt holds the time of day at which the clocks of a suspended or sleeping container have stopped.
var SuspendedAt = File[time.Time]{Name: "vz-suspended.img", Limit: 4096, Durable: true, Encoding: JSON[time.Time]()}

// MarkSuspended writes SuspendedAt into a checkpoint that CRIU has just written.
func MarkSuspended(images string) error {
	found, _ := filepath.Glob(filepath.Join(images, ClocksPattern)) // the pattern is valid
	if len(found) == 0 {
		return nil
	}
	clocks, err := os.Stat(found[0])
	if err != nil {
		return err
	}
	return SuspendedAt.Write(images, clocks.ModTime().UTC())
}
