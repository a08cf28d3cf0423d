package power

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/hooks"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// offTimeout limits one attempt to switch a failed host off.
const offTimeout = time.Minute

// SwitchOff cuts the power of a host without its help, and returns nil only when the power is off.
func (pc *Controller) SwitchOff(ctx context.Context, host string) error {
	ctx, cancel := context.WithTimeout(ctx, offTimeout)
	defer cancel()
	h := pc.Store.State().Host(host)
	switch {
	case h == nil:
		return rpc.NotFound("host", host, "vzcluster host ls")
	case h.Power.Method == cluster.PowerCommand:
		return pc.switchPower(ctx, h, false)
	case h.Power.Method != cluster.PowerIPMI:
		return fmt.Errorf("host %s has no power method that works without it; see 'vzcluster host set %s --power'",
			host, host)
	}
	if err := hooks.RunProgram(ctx, "ipmitool", pc.ipmiArgs(h.Power, "off")...); err != nil {
		return err
	}
	for { // the controller acknowledges the command before it has acted
		status, err := exec.CommandContext(ctx, "ipmitool", pc.ipmiArgs(h.Power, "status")...).Output()
		if err == nil && strings.Contains(string(status), "Power is off") {
			return nil
		}
		if wait.Sleep(ctx, 500*time.Millisecond) != nil {
			return fmt.Errorf("the management controller of %s does not report that the power is off: %w", host,
				ctx.Err())
		}
	}
}

func (pc *Controller) ipmiArgs(p cluster.Power, action string) []string {
	return []string{
		"-I", "lanplus", "-H", p.Address, "-U", p.User, "-f", filepath.Join(pc.Hooks.Path, p.Password), "chassis",
		"power", action,
	}
}
