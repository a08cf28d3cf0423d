package network

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
	keepnet "github.com/vzcluster/vzcluster/runtime/checkpoint/keep/network"
	"github.com/vzcluster/vzcluster/runtime/network/host/converge"
	"github.com/vzcluster/vzcluster/runtime/network/host/desired"
	"github.com/vzcluster/vzcluster/runtime/network/packet"
)

// heldTunnels keeps the keepnet.Tunnels of restored containers until their ports open. It uses files that only root
// can read, because the next agent may be the one that opens the ports.
type heldTunnels struct {
	dir    string
	log    *slog.Logger
	frames func(id int) [][]byte // that the container's stand-in holds
	replay func(id int, nics []runtime.NIC, frames [][]byte) error
}

// tunnelsFile is the content of such a file.
type tunnelsFile struct {
	Process desired.Process
	Tunnels keepnet.Tunnels
}

func (h *heldTunnels) path(id int) string { return filepath.Join(h.dir, fmt.Sprint("wireguard-", id)) }

// hold keeps the tunnels of the container with process pid.
func (h *heldTunnels) hold(id, pid int, tunnels keepnet.Tunnels) error {
	if len(tunnels) == 0 {
		return h.forget(id)
	}
	if h.dir == "" {
		return errors.New("the network has no run directory")
	}
	process, err := converge.ProcessOf(pid)
	if err != nil {
		return err
	}
	b, err := json.Marshal(tunnelsFile{process, tunnels})
	if err != nil {
		return err
	}
	if err := os.MkdirAll(h.dir, 0o700); err != nil {
		return err
	}
	return os.WriteFile(h.path(id), b, 0o600)
}

// forget deletes what hold has kept (idempotent).
func (h *heldTunnels) forget(id int) error {
	if h.dir == "" {
		return nil
	}
	if err := os.Remove(h.path(id)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// answerTime is how long the kernel gets to answer the handshakes that a stand-in has held.
const answerTime = 20 * time.Millisecond

// start completes the WireGuard interfaces of a container whose ports have opened (idempotent).
func (h *heldTunnels) start(id int, nics []runtime.NIC) error {
	if h.dir == "" {
		return nil
	}
	b, err := os.ReadFile(h.path(id))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	var held tunnelsFile
	if err := json.Unmarshal(b, &held); err != nil {
		return fmt.Errorf("failed to decode %s: %w", h.path(id), err)
	}
	pid := held.Process.PID
	if process, err := converge.ProcessOf(pid); err != nil || process != held.Process { // it was killed meanwhile
		return h.forget(id)
	}
	if held.Tunnels.AheadOf(time.Now()) {
		h.log.Warn("found this host's clock behind the last WireGuard handshake of a container; "+
			"its tunnels may pause, so synchronize the clocks of the hosts", "container", id)
	}

	if err := InNamespace(pid, held.Tunnels.SetKeys); err != nil {
		return err
	}
	// If both sides start a handshake at once, both fail. So the one that has woken the container comes first.
	if frames := latestInitiations(h.frames(id)); len(frames) > 0 {
		_ = h.replay(id, nics, frames) // the stand-in delivers them again
		time.Sleep(answerTime)
	}
	if err := InNamespace(pid, held.Tunnels.StartHandshakes); err != nil {
		return err
	}
	return h.forget(id)
}

// latestInitiations returns the last frame with which each sender has started a WireGuard handshake, after an empty
// virtio_net_hdr. A sender has given up its earlier attempts.
func latestInitiations(frames [][]byte) (latest [][]byte) {
	const udpHeader, initiationSize, initiationType = 8, 148, "\x01\x00\x00\x00"
	seen := map[packet.Ends]bool{}
	for _, b := range slices.Backward(frames) {
		frame, _ := packet.ParseFrame(b)
		ip, _ := frame.IP()
		ends, isUDP := ip.UDP()
		if !isUDP || seen[ends] {
			continue
		}
		message := ip.Payload[udpHeader:]
		if len(message) == initiationSize && bytes.HasPrefix(message, []byte(initiationType)) {
			seen[ends] = true
			latest = append(latest, append(make([]byte, vnetHeader), b...))
		}
	}
	return latest
}
