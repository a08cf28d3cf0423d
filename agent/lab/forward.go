package lab

import (
	"fmt"
	"io"
	"net"
	"os"
	"time"
)

// firstListener is the descriptor of the first listener that the LAN's process inherits.
const firstListener = 5

// DashboardURL returns the address at which a browser on this machine reaches a host's dashboard and API.
func (l *Lab) DashboardURL(host string) string {
	if m := l.state.machine(host); m != nil {
		return m.Dashboard
	}
	return ""
}

// listenForHosts opens a free loopback port of this machine for each host. It returns the listeners, which the caller
// closes even after an error, and the address of each one's agent.
func (s *state) listenForHosts() (listeners []*os.File, agents []string, err error) {
	for _, m := range s.Machines {
		if m.Name == Outside {
			continue
		}
		ln, err := net.ListenTCP("tcp4", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
		if err != nil {
			return listeners, nil, fmt.Errorf("failed to open a port for the dashboard of %s: %w", m.Name, err)
		}
		f, err := ln.File()
		if ln.Close(); err != nil {
			return listeners, nil, err
		}
		m.Dashboard = "https://" + ln.Addr().String()
		listeners = append(listeners, f)
		agents = append(agents, m.Address+":7443")
	}
	return listeners, agents, nil
}

// forwardToAgents starts to serve the inherited listeners. They stay in the machine's network namespace, while this
// process dials in that of the LAN, so the machine needs no interface or route to the lab.
func forwardToAgents(agents []string) error {
	for i, agent := range agents {
		f := os.NewFile(uintptr(firstListener+i), "listener")
		ln, err := net.FileListener(f)
		if f.Close(); err != nil {
			return err
		}
		go func() {
			for {
				if conn, err := ln.Accept(); err == nil {
					go relay(conn, agent)
				} else {
					time.Sleep(100 * time.Millisecond) // out of file descriptors, most likely
				}
			}
		}()
	}
	return nil
}

// relay copies between a client and an agent until the agent closes the connection or the client fails.
func relay(client net.Conn, address string) {
	defer client.Close()
	agent, err := net.DialTimeout("tcp", address, 5*time.Second)
	if err != nil {
		return
	}
	defer agent.Close()
	go func() {
		_, _ = io.Copy(agent, client)
		_ = agent.(*net.TCPConn).CloseWrite()
	}()
	_, _ = io.Copy(client, agent)
}
