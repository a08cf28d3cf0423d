package confine

import (
	"regexp"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
)

// absolutePath matches a path in a message, after the character that precedes it.
var absolutePath = regexp.MustCompile(`(^|[\s"'(\[=,:])(/[^\s"'()\[\],:;]*[^\s"'()\[\],:;.])`)

// agentPath matches the paths of the kernel and of an agent. Every host chooses its own data directory, so it also
// matches the names that an agent gives to the files of containers, volumes and templates.
var agentPath = regexp.MustCompile(
	`^/(sys/fs/cgroup|dev/loop|proc/\d)|/vzcluster\b|/(containers|runc|memory)/\d|\.[0-9a-f]{12}\b|[0-9a-f]{64}`,
)

// hidePaths removes the paths of an agent and the host directories of mounts from a message. Other paths stay, because
// they are inside a container.
func hidePaths(text string, mounts []cluster.Mount) string {
	return absolutePath.ReplaceAllStringFunc(text, func(found string) string {
		start := strings.Index(found, "/")
		path := found[start:]
		mounted := func(m cluster.Mount) bool {
			return m.Source != "" && isHostMount(m) && strings.HasPrefix(path+"/", m.Source+"/")
		}
		ofAgent := agentPath.MatchString(path) && !strings.HasPrefix(path, "/v1/")
		if ofAgent || slices.ContainsFunc(mounts, mounted) {
			return found[:start] + hiddenPath
		}
		return found
	})
}

// mountsOf returns the mounts of a container, or nil if there is no such container.
func (p *policy) mountsOf(id int) []cluster.Mount {
	if c := p.state().Container(id); c != nil {
		return c.Mounts
	}
	return nil
}
