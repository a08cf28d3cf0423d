package commands

import (
	"slices"

	"github.com/vzcluster/vzcluster/agent/e2e/walk/model"
)

// Rest is the fact of a project, a host, a network or the cluster with all the settings that have no fact of their own.
// It shows that a refused command, or one for another object, has changed nothing.
const Rest = "settings"

const extraNetwork = "inner"

func clusterRows() []row {
	const plan = confirms | stepwise
	return []row{
		{"host drain", 1.2, plan, allActive, drawDrain, always(runPlan)},
		{"maintain", 0.3, plan, allActive, drawMaintain, always(runPlan)},
		{"consolidate", 0.5, plan, allActive, drawConsolidate, always(runPlan)},
		{"rebalance", 0.5, plan, nil, drawRebalance, always(runPlan)},
		{"plan approve", 3, stepwise, nil, drawPlanID, always(runPlan)},
		{"plan reject", 1, 0, nil, drawPlanID, nil},
		{"plan stop", 1, 0, nil, drawPlanID, nil},
		{"host cordon", 0.3, 0, allActive, drawHost, setHostState("cordoned")},
		{"host activate", 25, upkeep, nil, drawActivate, setHostState("active")},
		{"host set", 0.3, 0, nil, drawSetHost, always(setHost)},
		{"settings set", 0.5, 0, nil, drawSetCluster, always(setCluster)},
		{"project set", 1, 0, nil, drawSetProject, always(setProject)},
		{"project move", 6, ofContainer, isStopped, drawMoveProject, always(moveProject)},
		{"project suspend", 0.2, stepwise, nil, drawSuspendProject, always(suspendProject)},
		{"project resume", 40, stepwise | upkeep, nil, drawResumeProject, always(resumeProject)},
		{"network create", 1, 0, lacksNetwork, drawCreateNetwork, always(putNetwork)},
		{"network add-pool", 0.2, 0, nil, drawAddPool, always(putNetwork)},
		{"network set", 2.5, 0, nil, drawRenumber, always(renumber)},
		{"network rm", 0.2, 0, nil, drawNetwork, always(removeNetwork)},
	}
}

func allActive(d *draw) bool { return len(cordoned(d.World)) == 0 }

func (d *draw) drawPlanFlags() {
	d.maybe(0.15, "save")
	d.maybe(0.2, "partial")
	d.maybe(0.15, "offline")
	d.maybe(0.2, "parallel", "1", "4")
	for _, id := range d.World.IDs(model.Container) {
		ct := d.World.Get(model.Container, id)
		d.mayFail(!ordinary(d.World, ct) || ct["window"] != "always" || ct["max-downtime"] != "none")
	}
	d.needsHosts()
}

func drawDrain(d *draw) bool {
	d.drawPlanFlags()
	if d.ct == nil {
		return drawHost(d)
	}
	d.add(d.ct[model.Owner])
	return true
}

func drawMaintain(d *draw) bool {
	d.flag("hook", "walk")
	return drawDrain(d)
}

func drawConsolidate(d *draw) bool {
	d.drawPlanFlags()
	d.maybe(0.3, "max", "1")
	return true
}

func drawRebalance(d *draw) bool {
	d.drawPlanFlags()
	d.maybe(0.7, "imbalance", "1")
	return true
}

func drawPlanID(d *draw) bool {
	d.add(d.pick(d.World.IDs(model.Plan)...))
	d.mayFail(true) // its migrations may no longer be valid
	return d.arg(0) != ""
}

// runPlan lets every container change its host. Only a plan that may migrate offline costs memory.
func runPlan(c *change) {
	if c.Has("save") {
		return
	}
	for _, id := range c.world.IDs(model.Host) {
		c.world.Get(model.Host, id).Forget(model.State)
	}
	drained := c.Name == "host drain" && c.Outcome == Done && c.alone && !c.Has("partial")
	if drained {
		c.world.Get(model.Host, c.arg(0))[model.State] = "cordoned"
	}
	for _, id := range c.world.IDs(model.Container) {
		ct := c.world.Get(model.Container, id)
		ct.Forget(model.Owner)
		if drained {
			ct[model.Owner] = model.Without(c.arg(0))
		}
		if ct[model.State] == model.Up && (c.Has("offline") || c.Name == "plan approve") {
			ct.MayHaveBooted()
		}
	}
}

func drawHost(d *draw) bool {
	d.add(d.pick(d.hosts()...))
	return true
}

func drawActivate(d *draw) bool {
	d.add(d.pick(cordoned(d.World)...))
	return d.arg(0) != ""
}

func setHostState(state string) func(*change) bool {
	return always(func(c *change) { c.world.Get(model.Host, c.arg(0))[model.State] = state })
}

// oneOf adds one of the flags, each of which is written as NAME=VALUE.
func (d *draw) oneOf(flags ...string) { d.Flags = append(d.Flags, d.pick(flags...)) }

func drawSetHost(d *draw) bool {
	d.oneOf("label=rack=r1", "label=rack=", "reserve-ram=64M", "reserve-cpus=0.5", "reserve-disk=100M",
		"max-containers=50", "watts=100")
	return drawHost(d)
}

func setHost(c *change) { c.world.Get(model.Host, c.arg(0)).Forget(Rest) }

func drawSetCluster(d *draw) bool {
	d.oneOf("placement=pack", "placement=spread", "survive=true", "survive=false", "reserve-by=demand",
		"reserve-by=limits", "cpu-percent=400", "ram-percent=100", "disk-percent=100", "sleep-percent=50",
		"migrations-per-host=1", "migrations-per-host=0", "host-migration-rate=200mbit", "host-migration-rate=0",
		"migration-rate=200mbit", "migration-rate=0", "project-links=a:b", "project-links=none",
		"container-api-access=true", "container-api-access=false")
	return true
}

func setCluster(c *change) { c.world.Get(model.Cluster, "").Forget(Rest) }

func drawSetProject(d *draw) bool {
	project := d.pick(Projects()...)
	d.add(project)
	if d.World.Get(model.Project, project)[Restricted] == model.Yes {
		d.Flags = LiftRestrictions()
		return true
	}
	d.oneOf("containers=3", "containers=4", "ram=200M", "ram=260M", "cpus=50", "addresses=100", "backups=10G",
		"firewall=deny out tcp/25", "firewall=none", "default=cpuunits=512", "ports=20000-20199", "nesting=true",
		"storage=shared", "storage=local", "max=net-out=200mbit", "allowed-storage=local,shared",
		"storage-quota=shared=200M", "disk=1500M", "grant-network="+extraNetwork, "grant-network="+extraNetwork,
		"revoke-network="+extraNetwork)
	d.mayFail(d.Has("disk") || d.Has("grant-network") || d.Has("revoke-network") || d.Has("storage-quota"))
	return true
}

// LiftRestrictions returns the flags of `project set` that remove the maxima and the rules for storage of a walk.
func LiftRestrictions() []string {
	return []string{"max=net-out=", "allowed-storage=", "storage-quota=shared="}
}

// members returns the containers of the project that the first argument names.
func (c *change) members() (members []model.Facts) {
	for _, id := range c.world.IDs(model.Container) {
		if ct := c.world.Get(model.Container, id); ct["project"] == c.arg(0) {
			members = append(members, ct)
		}
	}
	return members
}

func setProject(c *change) {
	project := c.world.Get(model.Project, c.arg(0))
	project.Forget(Rest)
	for _, quota := range []string{"containers", "ram", "disk"} {
		if c.Has(quota) {
			project[quota] = c.value(quota)
		}
	}
	if c.Has("max") {
		for _, ct := range c.members() {
			ct.Forget("net-out")
		}
	}
}

func drawMoveProject(d *draw) bool {
	project := d.pick(without(Projects(), d.ct["project"])...)
	d.add(project)
	d.mayFail(d.maybe(0.2, "network", "default"))
	d.mayFail(!d.fits(project, 1, 2) || d.World.Named(model.Container, project, d.ct["name"]) != "")
	d.mayFail(d.ct["template"] != BaseTemplate || d.ct["disk"] == "0" || d.ct["nic-add"] != "")
	d.mayFail(len(d.World.Snapshots(d.Container)) > 0)
	for _, path := range model.Paths() {
		d.mayFail(d.ct[model.Mount+path] != "") // the other project may have a volume of that name
	}
	return true
}

func moveProject(c *change) {
	c.ct["project"] = c.arg(1)
	c.ct.Forget("template", "net-out")
	if c.Has("network") {
		c.ct.Forget("ip", "network")
	}
	for _, path := range model.Paths() {
		source, _ := model.Source(c.ct[model.Mount+path])
		if volume := c.world.Get(model.Volume, source); volume != nil {
			volume["project"] = c.arg(1)
		}
	}
}

func drawSuspendProject(d *draw) bool {
	d.add(d.pick(Projects()...))
	d.maybe(0.5, "reason", "unpaid")
	d.mayFail(d.World.Get(model.Project, d.arg(0))[model.Suspended] == model.Yes)
	return true
}

func suspendProject(c *change) {
	c.world.Get(model.Project, c.arg(0))[model.Suspended] = model.Yes
	for _, ct := range c.members() {
		if ct[model.State] == model.Up {
			ct[model.State] = model.Without(model.Up) // a sleeping container may keep its memory
			ct.MayHaveBooted()
		}
	}
}

func drawResumeProject(d *draw) bool {
	d.add(d.pick(d.World.Where(model.Project, func(p model.Facts) bool { return p[model.Suspended] == model.Yes })...))
	return d.arg(0) != ""
}

func resumeProject(c *change) {
	c.world.Get(model.Project, c.arg(0))[model.Suspended] = model.No
	for _, ct := range c.members() {
		ct.Forget(model.State)
		ct.MayHaveBooted()
	}
}

func lacksNetwork(d *draw) bool { return !slices.Contains(d.World.IDs(model.Network), extraNetwork) }

func drawCreateNetwork(d *draw) bool {
	d.add(extraNetwork)
	d.flag("overlay", "")
	d.flag("pool", "10.90.0.0/24")
	d.maybe(0.3, "vni", "90")
	d.maybe(0.3, "first", "10.90.0.10")
	d.maybe(0.3, "last", "10.90.0.200")
	return true
}

func drawAddPool(d *draw) bool {
	d.maybe(0.3, "first", "fd00:90::10")
	d.maybe(0.3, "last", "fd00:90::200")
	exists := drawNetwork(d)
	d.add("fd00:90::/64")
	return exists
}

func drawRenumber(d *draw) bool {
	subnet := d.pick("10.90.0.", "10.91.0.")
	d.flag("yes", "")
	d.flag("pool", subnet+"0/24")
	d.maybe(0.3, "first", subnet+"20")
	d.maybe(0.3, "last", subnet+"220")
	d.maybe(0.5, "gateway", subnet+"1", subnet+"254", "none")
	return drawNetwork(d)
}

// renumber forgets the addresses. The audit checks that no two containers have the same one.
func renumber(c *change) {
	putNetwork(c)
	for _, id := range c.world.IDs(model.Container) {
		if ct := c.world.Get(model.Container, id); ct["nic-add"] != "" {
			ct.Forget("nic-add")
		}
	}
}

func drawNetwork(d *draw) bool {
	d.add(extraNetwork)
	d.mayFail(true)
	return !lacksNetwork(d)
}

func putNetwork(c *change) { c.world.Put(model.Network, c.arg(0), model.Facts{}) }

func removeNetwork(c *change) {
	c.world.Delete(model.Network, c.arg(0))
	for _, project := range c.world.IDs(model.Project) {
		c.world.Get(model.Project, project).Forget(Rest) // it loses its grant
	}
}
