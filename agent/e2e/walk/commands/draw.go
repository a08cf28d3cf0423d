package commands

import (
	"math/rand/v2"
	"slices"
	"strconv"

	"github.com/vzcluster/vzcluster/agent/e2e/walk/model"
)

// Facts that only the choice of commands needs.
const (
	Sleeping       = model.Hint + "asleep"          // of a container: model.Yes or model.No
	StandbyReady   = model.Hint + "standby"         // of a container: model.Yes or model.No
	Restricted     = model.Hint + "restricted"      // of a project: model.Yes if it has maxima or rules for storage
	FreeContainers = model.Hint + "free containers" // of a project: what its quota leaves
	FreeRAM        = model.Hint + "free ram"        // likewise, in MiB
	FreeDisk       = model.Hint + "free disk"       // likewise, in MiB

	HasMemory = "has memory" // of a snapshot: model.Yes or model.No
	hostMount = "host mount" // of a container: the snapshot that is mounted on its host, "/" for its root, or empty
)

// What the script of the set-up has created.
const (
	BaseTemplate = "walk"
	ExtraPool    = "fast"
	ExtraPoolDir = "/etc/vzcluster/fast" // each host has its own, which outlasts a power failure
)

// Projects returns the projects of a walk.
func Projects() []string { return []string{"a", "b"} }

func pools() []string { return []string{"local", "local", "shared", "shared", ExtraPool} }

// Situation is what the choice of a command depends on.
type Situation struct {
	World     model.World
	Container string // the CTID to work on; empty: there is none
	Alone     bool   // no other command will run meanwhile, so that a name or a selector keeps its meaning
	Patient   bool   // no command gets a time limit that it is likely to exceed
	Docker    bool   // each guest runs Docker
	Work      string // the directory of the set-up
	Theme     Theme
	// Favor multiplies the weight of a command; nil: by 1.
	Favor func(name string) float64
	// Succeeded reports whether a command has already succeeded with a flag; nil: always.
	Succeeded func(name, flag string) bool
}

// draw is a command that is being drawn.
type draw struct {
	Situation
	Command
	random *rand.Rand
	ct     model.Facts // of Container; nil if there is none
}

// unsuited is the share of its weight that a command keeps if it is likely to be refused.
const unsuited = 0.07

// Draw returns a random command. It returns false if Favor leaves none that is possible.
func Draw(random *rand.Rand, s Situation) (Command, bool) {
	var drawn []Command
	var sums []float64
	total := 0.0
	for _, r := range table() {
		favor := 1.0
		if s.Favor != nil {
			favor = s.Favor(r.name)
		}
		if favor == 0 {
			continue // without a draw, so that a change of this row leaves a fixed walk as it is
		}
		if c, weight := r.drawIn(random, s); weight > 0 {
			total += weight * favor * s.novelty(c)
			drawn = append(drawn, c)
			sums = append(sums, total)
		}
	}
	if len(drawn) == 0 {
		return Command{}, false
	}
	i, _ := slices.BinarySearch(sums, random.Float64()*total)
	return drawn[i], true
}

// novelty prefers a command that is sure to succeed with a flag that it has not yet succeeded with.
func (s Situation) novelty(c Command) float64 {
	const newFlag = 5
	isNew := func(flag string) bool { return s.Succeeded != nil && !s.Succeeded(c.Name, flag) }
	if c.MustSucceed && slices.ContainsFunc(c.FlagNames(), isNew) {
		return newFlag
	}
	return 1
}

// drawIn returns a command of the row and its weight, which is 0 if there is none.
func (r row) drawIn(random *rand.Rand, s Situation) (Command, float64) {
	d := &draw{Situation: s, Command: Global(r.name), random: random, ct: s.World.Get(model.Container, s.Container)}
	if r.traits&ofContainer != 0 {
		if d.ct == nil {
			return Command{}, 0
		}
		d.Targets = []string{s.Container}
		d.mayFail(!ordinary(s.World, d.ct))
		if r.traits&byDraw == 0 {
			d.add(d.ref())
		}
	}

	weight := s.Theme.weight(r)
	misplaced := r.traits&ofContainer != 0 && (d.ct[model.Trashed] == model.Yes) != (r.traits&inTrash != 0)
	if misplaced || r.suits != nil && !r.suits(d) {
		weight *= unsuited
		d.mayFail(true)
	}
	if misplaced {
		weight *= unsuited
	}
	if r.draw != nil && !r.draw(d) {
		return Command{}, 0
	}

	if r.traits&selects != 0 && s.Alone && d.chance(0.1) {
		d.selectMany()
	}
	if r.traits&waits != 0 && !s.Patient {
		d.maybe(0.3, "timeout", "50ms", "200ms", "1s")
	}
	return d.Command, weight
}

// ordinary reports whether a container has none of the properties for which the documentation refuses some commands.
func ordinary(w model.World, ct model.Facts) bool {
	project := w.Get(model.Project, ct["project"])
	unbound := ct["pin"] == "none" && ct["numa"] == "none" && ct["disabled"] == "false" && !isTiedByDirectory(ct)
	settled := !ct.MountsPending() && ct.Is(hostMount, "") && !ct.Is(featuresPending, model.Yes)
	return unbound && settled && open(project) && !sharesVolume(w, ct)
}

func open(project model.Facts) bool {
	return project[model.Suspended] == model.No && project[Restricted] == model.No
}

func sharesVolume(w model.World, ct model.Facts) bool {
	for _, path := range model.Paths() {
		if source, _ := model.Source(ct[model.Mount+path]); source != "" && len(users(w, source)) > 1 {
			return true
		}
	}
	return false
}

// users returns the containers whose settings or processes have a volume.
func users(w model.World, volume string) []string {
	return w.Where(model.Container, func(ct model.Facts) bool {
		return slices.ContainsFunc(model.Paths(), func(path string) bool {
			set, _ := model.Source(ct[model.Mount+path])
			held, _ := model.Source(ct[model.Mounted+path])
			return set == volume || held == volume
		})
	})
}

// ref returns the name or the CTID of the container.
func (d *draw) ref() string {
	if d.Alone && d.ct[model.Trashed] == model.No && d.chance(0.5) {
		return FullName(d.ct)
	}
	return d.Container
}

// selectMany replaces the container by all containers of its project, or by those with its label.
func (d *draw) selectMany() {
	label := d.ct["label"]
	byLabel := label != "" && d.chance(0.7)
	selected := d.World.Where(model.Container, func(ct model.Facts) bool {
		matches := !byLabel || ct["label"] == label
		return matches && ct["project"] == d.ct["project"] && ct[model.Trashed] == model.No
	})
	if len(selected) == 0 {
		return
	}
	d.Targets = selected
	d.Args = d.Args[1:]
	d.mayFail(true)
	d.flag("project", d.ct["project"])
	if byLabel {
		d.flag("selector", label)
	} else {
		d.flag("all", "")
	}
}

func (d *draw) chance(p float64) bool { return d.random.Float64() < p }

// pick returns one of the values, or "" if there are none.
func (d *draw) pick(values ...string) string {
	if len(values) == 0 {
		return ""
	}
	return values[d.random.IntN(len(values))]
}

func (d *draw) add(args ...string) { d.Args = append(d.Args, args...) }

// flag adds a flag. An empty value is left out.
func (d *draw) flag(name, value string) {
	if value != "" {
		name += "=" + value
	}
	d.Flags = append(d.Flags, name)
}

// maybe adds a flag with the probability p, which the theme changes, and reports whether it did.
func (d *draw) maybe(p float64, name string, values ...string) bool {
	if !d.chance(d.Theme.chance(name, p)) {
		return false
	}
	d.flag(name, d.pick(values...))
	return true
}

// mayFail allows a refusal if the condition holds.
func (d *draw) mayFail(condition bool) {
	if condition {
		d.MustSucceed = false
	}
}

// Upper bounds of what one container with its volumes counts in a quota, in MiB.
const (
	mostRAM  = 72
	mostDisk = 300
)

// fits reports whether the quotas of a project are sure to allow further containers, and further copies of their disks.
func (d *draw) fits(project string, containers, disks int) bool {
	facts := d.World.Get(model.Project, project)
	free := func(name string) int {
		n, _ := strconv.Atoi(facts[name])
		return n
	}
	return open(facts) && free(FreeContainers) >= containers && free(FreeRAM) >= containers*mostRAM &&
		free(FreeDisk) >= disks*mostDisk
}

// needsHosts allows a refusal unless every host accepts containers in every storage pool.
func (d *draw) needsHosts() { d.mayFail(len(cordoned(d.World)) > 0 || !hasExtraPool(d)) }

func cordoned(w model.World) []string {
	return w.Where(model.Host, func(host model.Facts) bool { return host[model.State] != "active" })
}

func hasExtraPool(d *draw) bool {
	return d.World.Get(model.Pool, ExtraPool)["hosts"] == d.World.Get(model.Pool, "local")["hosts"]
}

func (d *draw) hosts() []string { return d.World.IDs(model.Host) }

func (d *draw) otherHost() string { return d.pick(without(d.hosts(), d.ct[model.Owner])...) }

func without(values []string, value string) []string {
	return slices.DeleteFunc(values, func(have string) bool { return have == value })
}

// newName returns one of the few names of containers. Mostly it is free in the project.
func (d *draw) newName(project string) string {
	names := []string{"web", "db", "app", "ci", "mail"}
	taken := func(name string) bool {
		return slices.ContainsFunc([]string{name, name + "-1", name + "-2"}, func(name string) bool {
			return d.World.Named(model.Container, project, name) != ""
		})
	}
	free := slices.DeleteFunc(slices.Clone(names), taken)
	if len(free) > 0 && d.chance(0.95) {
		return d.pick(free...)
	}
	d.mayFail(true)
	return d.pick(names...)
}

// unusedVolumes returns the volumes of a project that no container has.
func (d *draw) unusedVolumes(project string) []string {
	all := d.World.Where(model.Volume, func(v model.Facts) bool { return v["project"] == project })
	return slices.DeleteFunc(all, func(volume string) bool { return len(users(d.World, volume)) > 0 })
}

// snapshot returns the name of one of the container's snapshots and its facts, or "" and nil.
func (d *draw) snapshot() (string, model.Facts) {
	name := d.pick(d.World.Snapshots(d.Container)...)
	return name, d.World.Get(model.Snapshot, d.Container+"/"+name)
}

func (d *draw) hasSnapshotWithMemory() bool {
	return slices.ContainsFunc(d.World.Snapshots(d.Container), func(name string) bool {
		return d.World.Get(model.Snapshot, d.Container+"/"+name)[HasMemory] == model.Yes
	})
}

func isUp(d *draw) bool      { return d.ct[model.State] == model.Up }
func isStopped(d *draw) bool { return d.ct[model.State] == model.Stopped }
func isDown(d *draw) bool    { return !isUp(d) }

func notSuspended(d *draw) bool { return d.ct[model.State] != model.Suspended }

// isCrowded reports whether the project of the container lacks the space for two more.
func isCrowded(d *draw) bool { return !d.fits(d.ct["project"], 2, 2) }

// drawCount sometimes asks for two containers, mostly if they fit into the project. It returns their number.
func (d *draw) drawCount(p float64, project string) int {
	if !d.fits(project, 2, 2) {
		p *= unsuited
	}
	if d.maybe(p, "count", "2") {
		return 2
	}
	return 1
}
