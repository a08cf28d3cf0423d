package runtimes

import (
	"encoding/json"
	"path"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// validName matches what Docker and Podman accept, so that no other text of a container reaches a terminal.
var validName = regexp.MustCompile(`^[\w.-]{1,128}$`)

// NameOf returns the name that Docker or Podman has for a nested container, or else the beginning of its ID.
func (g Guest) NameOf(r Record) string {
	id := path.Base(path.Dir(r.Path))
	var docker struct{ Name string }
	g.decode("/var/lib/docker/containers", id+"/config.v2.json", &docker)
	names := []string{strings.TrimPrefix(docker.Name, "/")}

	for _, file := range []string{"containers.json", "volatile-containers.json"} {
		var podman []struct {
			ID    string
			Names []string
		}
		g.decode("/var/lib/containers/storage/overlay-containers", file, &podman)
		for _, c := range podman {
			if c.ID == id {
				names = append(names, c.Names...)
			}
		}
	}

	const shortID = 12
	names = append(names, id[:min(len(id), shortID)], "unnamed")
	return names[slices.IndexFunc(names, validName.MatchString)]
}

// decode leaves the value unchanged if the file is missing or invalid.
func (g Guest) decode(dir, name string, to any) {
	fd, err := openOwn(g.Init, dir)
	if err != nil {
		return
	}
	defer unix.Close(fd)
	if text, err := g.read(fd, name); err == nil {
		_ = json.Unmarshal(text, to)
	}
}
