package confine

import (
	"cmp"
	"fmt"
	"maps"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// Every host keeps every record in memory and listens on every published port, and no quota covers either. These bounds
// apply to the users of a project.
const (
	maxText      = 4096 // bytes of a description, or of all labels of a container
	maxPorts     = 32   // of a container; a range counts as one
	maxTemplates = 100  // of a project
)

// maxGrace bounds the stop timeout of a project's user. A container that ignores the signal runs for that long, even if
// its project is suspended meanwhile.
const maxGrace = 5 * time.Minute

// checkSize refuses a size that grows beyond a bound.
func (p *policy) checkSize(what string, now, old, bound int) error {
	if p.caller.Confined && now > max(old, bound) {
		return p.deny(fmt.Sprintf("make the %s longer than %d bytes", what, bound))
	}
	return nil
}

// checkRecord checks the description, the changed labels and the number of published ports that old is to get.
func (p *policy) checkRecord(
	old *cluster.Container, text string, labels map[string]string, ports []cluster.PublishedPort,
) error {
	if err := p.checkPortCount(old.Ports, ports); err != nil {
		return err
	}
	merged := map[string]string{}
	maps.Copy(merged, old.Labels)
	maps.Copy(merged, labels)
	return cmp.Or(p.checkSize("description", len(text), len(old.Text), maxText),
		p.checkSize("labels", labelBytes(merged), labelBytes(old.Labels), maxText))
}

// checkPortCount refuses the published ports of a container if they grow beyond a bound.
func (p *policy) checkPortCount(old, now []cluster.PublishedPort) error {
	switch {
	case !p.caller.Confined:
	case len(now) > max(len(old), maxPorts):
		return p.deny(fmt.Sprintf("publish more than %d ports of a container; a range counts as one", maxPorts))
	case portsIn(now) > max(portsIn(old), cluster.MaxPortRange):
		return p.deny(fmt.Sprintf("publish more than %d ports in all ranges of a container", cluster.MaxPortRange))
	}
	return nil
}

func portsIn(ranges []cluster.PublishedPort) (n int) {
	for _, p := range ranges {
		n += p.Size()
	}
	return n
}

func labelBytes(labels map[string]string) (n int) {
	for key, value := range labels {
		if value != "" { // an empty value removes the label
			n += len(key) + len(value)
		}
	}
	return n
}

// checkTemplate checks a template whose archive was uploaded. The disk quota counts an archive once, whatever its
// names.
func (p *policy) checkTemplate(put state.PutTemplate) error {
	others := 0
	for _, t := range p.state().Templates() {
		if t.Project == put.Template.Project && t.Name != put.Template.Name {
			others++
		}
	}
	if p.caller.Confined && others >= maxTemplates {
		return p.deny(fmt.Sprintf("have more than %d templates", maxTemplates))
	}
	return p.checkKeepsInit(put)
}
