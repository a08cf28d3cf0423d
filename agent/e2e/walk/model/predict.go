package model

import "slices"

// Change is the effect of a command on one container, or on the cluster.
type Change struct {
	// Apply changes the world. It returns false if the command cannot have succeeded in that world.
	Apply func(World) bool
	// Unknown means that the change has happened wholly or not at all.
	Unknown bool
	// Command is the same for the changes of one command. They keep their order.
	Command int
}

// Predict returns the worlds that follow from every order of the commands, with and without each unknown change.
func Predict(worlds []World, changes []Change) (possible []World) {
	if len(changes) == 0 {
		for _, w := range worlds {
			possible = append(possible, w.Clone())
		}
		return possible
	}
	for i, change := range changes {
		if i > 0 && changes[i-1].Command == change.Command {
			continue
		}
		var next []World
		for _, w := range worlds {
			changed := w.Clone()
			if change.Apply(changed) {
				next = append(next, changed)
			}
		}
		if change.Unknown {
			next = append(next, worlds...)
		}
		rest := slices.Delete(slices.Clone(changes), i, i+1)
		possible = append(possible, Predict(distinct(next), rest)...)
	}
	return distinct(possible)
}

func distinct(worlds []World) (kept []World) {
	for _, w := range worlds {
		if !slices.ContainsFunc(kept, w.equal) {
			kept = append(kept, w)
		}
	}
	return kept
}

// AllowForFault forgets what the documentation allows a fault of a host to cost. The world follows from the commands
// of a step, before and seen are the observations around that step, and poweredOff is a host or empty.
func (w World) AllowForFault(before, seen World, poweredOff string) {
	for _, ct := range w.IDs(Container) {
		facts := w.Get(Container, ct)
		was := before.Get(Container, ct)
		is := seen.Get(Container, ct)
		if was == nil || is == nil {
			continue
		}
		if was[Failovers] != is[Failovers] {
			w.allowForFailover(ct, seen, was[Shared] == Yes)
		}

		lostPower := poweredOff != "" && (was[Owner] == poweredOff || is[Owner] == poweredOff)
		if lostPower && slices.Contains([]string{Yes, No}, facts["onboot"]) {
			facts.Forget(State)
		}
		if wasSuspending := was[State] == Up && facts[State] == Suspended; lostPower && wasSuspending {
			facts.Forget(State)
		}
		hadProcesses := was[State] == Up || is[State] == Up
		if lostPower && hadProcesses || was[Restarts] != is[Restarts] {
			facts.MayHaveBooted()
		}
	}

	// A copy with memory may have been made after the boot of its original.
	for key, facts := range w {
		isCopy := key.Kind == Container || key.Kind == Snapshot
		if poweredOff != "" && isCopy && before[key] == nil {
			facts.MayHaveBooted()
		}
	}
}

func (w World) allowForFailover(ct string, seen World, shared bool) {
	facts := w.Get(Container, ct)
	facts.Forget(Owner)
	facts.MayHaveBooted()
	if shared {
		return
	}

	facts.Forget(State, Files, Note)
	for _, path := range Paths() {
		source, _ := Source(facts[Mount+path])
		w.Get(Volume, source).Forget(Files)
	}
	for _, name := range w.Snapshots(ct) {
		if seen.Get(Snapshot, ct+"/"+name) == nil {
			w.Delete(Snapshot, ct+"/"+name)
		}
	}
}
