package livecheck

import (
	"archive/tar"
	"context"
	"crypto/rand"
	"debug/elf"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/livecheck/probe"
	"github.com/vzcluster/vzcluster/runtime/sys/kernel"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

const (
	program  = "/vzcluster" // in a test container
	runLabel = "vzcluster-doctor"

	// runLimit ends a run well before its containers exit and other runs may remove them.
	runLimit      = probe.Lifetime * 2 / 3
	removeTimeout = time.Minute
	pollInterval  = 50 * time.Millisecond
)

// owner identifies one run of the command. Its template records it in the entry point.
type owner struct {
	name    string // of the run's template, and the prefix of its containers
	machine string // the boot and the network namespace in which it runs
}

// newOwner returns the identity of this run. Other runs on this machine see it as alive until the listener is closed,
// which the kernel also does if the process is killed.
func newOwner() (owner, io.Closer, error) {
	namespace, err := os.Readlink("/proc/self/ns/net")
	if err != nil {
		return owner{}, nil, err
	}
	o := owner{name: "doctor-" + strings.ToLower(rand.Text()[:8]), machine: kernel.BootID() + "/" + namespace}
	listener, err := net.Listen("unix", o.socket())
	return o, listener, err
}

func (o owner) socket() string { return "@vzcluster-" + o.name }

// listens reports whether a run of this machine is alive.
func (o owner) listens() bool {
	listener, err := net.Listen("unix", o.socket())
	if err != nil {
		return true
	}
	_ = listener.Close() // it only tested the name
	return false
}

func (o owner) entrypoint() []string {
	return []string{program, api.ProbeCommand, "serve", o.name, o.machine}
}

// ownerOf returns the run that has made a template. A copy under another name belongs to a user.
func ownerOf(t api.Template) (owner, bool) {
	words := t.Image.Entrypoint
	if len(words) == 0 {
		return owner{}, false
	}
	o := owner{name: t.Name, machine: words[len(words)-1]}
	return o, slices.Equal(words, o.entrypoint())
}

// owns reports whether the run has made a container. A user's clone has the label and the template, but another name.
func (o owner) owns(c api.Container) bool {
	number, hasPrefix := strings.CutPrefix(c.Name, o.name+"-")
	_, err := strconv.Atoi(number)
	return hasPrefix && err == nil && c.Template == o.name && c.Labels[runLabel] == o.name
}

// hasEnded reports whether another run, which began age ago, has certainly ended.
func (o owner) hasEnded(other owner, age time.Duration) bool {
	if other.machine == o.machine {
		return !other.listens()
	}
	return age > probe.Lifetime
}

// upload creates the run's template from the running program.
func (o owner) upload(ctx context.Context, cl *client.Client) (api.Template, error) {
	binary, err := os.Open("/proc/self/exe")
	if err != nil {
		return api.Template{}, err
	}
	defer binary.Close()
	size, err := loadedSize(binary)
	if err != nil {
		return api.Template{}, err
	}
	archive, w := io.Pipe()
	defer archive.Close()
	go func() { w.CloseWithError(o.pack(w, io.NewSectionReader(binary, 0, size))) }()
	return cl.PutTemplate(ctx, o.name, nil, archive)
}

// loadedSize returns the bytes of a static program that the kernel reads. Symbols and debugging data follow them.
func loadedSize(binary io.ReaderAt) (size int64, err error) {
	file, err := elf.NewFile(binary)
	if err != nil {
		return 0, fmt.Errorf("failed to read the vzcluster program: %w", err)
	}
	for _, segment := range file.Progs {
		if segment.Type == elf.PT_INTERP {
			return 0, errors.New("this vzcluster is linked dynamically, so it cannot run in an empty container; " +
				"use that of the package or of 'make build'")
		}
		size = max(size, int64(segment.Off+segment.Filesz))
	}
	return size, nil
}

func (o owner) pack(w io.Writer, binary *io.SectionReader) error {
	config, err := json.Marshal(map[string][]string{"entrypoint": o.entrypoint()})
	if err != nil {
		return err
	}
	out := tar.NewWriter(w)
	add := func(name string, content interface {
		io.Reader
		Size() int64
	},
	) error {
		if err := out.WriteHeader(&tar.Header{Name: "." + name, Mode: 0o755, Size: content.Size()}); err != nil {
			return err
		}
		_, err := io.Copy(out, content)
		return err
	}
	if err := add("/.vzcluster-image.json", strings.NewReader(string(config))); err != nil {
		return err
	}
	if err := add(program, binary); err != nil {
		return err
	}
	return out.Close()
}

// remove deletes the run's containers, with their published ports, and then its template.
func (o owner) remove(ctx context.Context, cl *client.Client, project string) error {
	ctx, cancel := context.WithTimeout(ctx, removeTimeout)
	defer cancel()
	existing, err := cl.Containers(ctx)
	if err != nil {
		return err
	}
	trashed, err := cl.Trash(ctx)
	if err != nil {
		return err
	}

	all := slices.Concat(existing, trashed)
	errs := make([]error, len(all))
	var destroying sync.WaitGroup
	for i, c := range all {
		if c.Project != project || !o.owns(c) {
			continue
		}
		ref := c.Name // unlike a CTID, the name cannot pass to a user's container meanwhile
		if !c.Trashed.IsZero() {
			ref = strconv.Itoa(c.ID)
		}
		destroying.Go(func() { errs[i] = destroy(ctx, cl, ref) })
	}
	destroying.Wait()
	if err := errors.Join(errs...); err != nil {
		return err
	}
	if err := cl.DeleteTemplate(ctx, o.name); err != nil && api.CodeOf(err) != api.CodeNotFound {
		return err
	}
	return nil
}

// destroy deletes a container without the trash. It waits for a migration that has locked the container.
func destroy(ctx context.Context, cl *client.Client, ref string) error {
	for {
		_, err := cl.Action(ctx, ref, "destroy", api.ActionRequest{Force: true, Now: true})
		code := api.CodeOf(err)
		if err == nil || code == api.CodeNotFound {
			return nil
		}
		temporary := code == api.CodeLocked || code == api.CodeStale || code == api.CodeNoQuorum
		if !temporary || wait.Sleep(ctx, 4*pollInterval) != nil {
			return fmt.Errorf("container %s: %w", ref, err)
		}
	}
}
