package confine

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
)

// checkSpec refuses a change from old to now that the table of settings does not allow the caller. A restricted setting
// may keep its value, because 'vzcluster apply' may repeat it.
func (p *policy) checkSpec(old, now cluster.Spec) error {
	changed := setting.Diff(&old, &now)
	if p.caller.Confined { // a new container gets them anyway
		maps.DeleteFunc(changed, func(key string, value any) bool {
			usual, set := p.rules().Defaults[key]
			return set && usual == value
		})
	}
	for _, s := range setting.All() {
		if value, ok := changed[s.Key]; ok {
			if err := p.checkSetting(s, s.Get(&old), value); err != nil {
				return err
			}
		}
	}
	for _, n := range now.NICs {
		mac := cluster.ChosenMAC(n.MAC)
		kept := slices.ContainsFunc(old.NICs, func(o cluster.NIC) bool { return o.MAC == mac })
		if mac != "" && !kept {
			return p.checkSetting(setting.Find("mac"), "", mac)
		}
	}
	return nil
}

func (p *policy) checkSetting(s *setting.Setting, old, now any) error {
	switch {
	case s.Access.Scope == setting.ProjectScope, s.ByValue: // checkMounts and checkFeatures see the values
		return cmp.Or(p.checkFields(now, reflect.Zero(s.Kind.Type).Interface()), p.checkCeiling(s, old, now))
	case s.Access.Scope != setting.ClusterScope:
		return p.deny(cmp.Or(s.Access.Action, "set "+s.Name()))
	case p.caller.Confined:
		return p.deny(s.Access.Action)
	}
	return nil
}

// checkCeiling refuses a change by a project's user that removes a limit, or raises one that no quota covers.
// If the project has a maximum for the limit, the state decides instead.
func (p *policy) checkCeiling(s *setting.Setting, old, now any) error {
	c := s.Ceiling
	if c.Name == "" || !p.caller.Confined || p.rules().Maxima[s.Key] != nil {
		return nil
	}
	is := reflect.ValueOf(now).Int()
	most := max(reflect.ValueOf(old).Int(), c.Most)
	switch {
	case is == 0 && c.Required:
		return p.deny("have a container without a " + c.Name)
	case is > most && most > 0:
		return p.deny(fmt.Sprintf("raise the %s above %d", c.Name, most))
	}
	return nil
}

// rules returns the rules of a confined caller's project.
func (p *policy) rules() cluster.ProjectRules { return p.state().RulesOf(p.caller.Project) }
