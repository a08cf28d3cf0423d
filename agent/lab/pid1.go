package lab

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"syscall"
	"time"
)

// restartDelay is how long init waits before it restarts the agent.
const restartDelay = 300 * time.Millisecond

// pid1 is a machine's init process. It restarts the agent whenever it exits. It also reaps orphaned processes, such as
// containers whose agent has died.
type pid1 struct {
	argv  []string // empty: no agent
	agent int      // pid, 0 while none runs
}

// runPID1 runs until SIGTERM. SIGUSR1 kills the agent, SIGUSR2 starts it at once.
func runPID1(argv []string) error {
	if os.Getpid() != 1 {
		return errors.New("lab-init run must be PID 1 of a lab host")
	}
	signals := make(chan os.Signal, 64)
	signal.Notify(signals, syscall.SIGCHLD, syscall.SIGTERM, syscall.SIGUSR1, syscall.SIGUSR2)
	p := &pid1{argv: argv}
	p.reap() // children that exited before Notify
	restart := time.NewTimer(0)
	for {
		select {
		case <-restart.C:
			p.start(restart)
		case s := <-signals:
			switch s {
			case syscall.SIGCHLD:
				if p.reap() {
					restart.Reset(restartDelay)
				}
			case syscall.SIGUSR1:
				p.signal(syscall.SIGKILL)
			case syscall.SIGUSR2:
				restart.Reset(0)
			case syscall.SIGTERM:
				p.shutdown(signals)
				return nil
			}
		}
	}
}

// start starts the agent, unless it is running, the machine has none, or it must stay down.
func (p *pid1) start(retry *time.Timer) {
	if _, err := os.Stat(filepath.Join(homeDir, stayDownFile)); err == nil || len(p.argv) == 0 || p.agent != 0 {
		return
	}
	pid, err := p.exec()
	if err != nil {
		fmt.Fprintf(os.Stderr, "failed to start the agent: %v\n", err)
		retry.Reset(time.Second)
		return
	}
	p.agent = pid
	if err := os.WriteFile(filepath.Join(homeDir, pidFile), []byte(strconv.Itoa(pid)), 0o644); err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
}

func (p *pid1) exec() (int, error) {
	null, err := os.Open(os.DevNull)
	if err != nil {
		return 0, err
	}
	defer null.Close()
	log, err := os.OpenFile(filepath.Join(homeDir, "agent.log"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		return 0, err
	}
	defer log.Close()
	return syscall.ForkExec(p.argv[0], p.argv, &syscall.ProcAttr{
		Dir: "/", Env: os.Environ(), Files: []uintptr{null.Fd(), log.Fd(), log.Fd()},
		Sys: &syscall.SysProcAttr{Setsid: true},
	})
}

// reap reaps all exited children and reports whether the agent was one of them.
func (p *pid1) reap() (agent bool) {
	for {
		pid, err := syscall.Wait4(-1, nil, syscall.WNOHANG, nil)
		if errors.Is(err, syscall.EINTR) {
			continue
		}
		if pid <= 0 || err != nil {
			return agent
		}
		if pid == p.agent {
			p.agent = 0
			agent = true
			if err := os.Remove(filepath.Join(homeDir, pidFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
				fmt.Fprintln(os.Stderr, err)
			}
		}
	}
}

func (p *pid1) signal(s syscall.Signal) {
	if p.agent != 0 {
		_ = syscall.Kill(p.agent, s) // the child is not reaped yet, so its PID cannot have been reused
	}
}

// shutdown gives the agent time to exit, then kills all other processes.
func (p *pid1) shutdown(signals <-chan os.Signal) {
	p.signal(syscall.SIGTERM)
	timeout := time.After(3 * time.Second)
	for p.agent != 0 {
		select {
		case s := <-signals:
			if s == syscall.SIGCHLD {
				p.reap()
			}
		case <-timeout:
			p.agent = 0
		}
	}
	_ = syscall.Kill(-1, syscall.SIGKILL)
}
