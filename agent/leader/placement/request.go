package placement

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/cluster/userdata"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/scheduler"
)

// newRecord returns the fields that all containers of a request share.
func newRecord(s *state.State, req api.CreateRequest, t *cluster.Template) cluster.Container {
	c := cluster.Container{Project: req.Project, Spec: req.Spec, UserData: req.UserData}
	c.Storage = s.RulesOf(req.Project).StorageFor(req.Storage)
	c.Template = t.Name
	c.Digest = t.Digest
	c.Desired = cluster.WantStopped
	// Each container has its own name, hostname and addresses.
	c.Name = ""
	c.Hostname = ""
	c.Addresses = nil
	if c.Network == cluster.DefaultNetwork {
		c.Network = ""
	}
	if slices.ContainsFunc(c.Mounts, func(m cluster.Mount) bool { return !m.Shared && m.Volume == "" }) &&
		c.Rules.Pinned == "" {
		c.Rules.Pinned = req.Host // the mounted directory exists only on that host
	}
	if req.Start {
		c.Desired = cluster.WantRunning
	}
	return c
}

// maxPasswords bounds the CPU time of a request, because each password is hashed before any quota is checked.
const maxPasswords = 4

// maxTotalUserData bounds the unpacked user data of a request, in bytes. A small request could otherwise grow to
// hundreds of megabytes on the leader.
const maxTotalUserData = 1 << 20

// Create creates all containers of reqs, or none. If waits is set, containers that fit nowhere wait for capacity. If a
// template is replaced concurrently, Create retries once with the new one.
func (ps *Service) Create(key *cluster.IdempotencyKey, waits bool, reqs ...api.CreateRequest) ([]state.Created, error) {
	if len(slices.DeleteFunc(slices.Clone(reqs), func(r api.CreateRequest) bool { return r.Password == "" })) >
		maxPasswords {
		return nil, api.Errorf(api.CodeUsage, "send several requests, or use count",
			"at most %d entries of a request can have a password", maxPasswords)
	}
	for again := false; ; again = true {
		o := &createRequest{key: key, waits: waits}
		for _, req := range reqs {
			if err := o.addContainers(ps.Store.State(), req); err != nil {
				return nil, err
			}
		}
		err := ps.placeAndCommit(o)
		gone := func(c cluster.Container) bool { return ps.Store.State().TemplateOf(&c, c.Digest) == nil }
		if err == nil || again || !slices.ContainsFunc(o.specs, gone) {
			return o.created, err
		}
	}
}

// addContainers validates req and adds its containers to o.
func (o *createRequest) addContainers(s *state.State, req api.CreateRequest) error {
	if err := CheckDiskSize("--disk", req.Limits.Disk); err != nil {
		return err
	}
	if req.Template == "" {
		return api.Errorf(api.CodeUsage, "see 'vzcluster template ls'", "template is required to create a container")
	}
	if s.Project(req.Project) == nil {
		return cluster.ErrNoProject(req.Project)
	}
	t := s.TemplateFor(req.Project, req.Template)
	if t == nil {
		return api.Errorf(api.CodeNotFound, "", "%v", cluster.ErrNoTemplate(req.Template))
	}
	if err := cmp.Or(checkUserData(req, t), adoptUserData(&req)); err != nil {
		return err
	}
	o.userData += len(req.UserData)
	if o.userData > maxTotalUserData {
		return api.Errorf(api.CodeTooLarge, "send several requests, or use count",
			"the unpacked user data of a request can have at most %s", cluster.Bytes(maxTotalUserData))
	}
	if req.Host != "" && s.Host(req.Host) == nil {
		return rpc.NotFound("host", req.Host, "vzcluster host ls")
	}
	if err := s.CheckRunsContainers(cmp.Or(req.Host, req.Rules.Pinned)); err != nil {
		return err
	}
	n := max(req.Count, 1)
	if req.Count < 0 || len(o.items)+n > api.MaxCreate {
		return api.Errorf(api.CodeUsage, "", "cannot create %d containers at once; the maximum is %d", len(o.items)+n,
			api.MaxCreate)
	}
	fixedAddress := !slices.Contains([]string{"", "auto", cluster.DHCP, "none"}, req.IP())
	fixedIdentity := req.ID != 0 || req.Hostname != "" || fixedAddress
	if n > 1 && fixedIdentity {
		return api.Errorf(api.CodeUsage, "", "%d containers cannot share a CTID, a hostname or an address", n)
	}
	if n > 1 && slices.ContainsFunc(req.AllNICs(), func(o cluster.NIC) bool { return cluster.ChosenMAC(o.MAC) != "" }) {
		return api.Errorf(api.CodeUsage, "", "%d containers cannot share a MAC address", n)
	}
	want := newRecord(s, req, t)
	var err error
	if want.RootLogin, err = req.Login(); err != nil {
		return err
	}
	if err := s.CheckApplication(&want, cluster.Application{}); err != nil {
		return err
	}
	if err := s.CheckStorage(want.Project, want.Storage); err != nil {
		return err
	}
	if err := s.MountVolumes(&want); err != nil {
		return err
	}
	if want.HighlyAvailable() { // otherwise the scheduler would report these faults as a lack of capacity
		placed := want
		placed.Host = req.Host
		if err := s.CheckHA(&placed); err != nil {
			return err
		}
		if n > 1 && len(want.ReplicatedVolumes()) > 0 {
			return api.Errorf(api.CodeUsage, "", "%d highly available containers cannot share a managed volume", n)
		}
	}
	volumeHost := s.VolumesAt(&want)
	if h := s.Host(volumeHost); h != nil && h.State != cluster.HostActive {
		volumeHost = "" // an unused volume moves to the host that the scheduler chooses
	}
	spec := o.specIndex(want)
	for i := range n {
		item := state.NewContainer{
			Spec: spec, ID: req.ID, Name: req.Name, Hostname: req.Hostname, IP: req.IP(),
			Host: cmp.Or(req.Host, volumeHost),
		}
		if n > 1 && req.Name != "" {
			item.Name = fmt.Sprintf("%s-%d", req.Name, i+1)
		}
		o.items = append(o.items, item)
	}
	return nil
}

// checkUserData refuses user data that nothing in the container would read.
func checkUserData(req api.CreateRequest, t *cluster.Template) error {
	switch {
	case req.UserData == "":
	case !t.CloudInit:
		return api.Errorf(api.CodeUsage,
			"use a template that has it, such as debian-12-cloud or debian-13-cloud, or build one with "+
				"'vzcluster template build NAME --suite debian-12 --include cloud-init'",
			"cannot apply user data: template %s does not run cloud-init", t.Name)
	case len(req.Application.Over(t.Image).Args()) > 0:
		return api.Errorf(api.CodeUsage,
			"leave out the user data, or boot the init system with '--entrypoint /sbin/init' and no command",
			"cannot apply user data: "+
				"the container runs a command instead of an init system, so cloud-init does not run")
	}
	return nil
}

// adoptUserData unpacks the user data of req. A single container without a hostname gets the one in that data.
func adoptUserData(req *api.CreateRequest) (err error) {
	if req.UserData == "" {
		return nil
	}
	if req.UserData, err = userdata.Unpack(req.UserData); err != nil {
		return err
	}
	if err := cluster.CheckUserData(req.UserData); err != nil {
		return err
	}
	if req.Hostname != "" || req.Count > 1 {
		return nil
	}
	req.Hostname, _ = userdata.Names(req.UserData)
	if req.Hostname != "" && cluster.CheckHostname(req.Hostname) != nil {
		return api.Errorf(api.CodeUsage, "use at most 63 letters, digits, '-' and '.', or override it with --hostname",
			"the hostname in the user data is not valid")
	}
	return nil
}

// Simulate returns s with the container that Create would add to it, or the error of Create. It commits nothing.
func (ps *Service) Simulate(s *state.State, req api.CreateRequest) (*state.State, error) {
	o := &createRequest{waits: req.WaitForCapacity}
	if err := o.addContainers(s, req); err != nil {
		return s, err
	}
	ps.Usage.ByHost(ps.Store.State()) // fills its cache, so that real placements do not get the sums of s
	fresh := func() *scheduler.Preempter { return scheduler.NewPreempter(ps.snapshotOf(s, "")) }
	o.place(s, scheduler.NewPlacer(ps.snapshotOf(s, "")), fresh, ps.noFitHint)
	if o.err != nil {
		return s, o.err
	}
	next, result, err := s.Apply(state.CreateContainers{Specs: o.specs, Items: o.placed, Parts: []int{len(o.placed)}})
	if err != nil {
		return s, err
	}
	return next, result.([]state.Created)[0].Err
}

// dryRun returns the error that creating the container on host would cause.
func (ps *Service) dryRun(req api.CreateRequest, host string) error {
	s := ps.Store.State()
	if req.Template == "" { // use any template
		for _, t := range s.Templates() {
			if t.Project == "" || t.Project == req.Project {
				req.Template = t.Name
			}
		}
	}
	if host == "" || req.Template == "" {
		return nil
	}
	if err := adoptUserData(&req); err != nil {
		return err
	}
	c := newRecord(s, req, s.TemplateFor(req.Project, req.Template))
	c.ID = req.ID
	c.Name = req.Name
	c.Hostname = req.Hostname
	c.Host = host
	_, _, err := s.Apply(state.CreateContainer{Container: c, IP: req.IP()})
	return err
}

// createRequest is a set of containers that are created atomically, in one log entry. Requests that arrive during a
// commit form the next batch.
type createRequest struct {
	key   *cluster.IdempotencyKey // nil: none
	specs []cluster.Container
	items []state.NewContainer // Host is set only if the user chose one
	waits bool                 // containers that fit nowhere wait for capacity

	placed     []state.NewContainer  // items with their chosen hosts
	taken      []scheduler.Placement // capacity taken per item; no host if the item waits
	created    []state.Created
	err        error
	noCapacity bool // failed for lack of capacity
	done       bool

	userData int // bytes of all entries, unpacked
}

// specIndex returns the index of spec in o.specs, adding it if needed. Sharing specs keeps the log entry small.
func (o *createRequest) specIndex(spec cluster.Container) int {
	for i := len(o.specs) - 1; i >= max(0, len(o.specs)-specSearchDepth); i-- {
		if reflect.DeepEqual(o.specs[i], spec) {
			return i
		}
	}
	o.specs = append(o.specs, spec)
	return len(o.specs) - 1
}

// fitsAfterPreemption reports whether preemption would make the whole request fit. An item with a requested host must
// fit without it, because a waiting container does not remember that host.
func (o *createRequest) fitsAfterPreemption(s *state.State, placer *scheduler.Preempter) bool {
	for _, item := range o.items {
		c := &o.specs[item.Spec]
		if d := placer.Place(requestFor(s, c, item.Host)); d.Host != "" {
			placer.Put(d)
		} else if item.Host != "" || !mayPreempt(c) || placer.Preempt(requestFor(s, c, "")).Host == "" {
			return false
		}
	}
	return true
}

// specSearchDepth is the number of recent specs that specIndex compares.
const specSearchDepth = 16

func (o *createRequest) fail(err error) {
	o.err = err
	o.done = true
}

// place chooses a host for each container. fresh returns a scratch model for trying preemptions, and the last argument
// returns the hint for a lack of capacity.
func (o *createRequest) place(
	s *state.State, placer *scheduler.Placer, fresh func() *scheduler.Preempter, hint func(why string) string,
) {
	o.placed = slices.Clone(o.items)
	o.taken = nil
	for i := range o.placed {
		item := &o.placed[i]
		d := placer.Place(requestFor(s, &o.specs[item.Spec], item.Host))
		item.Host = d.Host
		item.Standby = d.Standby
		item.Why = d.Why
		item.Waits = d.Host == ""
		switch {
		case d.Host != "":
			placer.Put(d)
		case !o.waits && o.fitsAfterPreemption(s, fresh()):
			o.waits = true // wait for the preemption
		case !o.waits:
			o.release(placer)
			o.noCapacity = true
			why := d.Why
			if len(o.items) > 1 {
				why = fmt.Sprintf("only %d of %d containers fit, so none was created: %s", i, len(o.items), d.Why)
			}
			o.fail(api.Errorf(api.CodeNoFit, hint(why), "%s", why))
			return
		}
		o.taken = append(o.taken, d)
	}
}

// release returns the request's capacity to the placer.
func (o *createRequest) release(placer *scheduler.Placer) {
	for _, t := range slices.Backward(o.taken) {
		if t.Host != "" {
			placer.Take(t)
		}
	}
	o.taken = nil
}

// confirm confirms the placements if the containers were created, and releases them otherwise.
func (o *createRequest) confirm(placer *scheduler.Placer) {
	if o.created == nil {
		o.release(placer)
		return
	}
	for i, t := range o.taken {
		if t.Host != "" {
			placer.Confirm(t, o.created[i].Container.ID)
		}
	}
	o.taken = nil
}

// CheckDiskSize rejects a size in bytes that is too small for a disk image. The error names the subject given in of.
func CheckDiskSize(of string, size int64) error {
	if size > 0 && size < runtime.MinDisk {
		return api.Errorf(api.CodeUsage, "use at least "+cluster.Bytes(runtime.MinDisk), "%s is too small for %s",
			cluster.Bytes(size), of)
	}
	return nil
}
