package commands

import (
	"slices"
	"sync"

	"github.com/vzcluster/vzcluster/agent/e2e/walk/model"
)

// row describes one command.
type row struct {
	name   string
	weight float64 // how often it is drawn, relative to the others
	traits trait

	// suits reports whether the documentation lets the command succeed in this state; nil: always. A command that does
	// not suit is drawn less often, and may be refused.
	suits func(*draw) bool
	// draw adds arguments and flags; nil: none. It returns false if there is nothing to work on.
	draw func(*draw) bool
	// effect changes the world as a success does; nil: not at all. It returns false if a success is impossible.
	effect func(*change) bool
}

// trait is a set of properties that several commands have.
type trait int

const (
	ofContainer trait = 1 << iota // its first argument is a container
	inTrash                       // that container is in the trash
	byDraw                        // the row's draw places that argument
	selects                       // it takes --selector and --all instead
	waits                         // it takes --timeout
	confirms                      // it needs --yes
	overtaken                     // it fails if a later command asks for another state before it has finished
	stepwise                      // it keeps the steps that it has made if it fails, and its effect allows for that
	upkeep                        // it keeps the cluster usable, so every theme has it
)

var table = sync.OnceValue(func() []row {
	return slices.Concat(lifecycleRows(), settingRows(), fileRows(), copyRows(), backupRows(), storageRows(),
		clusterRows())
})

func find(name string) row {
	i := slices.IndexFunc(table(), func(r row) bool { return r.name == name })
	return table()[i]
}

// Names returns the commands of the table.
func Names() (names []string) {
	for _, r := range table() {
		names = append(names, r.name)
	}
	return names
}

// Outcome is what the caller of a command has learned.
type Outcome string

// The outcomes.
const (
	Done    Outcome = "done"    // it is in effect
	Refused Outcome = "refused" // nothing has changed
	Unknown Outcome = "unknown" // it is wholly in effect, or nothing has changed
)

// Result is a command that has ended.
type Result struct {
	Command
	Outcome Outcome
	Stdout  string
}

// change is the input of an effect.
type change struct {
	Result
	world model.World // that the effect changes
	seen  model.World // the observation afterwards, which tells what the cluster was free to choose, such as a CTID
	alone bool        // no other command ran meanwhile
	id    string      // of the container, if the command has one
	ct    model.Facts // its facts in world
}

// Changes returns the effects of commands that ran at the same time. Seen is the observation after them.
func Changes(results []Result, seen model.World) (changes []model.Change) {
	alone := len(results) == 1
	for i, result := range results {
		r := find(result.Name)
		targets := result.Targets
		if len(targets) == 0 {
			targets = []string{""}
		}
		partly := len(targets) > 1 || r.traits&stepwise != 0 || r.traits&overtaken != 0 && !alone
		if result.Outcome == Refused && !partly {
			continue
		}
		for _, id := range targets {
			apply := func(w model.World) bool {
				return r.apply(&change{result, w, seen, alone, id, w.Get(model.Container, id)})
			}
			changes = append(changes, model.Change{Apply: apply, Unknown: result.Outcome != Done, Command: i})
		}
	}
	return changes
}

func (r row) apply(c *change) bool {
	if r.traits&ofContainer != 0 && c.ct == nil {
		joinsDeletion := c.Name == "destroy" && c.Has("now") && !c.alone // both commands wait for the same end
		return joinsDeletion
	}
	if !c.alone {
		for _, ct := range c.world.IDs(model.Container) {
			c.world.Get(model.Container, ct).Forget(model.Asleep)
		}
	}
	return r.effect == nil || r.effect(c)
}

// always makes an effect of a change that is possible in every world.
func always(do func(*change)) func(*change) bool {
	return func(c *change) bool {
		do(c)
		return true
	}
}

// forgets returns the effect of a command that changes facts of its container in ways that the model does not compute.
func forgets(names ...string) func(*change) bool {
	return always(func(c *change) { c.ct.Forget(names...) })
}
