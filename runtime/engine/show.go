package engine

import (
	"fmt"

	"github.com/vzcluster/vzcluster/runtime"
)

// Show mounts the root of a container that does not run for people on its host, and returns where. With the name of a
// snapshot it is, read-only, the image that the snapshot has saved; the container may run then.
func (e *Engine) Show(s runtime.Spec, snapshot, saved string) (string, error) {
	template, err := e.Images.Path(s.Template)
	if err != nil {
		return "", err
	}
	if snapshot == "" {
		st, err := e.OCI.Status(s.ID)
		if err != nil {
			return "", err
		}
		if st.Running {
			return "", fmt.Errorf("container %d runs", s.ID)
		}
	}
	return e.Roots.Show(s, template, snapshot, saved)
}

// Hide unmounts what Show has mounted (idempotent). What is in use stays, and is named.
func (e *Engine) Hide(id int, snapshot string) error { return e.Roots.Hide(id, snapshot) }
