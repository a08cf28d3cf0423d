package support

import (
	"archive/tar"
	"compress/gzip"
	"errors"
	"io"
	"maps"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
)

// bundle holds the files of an archive. Files and notes may be added concurrently.
type bundle struct {
	mu      sync.Mutex
	files   map[string][]byte
	missing []string // what could not be collected, and why
}

func (b *bundle) put(name string, data []byte) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.files[name] = data
}

func (b *bundle) addJSON(name string, value any) {
	data, err := redactJSON(value)
	if err != nil {
		b.note(name, err)
		return
	}
	b.put(name, data)
}

func (b *bundle) addText(name, text string) { b.put(name, []byte(redactLog(text))) }

// addHost adds the diagnostics of a host in a directory.
func (b *bundle) addHost(dir string, d *api.Diagnostics) {
	b.addJSON(dir+"/version.json", map[string]string{"version": d.Version, "kernel": d.Kernel})
	b.addJSON(dir+"/doctor.json", d.Doctor)
	if d.Config != nil {
		b.addJSON(dir+"/config.json", d.Config)
	}
	for id, text := range d.FailedRestores {
		b.addText(dir+"/restore-"+url.PathEscape(id)+".log", text)
	}
	for name, text := range map[string]string{"/metrics.txt": d.Metrics, "/agent.log": d.Log} {
		if text != "" {
			b.addText(dir+name, text)
		}
	}
}

// note records that something could not be collected.
func (b *bundle) note(what string, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.missing = append(b.missing, what+": "+redactMessage(err.Error()))
}

// write writes the files below dir, and missing.txt, as a compressed tar archive. Call it last.
func (b *bundle) write(w io.Writer, dir string, now time.Time) error {
	slices.Sort(b.missing)
	b.files["missing.txt"] = []byte(strings.Join(append(b.missing, ""), "\n"))
	compressed := gzip.NewWriter(w)
	archive := tar.NewWriter(compressed)
	for _, name := range slices.Sorted(maps.Keys(b.files)) {
		data := b.files[name]
		if err := archive.WriteHeader(&tar.Header{
			Name: dir + "/" + name, Mode: 0o600, Size: int64(len(data)), ModTime: now,
		}); err != nil {
			return err
		}
		if _, err := archive.Write(data); err != nil {
			return err
		}
	}
	return errors.Join(archive.Close(), compressed.Close())
}
