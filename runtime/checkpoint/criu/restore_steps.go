package criu

import (
	"errors"
	"fmt"
	"os"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/cgroups"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/descriptors"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/files"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/innernet"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/namespaces"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/network"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/overlays"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/process"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/runtimes"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/tcp"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/timers"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// The phases of a restore, in order.
const (
	restoreStart        phase = iota // CRIU has no request yet
	preRestore                       // CRIU has created no process yet
	setupNamespaces                  // init and its namespaces exist
	postSetupNamespaces              // init is in its cgroup; the other processes and the sockets come next
	postRestore                      // all processes and sockets exist, and the processes wait in CRIU's code
	postRestoreReply                 // the end of the same notification, so that steps can overlap within it
	preResume                        // CRIU has stopped the processes for the last time; it may ignore an error
	restoreEnd                       // CRIU has answered the request; no step can start here
)

// restoreSteps returns our part of a restore; see runner for the order.
func restoreSteps() []step[*restore] {
	return []step[*restore]{
		{"check CRIU", restoreStart, restoreStart, (*restore).checkBuild},
		{"bind root", restoreStart, restoreStart, (*restore).bindRoot},
		{"build tmpfs", restoreStart, restoreStart, (*restore).buildTmpfs},
		{"declare nested resources", restoreStart, restoreStart, (*restore).declareNested},
		{"create cgroups", restoreStart, restoreStart, (*restore).createCgroups},
		{"edit images", restoreStart, restoreStart, (*restore).editImages},
		{"configure CRIU", restoreStart, restoreStart, (*restore).configureCRIU},
		{"create deleted files", restoreStart, restoreStart, (*restore).createDeletedFiles},
		{"load connections", preRestore, preRestore, (*restore).loadConnections},
		{"load processes", restoreStart, preRestore, (*restore).loadProcesses},
		{"start network", setupNamespaces, setupNamespaces, (*restore).startNetwork},
		{"advance IPC IDs", setupNamespaces, setupNamespaces, (*restore).advanceIPC},
		{"limit cgroups", postSetupNamespaces, postSetupNamespaces, (*restore).limitCgroups},
		{"lock TCP", postSetupNamespaces, postSetupNamespaces, (*restore).lockTCP},
		{"wait for network", postSetupNamespaces, postSetupNamespaces, (*restore).waitForNetwork},
		{"configure networks", postSetupNamespaces, postSetupNamespaces, (*restore).configureNetworks},
		{"add routes", postSetupNamespaces, postSetupNamespaces, (*restore).addRoutes},
		{"list processes", postRestore, postRestore, (*restore).listProcesses},
		{"apply namespaces", postRestore, restoreEnd, (*restore).applyNamespaces},
		{"renew start times", postRestore, postRestoreReply, (*restore).renewStartTimes},
		{"apply firewall", postRestore, postRestoreReply, (*restore).applyFirewall},
		{"apply processes", postRestore, postRestore, (*restore).applyProcesses},
		{"reset connections", postRestore, postRestore, (*restore).resetConnections},
		{"recreate connections", postRestore, postRestore, (*restore).recreateConnections},
		{"remove routes", postRestore, postRestore, (*restore).removeRoutes},
		{"apply connections", postRestore, postRestore, (*restore).applyConnections},
		{"apply descriptors", postRestoreReply, restoreEnd, (*restore).applyDescriptors},
		{"freeze", preResume, preResume, (*restore).freeze}, // first in its phase: no failure may skip it
		{"finish processes", preResume, restoreEnd, (*restore).finishProcesses},
	}
}

// notified implements notifyFunc.
func (r *restore) notified(script string, pid int) error {
	switch script {
	case "pre-restore":
		return r.steps.reach(preRestore)
	case "setup-namespaces":
		r.session.init.Store(int32(pid))
		return r.steps.reach(setupNamespaces)
	case "post-setup-namespaces":
		return r.steps.reach(postSetupNamespaces)
	case "post-restore":
		return r.steps.reach(postRestoreReply)
	case "pre-resume":
		return r.steps.reach(preResume)
	}
	return r.networks.Take(script, r.session.passed)
}

// initPID is valid from setupNamespaces on.
func (r *restore) initPID() int { return int(r.session.init.Load()) }

// checkBuild refuses a CRIU that would misread the images without an error.
func (r *restore) checkBuild() error { return r.session.criu.checkBuild() }

func (r *restore) bindRoot() (err error) {
	if r.dir, err = os.Open(r.images); err != nil {
		return fmt.Errorf("failed to open the checkpoint directory: %w", err)
	}
	r.options, err = restoreOptions(r.ct, r.dir)
	return err
}

// buildTmpfs comes before createCgroups, because a cgroup v2 that enables controllers cannot hold the builder.
func (r *restore) buildTmpfs() (err error) {
	if r.tmpfs, err = r.session.criu.takeBuilder(r.ct, r.images); err != nil {
		return err
	}
	external, err := r.tmpfs.Finish()
	r.options.External = append(r.options.External, external...)
	return markFailure(runtime.ErrRestoreFailed, err)
}

// declareNested tells CRIU the layers of the overlays, and which network namespaces it must pass.
func (r *restore) declareNested() (err error) {
	if r.networks, err = innernet.Load(r.images); err != nil {
		return err
	}
	r.options.External = append(r.options.External, r.networks.External()...)
	all, err := overlays.Load(r.images)
	for _, o := range all {
		r.options.External = append(r.options.External, o.External())
	}
	return err
}

func (r *restore) configureNetworks() error { return r.networks.Configure(r.initPID()) }

func (r *restore) renewStartTimes() error {
	if r.ct.Trial { // its files have no contents
		return nil
	}
	return runtimes.Guest{Init: r.initPID(), PIDs: r.pids, Root: r.ct.UID}.Renew(r.images)
}

func (r *restore) createCgroups() (err error) {
	r.limitsMemory, r.setLimits, err = cgroups.Restore(r.ct, r.images)
	return err
}

func (r *restore) editImages() error {
	if err := freezeAfterRestore(r.ct, r.images); err != nil {
		return err
	}
	return timers.FixImage(r.images)
}

// configureCRIU passes what a request cannot express.
func (r *restore) configureCRIU() error {
	return r.session.useStaged(r.limitsMemory)
}

func (r *restore) createDeletedFiles() (err error) {
	r.deleted, err = files.CreateDeleted(r.ct, r.images)
	return markFailure(runtime.ErrRestoreFailed, err)
}

func (r *restore) loadConnections() (err error) {
	r.connections, err = tcp.Load(r.images, 1)
	return err
}

func (r *restore) loadProcesses() (err error) {
	r.processes, err = process.Load(r.images)
	return err
}

func (r *restore) startNetwork() error {
	if err := checkOwner(r.initPID(), r.ct.UID); err != nil {
		return err
	}
	return r.hooks.Namespaces(r.initPID())
}

func (r *restore) advanceIPC() (err error) {
	if r.namespaces, err = namespaces.Load(r.images); err != nil {
		return err
	}
	return r.namespaces.AdvanceIPC(r.initPID())
}

func (r *restore) limitCgroups() error { return r.setLimits() }

// lockTCP locks only if something is in flight, or if other namespaces must wait for the firewall.
func (r *restore) lockTCP() error {
	r.tcpLocked = r.processes.NeedsLock() || !r.connections.Idle() || len(r.networks.External()) > 0
	if !r.tcpLocked {
		return nil
	}
	return r.connections.Lock(proc.Path(r.initPID(), "ns/net"))
}

func (r *restore) waitForNetwork() error { return r.hooks.Connected() }

func (r *restore) addRoutes() (err error) {
	r.routes, err = network.AddLastResort(r.initPID())
	return err
}

// removeRoutes comes before any connection may send, because the container itself would answer with a reset.
func (r *restore) removeRoutes() error { return r.routes.Remove() }

func (r *restore) listProcesses() (err error) {
	r.pids, err = r.ct.PIDs()
	return err
}

func (r *restore) applyNamespaces() error { return r.namespaces.Apply(r.initPID(), r.pids, r.ct.UID) }

// applyFirewall leaves the firewall to applyConnections if something is in flight.
func (r *restore) applyFirewall() error {
	if r.tcpLocked {
		return nil
	}
	return r.hooks.Firewall(r.initPID())
}

func (r *restore) applyProcesses() error {
	return r.processes.Apply(process.Container{PIDs: r.pids, UIDBase: r.ct.UID, CPUs: r.ct.CPUs})
}

func (r *restore) resetConnections() error { return r.connections.Reset(r.pids) }

func (r *restore) recreateConnections() error { return r.connections.Recreate() }

// applyConnections lets the recreated connections send once the firewall exists.
func (r *restore) applyConnections() error {
	if !r.tcpLocked {
		return nil
	}
	connected := wait.Async(func() error { return r.networks.Connect(r.initPID()) })
	err := r.hooks.Firewall(r.initPID())
	if err := errors.Join(err, connected()); err != nil {
		return err
	}
	if err := r.networks.Unlock(); err != nil {
		return err
	}
	return r.connections.Unlock()
}

func (r *restore) finishProcesses() error { return r.processes.Finish() }

func (r *restore) applyDescriptors() error { return descriptors.Restore(r.pids, r.images) }

func (r *restore) freeze() error { return r.hooks.Restored(r.initPID()) }
