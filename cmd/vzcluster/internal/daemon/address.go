package daemon

import (
	"context"
	"errors"
	"time"

	"github.com/vzcluster/vzcluster/agent"
	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// errAddressChanged is the cause with which an agent is stopped so that it can start again with its new address.
var errAddressChanged = errors.New("this host's address has changed")

// addressInterval is how often an agent without a configured advertise address detects it again.
const addressInterval = 5 * time.Second

// detectAdvertise is like DetectAdvertise, but prefers the bridge and uplink that init or join chose.
func detectAdvertise(cfg config.Config) string {
	at, _ := agent.Connection(cfg)
	cfg.Network.Bridge = at.Bridge
	cfg.Network.Uplink = at.Uplink
	return cfg.DetectAdvertise()
}

// watchAddress returns errAddressChanged once detect has returned the same new address twice in a row, which ignores
// the steps of a reconfiguration. Detect returns "" if it finds no address. The result is nil if ctx is done first.
func watchAddress(ctx context.Context, current string, detect func() string) error {
	for last := current; wait.Sleep(ctx, wait.Aligned(addressInterval)) == nil; {
		now := detect()
		if now != "" && now != current && now == last {
			return errAddressChanged
		}
		last = now
	}
	return nil
}
