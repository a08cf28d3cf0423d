package vm

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
)

// qmpSocket returns the path of the QEMU Machine Protocol (QMP) socket.
func (m *Machine) qmpSocket() string { return filepath.Join(m.dir, "qmp.sock") }

// CutPower resets the machine without warning its kernel. Data that was not on disk is lost.
func (m *Machine) CutPower(ctx context.Context) error {
	if err := m.qmp(ctx, "system_reset"); err != nil {
		return err
	}
	// The server cannot close the connection any more.
	if err := m.ssh.Process.Kill(); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	<-m.disconnected
	return nil
}

// Pause freezes the machine, which simulates a hang.
func (m *Machine) Pause(ctx context.Context) error { return m.qmp(ctx, "stop") }

// Unpause resumes the machine after Pause.
func (m *Machine) Unpause(ctx context.Context) error { return m.qmp(ctx, "cont") }

// qmp runs a QMP command.
func (m *Machine) qmp(ctx context.Context, command string) error {
	conn, err := (&net.Dialer{}).DialContext(ctx, "unix", m.qmpSocket())
	if err != nil {
		return fmt.Errorf("failed to send %s to %s: %w", command, m.Name, err)
	}
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	defer stop()
	in := json.NewDecoder(conn)
	out := json.NewEncoder(conn)
	for _, name := range []string{"qmp_capabilities", command} {
		err := out.Encode(map[string]string{"execute": name})
		for answered := false; err == nil && !answered; {
			var reply struct{ Return, Error json.RawMessage } // a greeting or an event has neither
			err = in.Decode(&reply)
			if reply.Error != nil {
				err = errors.New(string(reply.Error))
			}
			answered = reply.Return != nil
		}
		if err != nil {
			return fmt.Errorf("failed to send %s to %s: %w", command, m.Name, err)
		}
	}
	return nil
}
