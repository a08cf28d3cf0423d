package state

import (
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// ApplicationOf returns what a container runs at its next start; see Application.Over.
func (s *State) ApplicationOf(c *cluster.Container) cluster.Application {
	var image cluster.Application
	if t := s.TemplateOf(c, c.Digest); t != nil {
		image = t.Image
	}
	return c.Application.Over(image)
}

// CheckApplication refuses a user's change from old to the settings of c if they are invalid, or if the change would
// have no effect. Older settings may have none, because a reinstall keeps them.
func (s *State) CheckApplication(c *cluster.Container, old cluster.Application) error {
	a := c.Application
	if err := a.Check(); err != nil {
		return err
	}
	if slices.Equal(a.Entrypoint, old.Entrypoint) && slices.Equal(a.Command, old.Command) {
		changed := func(was, is string) string {
			if was == is {
				return ""
			}
			return is
		}
		a = cluster.Application{
			User: changed(old.User, a.User), WorkDir: changed(old.WorkDir, a.WorkDir),
			StopSignal: changed(old.StopSignal, a.StopSignal),
		}
	}
	switch boots := len(s.ApplicationOf(c).Args()) == 0; {
	case boots && slices.Equal(a.Args(), []string{""}):
		return cluster.Refuse(cluster.ErrInvalid,
			"with an empty entry point the container has nothing to run; give a command after --")
	case boots && a.User+a.WorkDir+a.StopSignal != "":
		return cluster.Refuse(cluster.ErrInvalid,
			"template %s boots an init system, so a user, a working directory or a stop signal has no effect; "+
				"give a command after --, or use 'vzcluster exec'", c.Template)
	case boots && len(a.Args()) > 1:
		return cluster.Refuse(cluster.ErrInvalid,
			"the init system %s cannot get arguments here; configure it inside the container", a.Args()[0])
	}
	return nil
}
