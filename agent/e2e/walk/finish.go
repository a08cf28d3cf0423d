package walk

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/e2e/walk/commands"
	"github.com/vzcluster/vzcluster/agent/e2e/walk/model"
)

// cleanUpLimit is the time within which the hosts must have removed everything that was deleted.
const cleanUpLimit = 90 * time.Second

// finish lifts every restriction, reads every copy of data, deletes everything, and looks for what remains. Each fault
// was healed within its step.
func (w *walk) finish(ctx context.Context) error {
	w.Logf("the end of the walk begins")
	for _, stage := range []func(context.Context) error{
		w.liftRestrictions, w.readContainers, w.readVolumes, w.readBackups, w.deleteRest, w.expectNoRemains,
	} {
		if err := stage(ctx); err != nil {
			return err
		}
	}
	return nil
}

// do takes one step for each command, and then asks every guest.
func (w *walk) do(ctx context.Context, list ...commands.Command) error {
	for _, c := range list {
		s := single(c)
		s.readAll = len(c.Targets) > 0 && c.Name != "destroy" || c.Has("start") || c.Name == "run"
		if err := w.take(ctx, s); err != nil {
			return err
		}
	}
	return nil
}

func (w *walk) liftRestrictions(ctx context.Context) error {
	var list []commands.Command
	for _, plan := range w.seen.IDs(model.Plan) {
		list = append(list, commands.Global("plan reject", plan))
	}
	for _, host := range w.seen.Where(model.Host, func(h model.Facts) bool { return h[model.State] != "active" }) {
		list = append(list, commands.Global("host activate", host))
	}
	for _, project := range commands.Projects() {
		if w.seen.Get(model.Project, project)[model.Suspended] == model.Yes {
			list = append(list, commands.Global("project resume", project))
		}
		lift := commands.Global("project set", project)
		lift.Flags = append(commands.LiftRestrictions(), "containers=0", "ram=0", "disk=0")
		list = append(list, lift)
	}
	if err := w.do(ctx, list...); err != nil {
		return err
	}
	for _, text := range w.observer.strayProcesses() {
		w.find(nil, "%s", text)
	}
	return nil
}

// readContainers starts each container, also from the trash, switches it to each of its snapshots, and destroys it.
func (w *walk) readContainers(ctx context.Context) error {
	for _, ct := range w.seen.IDs(model.Container) {
		if err := w.do(ctx, commands.ReadContainer(model.Common(w.worlds), ct)...); err != nil {
			return err
		}
	}
	return nil
}

// readVolumes mounts each volume with known data in a new container.
func (w *walk) readVolumes(ctx context.Context) error {
	world := model.Common(w.worlds)
	for _, source := range world.IDs(model.Volume) {
		volume := world.Get(model.Volume, source)
		if files, known := volume[model.Files]; !known || files == model.Empty {
			continue
		}
		run := commands.Global("run", "reader")
		run.Flags = []string{
			"project=" + volume["project"], "template=" + commands.BaseTemplate, "ram=32M", "disk=64M",
			"volume=" + volume["name"] + ":/v1",
		}
		if err := w.readOnce(ctx, run); err != nil {
			return err
		}
	}
	return nil
}

// readBackups restores each backup and each archive as a new container.
func (w *walk) readBackups(ctx context.Context) error {
	for _, restore := range commands.ReadBackups(model.Common(w.worlds)) {
		if err := w.readOnce(ctx, restore); err != nil {
			return err
		}
	}
	return nil
}

// readOnce runs a command that makes a container, and then destroys all containers.
func (w *walk) readOnce(ctx context.Context, c commands.Command) error {
	if err := w.do(ctx, c); err != nil {
		return err
	}
	for _, ct := range w.seen.IDs(model.Container) {
		if err := w.do(ctx, commands.On(ct, "destroy", "yes", "force", "now")); err != nil {
			return err
		}
	}
	return nil
}

func (w *walk) deleteRest(ctx context.Context) error {
	var list []commands.Command
	for _, id := range w.seen.IDs(model.Orphan) {
		if orphan := w.seen.Get(model.Orphan, id); orphan[fromFailover] == model.No {
			w.find(nil, "there is an orphan that no failover has left: %s", orphan["reason"])
		}
		remove := commands.Global("orphan rm", id)
		remove.MustSucceed = false // the cluster may have deleted it meanwhile
		list = append(list, remove)
	}
	for _, source := range w.seen.IDs(model.Volume) {
		list = append(list, commands.Global("volume rm", commands.FullName(w.seen.Get(model.Volume, source))))
	}
	for _, template := range w.seen.IDs(model.Template) {
		list = append(list, commands.Global("template rm", template))
	}
	for _, network := range w.seen.IDs(model.Network) {
		if network != "default" {
			list = append(list, commands.Global("network rm", network))
		}
	}
	return w.do(ctx, list...)
}

func (w *walk) expectNoRemains(ctx context.Context) error {
	began := time.Now()
	for {
		left, err := w.observer.remains(ctx)
		if err != nil {
			return err
		}
		if len(left) == 0 {
			break
		}
		if time.Since(began) > cleanUpLimit {
			w.find(nil, "after everything was deleted, there is still: %s", strings.Join(left, ", "))
			break
		}
		if time.Since(began) > cleanUpLimit/10 {
			w.Logf("waiting for the removal of %s", strings.Join(left, ", "))
		}
		time.Sleep(200*time.Millisecond + time.Since(began)/5)
	}

	// These succeed only if the cluster knows of nothing that still depends on them.
	last := []string{"project rm a", "project rm b"}
	if slices.Contains(w.seen.IDs(model.Pool), commands.ExtraPool) {
		last = append(last, "storage rm "+commands.ExtraPool)
	}
	if w.usesBackups() {
		last = append(last, "backup verify", "backup target rm --yes walk")
	}
	for _, line := range last {
		c := single(commands.Command{Name: line}).calls[0]
		if w.runner.call(ctx, c); c.code != 0 {
			w.find(nil, "%s must succeed at the end: %s", c, c.message())
		}
	}
	return nil
}
