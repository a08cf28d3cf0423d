package main

import (
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/cgroup"
	"github.com/vzcluster/vzcluster/runtime/disk/entry"
	"github.com/vzcluster/vzcluster/runtime/disk/storage"
	"github.com/vzcluster/vzcluster/runtime/engine/journal"
	"github.com/vzcluster/vzcluster/runtime/rootfs"
	"github.com/vzcluster/vzcluster/runtime/runc"
	"github.com/vzcluster/vzcluster/runtime/sys/kernel"
)

// stepArg is the argument that makes this program run one step, with JSON on stdin and stdout.
const stepArg = "step"

// Paths and names of the baseline container inside a lab host.
const (
	baselineDir    = hostData + "/vzbench" // on the host's own disk
	baselineState  = "/run/vzbench-runc"
	baselineImages = "/dev/shm/vzbench-images"
	baselineParent = "vzbench" // cgroup
	baselineID     = 1         // its CTID in package rootfs
	baselineName   = "ct"      // its name in runc
)

//go:embed hook.sh
var hookScript string

//go:embed simplify.sh
var simplifyScript string

// criuConfig selects the cheapest network lock that every build of CRIU has.
const criuConfig = "network-lock skip\n"

// step is a request to do something inside a host. The two slots, A and B, stand in for two hosts.
type step struct {
	Verb    string     `json:"verb"` // a key of the map in serveStep
	Slot    string     `json:"slot"` // for migrate, the source
	Tree    string     `json:"tree,omitempty"`
	UID     uint32     `json:"uid,omitempty"`
	Config  []byte     `json:"config,omitempty"` // the agent's OCI spec
	NIC     nic        `json:"nic,omitzero"`
	Mounts  mountStyle `json:"mounts,omitempty"`
	Copy    bool       `json:"copy,omitempty"`    // restore-in-place: copy the images, as if to another host
	Width   int        `json:"width,omitempty"`   // raw: concurrency
	Program string     `json:"program,omitempty"` // raw: the load program
	Count   int        `json:"count,omitempty"`   // raw: number of processes
	Log     string     `json:"log,omitempty"`     // watch: the layer
	Text    string     `json:"text,omitempty"`    // watch: the text to wait for
}

// stepResult is the result of a step. The times are Unix nanoseconds.
type stepResult struct {
	Start int64 `json:"start"`
	End   int64 `json:"end"`
}

// serveStep reads a step from in, runs it and writes its result to out.
func serveStep(ctx context.Context, in io.Reader, out io.Writer) error {
	var o step
	if err := json.NewDecoder(in).Decode(&o); err != nil {
		return fmt.Errorf("failed to decode the step: %w", err)
	}
	verbs := map[string]func(context.Context, step) error{
		"prepare": prepareBaseline, "start": startBaseline, "migrate": migrateBaseline,
		"restore-in-place": restoreInPlace, "stop": stopBaseline, "watch": watch,
		"raw-start": startProcesses, "raw": dumpRestoreRaw,
	}
	do, ok := verbs[o.Verb]
	if !ok {
		return fmt.Errorf("unknown step %q", o.Verb)
	}
	d := stepResult{Start: time.Now().UnixNano()}
	if err := do(ctx, o); err != nil {
		return fmt.Errorf("the step %s failed: %w", o.Verb, err)
	}
	d.End = time.Now().UnixNano()
	return json.NewEncoder(out).Encode(d)
}

func otherSlot(slot string) string { return map[string]string{"A": "B", "B": "A"}[slot] }

func bundleOf(at string) string { return filepath.Join(baselineDir, at, "bundle") }

func rootsOf(at string) (*rootfs.Roots, error) {
	dir := filepath.Join(baselineDir, at, "roots")
	return rootfs.New(rootfs.Config{Dir: dir, Storage: directories{}})
}

// directories stores the baseline's layers as plain directories, as a runc user would.
type directories struct{ storage.Images }

func (d directories) In(string) runtime.Storage { return d }

func (directories) Create(image string, _ runtime.Space) error { return os.MkdirAll(image, 0o700) }
func (directories) Remove(image string) error                  { return os.RemoveAll(image) }

func (directories) WithHeadroom(_ string, do func() error) error { return do() }

func (directories) Mount(image, dir string, _ uint32, _ runtime.Space) error {
	return unix.Mount(image, dir, "", unix.MS_BIND, "")
}

func baselineImage(at string) string {
	return entry.Layer(filepath.Dir(rootPath(at)))
}

func rootPath(at string) string {
	return filepath.Join(baselineDir, at, "roots", fmt.Sprint(baselineID), "root")
}

// baselineLayer returns the private layer of a baseline container that has the agent's mounts.
func baselineLayer(at string) string {
	return filepath.Join(baselineDir, at, "roots", fmt.Sprint(baselineID), "layer", "upper")
}

func specOf(o step) runtime.Spec {
	return runtime.Spec{ID: baselineID, Name: baselineName, Hostname: baselineName, UIDBase: o.UID, Systemd: true}
}

// prepareBaseline writes both bundles, and prepares the step's slot so that only runc remains to be called.
func prepareBaseline(ctx context.Context, o step) error {
	for _, at := range []string{"A", "B"} {
		if err := writeBundle(o, at); err != nil {
			return err
		}
	}
	roots, err := rootsOf(o.Slot)
	if err != nil {
		return err
	}
	root, err := roots.Mount(ctx, specOf(o), o.Tree)
	if err != nil {
		return err
	}
	if err := resetVolatile(root, int(o.UID)); err != nil {
		return err
	}
	if err := roots.Personalize(specOf(o), root); err != nil {
		return err
	}
	if o.Mounts == systemdStyle {
		simplify := exec.CommandContext(ctx, "sh", "-c", simplifyScript)
		simplify.Dir = root
		if out, err := simplify.CombinedOutput(); err != nil {
			return fmt.Errorf("failed to simplify the configuration of systemd: %w: %s", err, out)
		}
	}
	// Under plain runc, the journal has the boot ID of the host.
	if err := os.WriteFile(filepath.Join(root, runtime.BootIDFile), []byte(kernel.BootID()), 0o444); err != nil {
		return err
	}
	groups, err := cgroup.New(cgroup.Config{Parent: baselineParent})
	if err != nil {
		return err
	}
	return groups.Create(baselineID, runtime.Limits{}, o.UID)
}

func writeBundle(o step, at string) error {
	dir := bundleOf(at)
	if err := os.MkdirAll(dir, 0o711); err != nil { // the container's root user must be able to traverse it
		return err
	}
	p := bundlePaths{
		root: rootPath(at), cgroup: fmt.Sprintf("/%s/%d", baselineParent, baselineID),
		hook: filepath.Join(dir, "hook.sh"), criu: filepath.Join(dir, "criu.conf"),
	}
	if _, err := exec.LookPath("iptables-restore"); err == nil && o.Mounts == plainStyle {
		p.criu = "" // use CRIU's defaults, which need iptables
	}
	p.uid = o.UID
	config, err := adaptSpec(o.Config, p, o.NIC, o.Mounts)
	if err != nil {
		return err
	}
	if p.criu != "" {
		if err := os.WriteFile(p.criu, []byte(criuConfig), 0o600); err != nil {
			return err
		}
	}
	if err := os.WriteFile(filepath.Join(dir, "config.json"), config, 0o600); err != nil {
		return err
	}
	return os.WriteFile(p.hook, []byte(hookScript), 0o700)
}

// resetVolatile empties the directories that a reboot would, and creates the boot log, as the agent does before a
// start.
func resetVolatile(path string, owner int) error {
	root, err := os.OpenRoot(path)
	if err != nil {
		return err
	}
	defer root.Close()
	for _, d := range runc.New(runc.Config{}).Volatile() {
		err := root.RemoveAll(d.Path)
		if err == nil {
			err = root.Mkdir(d.Path, 0o700)
		}
		if err == nil {
			err = root.Chmod(d.Path, d.Mode)
		}
		if err == nil {
			err = root.Lchown(d.Path, owner, owner)
		}
		if err != nil {
			return err
		}
	}
	if err := root.RemoveAll("dev/kmsg"); err != nil {
		return err
	}
	if err := root.WriteFile("dev/kmsg", nil, 0o640); err != nil {
		return err
	}
	return root.Lchown("dev/kmsg", owner, owner)
}

// plainRunc runs runc without standard streams, because the container would inherit them.
func plainRunc(ctx context.Context, at string, args ...string) error {
	log := filepath.Join(bundleOf(at), "runc.log")
	if err := os.Remove(log); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	all := append([]string{"--root", filepath.Join(baselineState, at), "--log", log}, args...)
	if err := exec.CommandContext(ctx, "runc", all...).Run(); err != nil {
		text, _ := os.ReadFile(log)
		lines := strings.Split(strings.TrimSpace(string(text)), "\n")
		return fmt.Errorf("runc %s: %w: %s", args[0], err, lines[len(lines)-1])
	}
	return nil
}

// startBaseline starts the prepared container. This step is timed.
func startBaseline(ctx context.Context, o step) error {
	return plainRunc(ctx, o.Slot, "run", "-d", "--bundle", bundleOf(o.Slot), baselineName)
}

// migrateBaseline migrates the container to the other slot: checkpoint, copy the layer, restore.
func migrateBaseline(ctx context.Context, o step) error {
	src := o.Slot
	dst := otherSlot(o.Slot)
	if err := os.RemoveAll(baselineImages); err != nil {
		return err
	}
	if err := os.MkdirAll(baselineImages, 0o755); err != nil {
		return err
	}
	from, err := rootsOf(src)
	if err != nil {
		return err
	}
	to, err := rootsOf(dst)
	if err != nil {
		return err
	}
	if err := to.Remove(baselineID); err != nil {
		return err
	}
	if err := to.Prepare(specOf(o)); err != nil {
		return err
	}
	if err := os.Mkdir(baselineImage(dst), 0o700); err != nil {
		return err
	}
	fromLayer, fromErr := rootfs.NewLayers(from, nil).Layer(baselineID)
	toLayer, err := rootfs.NewLayers(to, nil).Layer(baselineID)
	if err := errors.Join(fromErr, err); err != nil {
		return err
	}
	flags := []string{"--file-locks", "--ext-unix-sk", "--manage-cgroups-mode", "full"}
	if err := runcCRIU(ctx, src, "checkpoint", baselineImages, flags...); err != nil {
		return err
	}
	const copyLayer = `tar -C "$0" --xattrs --xattrs-include='*' --xattrs-exclude=trusted.overlay.origin --numeric-owner -cf - . |
		tar -C "$1" --xattrs --xattrs-include='*' --numeric-owner -xf -`
	if text, err := exec.CommandContext(ctx, "sh", "-c", copyLayer, fromLayer, toLayer).CombinedOutput(); err != nil {
		return fmt.Errorf("failed to copy the layer: %w: %s", err, text)
	}
	if _, err := to.Mount(ctx, specOf(o), o.Tree); err != nil {
		return err
	}
	return runcCRIU(ctx, dst, "restore", baselineImages, flags...)
}

// restoreInPlace checkpoints the container and restores it in the same slot, with only the options that TCP connections
// need. With Copy, it copies the images in between, as a migration to another host must.
func restoreInPlace(ctx context.Context, o step) error {
	images := filepath.Join(baselineDir, "images", "dumped")
	if err := os.MkdirAll(images, 0o755); err != nil { // the container's root user reads them
		return err
	}
	defer os.RemoveAll(filepath.Dir(images))
	if err := runcCRIU(ctx, o.Slot, "checkpoint", images); err != nil {
		return err
	}
	if o.Copy {
		if text, err := exec.CommandContext(ctx, "cp", "-a", images, images+".copy").CombinedOutput(); err != nil {
			return fmt.Errorf("failed to copy the images: %w: %s", err, text)
		}
		images += ".copy"
	}
	return runcCRIU(ctx, o.Slot, "restore", images)
}

// runcCRIU runs `runc checkpoint` or `runc restore` in a slot.
func runcCRIU(ctx context.Context, slot, verb, images string, flags ...string) error {
	bundle := bundleOf(slot)
	args := append([]string{verb, "--tcp-established", "--image-path", images, "--work-path", bundle}, flags...)
	log := "dump.log"
	if verb == "restore" {
		args = append(args, "-d", "--bundle", bundle)
		log = "restore.log"
	}
	if err := plainRunc(ctx, slot, append(args, baselineName)...); err != nil {
		return criuError(err, filepath.Join(bundle, log))
	}
	return nil
}

// criuError appends the first error in CRIU's log to err.
func criuError(err error, log string) error {
	text, _ := os.ReadFile(log)
	for line := range strings.Lines(string(text)) {
		if strings.Contains(line, "Error (") && !strings.Contains(line, "rlimit: ") {
			return fmt.Errorf("%w: %s", err, strings.TrimSpace(line))
		}
	}
	return err
}

// stopBaseline removes the baseline container from both slots.
func stopBaseline(ctx context.Context, _ step) error {
	var errs []error
	for _, at := range []string{"A", "B"} {
		if _, err := os.Stat(filepath.Join(baselineState, at, baselineName)); err == nil {
			errs = append(errs, plainRunc(ctx, at, "delete", "--force", baselineName))
		}
		if _, err := os.Stat(filepath.Join(baselineDir, at)); err == nil {
			roots, err := rootsOf(at)
			if err == nil {
				err = roots.Remove(baselineID)
			}
			errs = append(errs, err)
		}
	}
	groups, err := cgroup.New(cgroup.Config{Parent: baselineParent})
	if err == nil {
		err = errors.Join(groups.KillAll(ctx, baselineID), groups.Remove(baselineID))
	}
	return errors.Join(append(errs, err, os.RemoveAll(baselineImages))...)
}

// watch waits until systemd has logged a text to the journal in a layer. The layer need not exist yet.
func watch(ctx context.Context, o step) error {
	var cursor uint64
	return waitUntil(ctx, fmt.Sprintf("%q in %s", o.Text, o.Log), 2*time.Millisecond, func() (bool, error) {
		text, next := journal.Read(os.DirFS(o.Log), cursor)
		cursor = next
		return strings.Contains(string(text), o.Text), nil
	})
}

// ms returns the duration of the step in milliseconds.
func (d stepResult) ms() float64 { return float64(d.End-d.Start) / 1e6 }
