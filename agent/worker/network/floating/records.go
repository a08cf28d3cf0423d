package floating

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"sync"

	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
	"github.com/vzcluster/vzcluster/runtime/sys/spare"
)

// records is a file with one value for each network. Its methods may be called concurrently.
type records[V any] struct {
	path, scope string

	writing sync.Mutex // a slow disk must not delay get
	mu      sync.Mutex
	all     map[string]V
}

type recordFile[V any] struct {
	Scope    string       `json:"scope"`
	Networks map[string]V `json:"networks"`
}

// open repairs and reads the file, and ignores it if it was written in another scope.
func (r *records[V]) open(path, scope string) error {
	r.path = path
	r.scope = scope
	r.all = map[string]V{}
	if err := spare.Repair(path, json.Valid); err != nil {
		return err
	}
	var file recordFile[V]
	text, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(text, &file)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("failed to read the records of floating addresses in %s: %w", path, err)
	}
	if file.Scope == scope {
		maps.Copy(r.all, file.Networks)
	}
	return nil
}

func (r *records[V]) get(network string) V {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.all[network]
}

// put stores a value durably. Nil deletes it.
func (r *records[V]) put(network string, v *V) error {
	r.writing.Lock()
	defer r.writing.Unlock()
	all := maps.Clone(r.all)
	delete(all, network)
	if v != nil {
		all[network] = *v
	}
	text, err := json.Marshal(recordFile[V]{r.scope, all})
	if err == nil {
		err = atomicfile.WriteFile(r.path, text, 0o600)
	}
	if err != nil {
		return fmt.Errorf("failed to write the records of floating addresses: %w", err)
	}
	spare.Keep(r.path)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.all = all
	return nil
}
