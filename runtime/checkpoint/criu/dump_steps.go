package criu

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/cgroups"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/descriptors"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/innernet"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/mounts"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/namespaces"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/overlays"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/process"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/runtimes"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/tmpfs"
	"github.com/vzcluster/vzcluster/runtime/sys/budget"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// The phases of a dump, in order.
const (
	dumpStart     phase = iota // the container is frozen, and CRIU has not touched it
	queryExtFiles              // CRIU has attached to all processes, and dumps them and their open files next
	postDump                   // CRIU has written its images
)

// dumpSteps returns our part of a dump; see runner for the order. The container is down meanwhile, so each step starts
// as early and ends as late as it can.
func dumpSteps() []step[*dump] {
	return []step[*dump]{
		{"inspect files", dumpStart, queryExtFiles, (*dump).inspectFiles},
		{"inspect mounts", dumpStart, queryExtFiles, (*dump).inspectMounts},
		{"open tmpfs", dumpStart, queryExtFiles, (*dump).openTmpfs},
		{"declare external files", queryExtFiles, queryExtFiles, (*dump).declareExternalFiles},
		{"save descriptors", dumpStart, queryExtFiles, (*dump).saveDescriptors},
		{"save cgroups", dumpStart, queryExtFiles, (*dump).saveCgroups},
		{"save namespaces", dumpStart, postDump, (*dump).saveNamespaces},
		{"inspect processes", dumpStart, queryExtFiles, (*dump).inspectProcesses},
		{"read threads", queryExtFiles, queryExtFiles, (*dump).readThreads},
		{"save processes", queryExtFiles, postDump, (*dump).saveProcesses},
		{"save connections", dumpStart, queryExtFiles, (*dump).saveConnections},
		{"save networks", queryExtFiles, postDump, (*dump).saveNetworks},
		{"save runtimes", queryExtFiles, postDump, (*dump).saveRuntimes},
		{"check AIO", postDump, postDump, (*dump).checkAIO},
		{"save deleted files", dumpStart, postDump, (*dump).saveDeletedFiles},
		{"save tmpfs", queryExtFiles, postDump, (*dump).saveTmpfs}, // not earlier: reading causes inotify events
		{"finish tmpfs", postDump, postDump, (*dump).finishTmpfs},
		{"edit images", postDump, postDump, (*dump).editImages},
		{"release images", postDump, postDump, (*dump).releaseImages}, // last: a migration then sends the images
	}
}

// notified implements notifyFunc.
func (d *dump) notified(script string, _ int) error {
	switch script {
	case "query-ext-files":
		return d.steps.reach(queryExtFiles)
	case tmpfs.Extension:
		if len(d.session.passed) != 1 {
			return errors.New("criu has passed no descriptor of a covered tmpfs")
		}
		return d.tmpfs.SaveCovered(d.images, d.session.passed[0])
	case "post-dump":
		return d.steps.reach(postDump)
	}
	return nil
}

// inspectFiles does its work once. A further call waits for the result.
func (d *dump) inspectFiles() error {
	d.inspectOnce.Do(func() {
		if d.layouts, d.inspectErr = readLayouts(d.pids); d.inspectErr == nil {
			d.session.criu.layouts.Store(d.init, d.layouts)
			d.inspectErr = d.session.files.Inspect(d.ct, d.init, d.pids, d.layouts, true)
		}
	})
	return d.inspectErr
}

// maxSearched limits the private address space of a process on a kernel without PAGEMAP_SCAN, in bytes. CRIU then reads
// an entry for each page, and holds those of a whole mapping.
const maxSearched = 2 << 40

// readLayouts fails if the mappings of the processes are too many or too large for a dump.
func readLayouts(pids []int) (proc.Layouts, error) {
	bound := budget.Of(budget.Memory, 0)
	layouts := proc.ReadLayoutsWithin(bound, pids)
	for pid, mappings := range layouts {
		var size uint64
		for _, m := range mappings {
			if !m.Shared() {
				size += m.End - m.Start
			}
		}
		if size > maxSearched && !proc.CanSkipUnused() {
			return nil, fmt.Errorf("process %s has reserved more than %d TiB of address space, which needs Linux 6.7 "+
				"or newer; stop it, or migrate the container with --offline", proc.Guest(pid), maxSearched>>40)
		}
	}
	return layouts, bound.Err()
}

func (d *dump) inspectMounts() error {
	all, err := proc.Mounts(d.init)
	if err != nil {
		return err
	}
	for _, m := range mounts.Own(d.ct, all) {
		d.ownMounts = append(d.ownMounts, mounts.Exemption(m))
	}
	own, err := overlays.Find(all)
	if err != nil {
		return err
	}
	return overlays.Save(own, d.images)
}

func (d *dump) openTmpfs() (err error) {
	if err := d.session.criu.checkBuild(); err != nil {
		return err
	}
	d.tmpfsKeys, err = d.tmpfs.Open(d.ct, d.init, d.pids)
	return err
}

func (d *dump) saveTmpfs() error { return d.tmpfs.Save(d.images) }

func (d *dump) finishTmpfs() error { return d.tmpfs.Finish(d.images, d.ct.Devices) }

func (d *dump) declareExternalFiles() error {
	d.session.external = slices.Concat(d.session.files.External(), d.ownMounts, d.tmpfsKeys)
	return nil
}

func (d *dump) saveDescriptors() error { return descriptors.Save(d.pids, d.images) }

func (d *dump) saveCgroups() error { return cgroups.Save(d.ct, d.images) }

func (d *dump) saveNamespaces() error {
	return namespaces.Save(d.init, d.pids, d.images, d.namespaces == nil)
}

func (d *dump) inspectProcesses() error {
	d.capture.Begin(process.Container{PIDs: d.pids, UIDBase: d.ct.UID, CPUs: d.ct.CPUs, Shared: d.ct.Shared})
	return nil
}

func (d *dump) readThreads() error { return d.capture.Attached() }

func (d *dump) saveProcesses() error { return d.capture.Save(d.images, d.layouts) }

func (d *dump) saveConnections() (err error) {
	if d.networks, err = innernet.Open(d.init, d.pids); err != nil {
		return err
	}
	return d.networks.SaveConnections(d.images)
}

func (d *dump) saveNetworks() error { return d.networks.Save(d.images) }

func (d *dump) saveRuntimes() error {
	records, err := runtimes.Guest{Init: d.init, PIDs: d.pids, Root: d.ct.UID}.Find()
	if err != nil {
		return err
	}
	return runtimes.Save(records, d.images)
}

func (d *dump) checkAIO() error { return d.capture.CheckAIO() }

// saveDeletedFiles follows the inspection without waiting for a phase, because the files may be large.
func (d *dump) saveDeletedFiles() error {
	if err := d.inspectFiles(); err != nil {
		return err
	}
	return d.session.files.SaveDeleted(d.images)
}

func (d *dump) editImages() error {
	if err := d.session.files.EditImages(d.images); err != nil {
		return err
	}
	if err := dropConntrackImages(d.images); err != nil {
		return err
	}
	if st, err := os.Stat(filepath.Join(d.images, cgroupImage)); err == nil && st.Size() > maxCgroupImg {
		return budget.Exceeded("the container's cgroups", maxCgroupImg) // a restore would refuse them
	}
	if d.namespaces == nil {
		return liftIPCLimits(d.images)
	}
	return d.namespaces.write(d.images)
}

func (d *dump) releaseImages() error {
	if d.ct.Lazy { // nothing will request the omitted pages from CRIU
		d.session.pages.ours.Close()
	}
	if d.ready != nil {
		d.ready()
	}
	return nil
}
