// Package importer implements 'vzcluster import', which creates a container from an export of Incus or LXD, from a
// vzdump archive of Proxmox or OpenVZ, from a ploop image, or from the files of a server. It reads the files twice:
// first to check them and find the settings, and then to upload them.
//
// The one rule for callers: show the notes of the result, which list all settings and data that were not imported.
package importer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
)

// Options describes an import.
type Options struct {
	Source  string            // an archive, or a directory with a root file system or a ploop image
	Config  string            // an OpenVZ or Proxmox configuration file that replaces the one in Source
	Network string            // of eth0; empty: the one that fits the old settings
	ACLIDs  map[string]string // the IDs of the accounts that ACLs name, by user:NAME or group:NAME
	// Snapshot and Repair apply to a ploop image; see ploop.Options.
	Snapshot string
	Repair   bool
	// Change overrides the imported settings. A limit that is zero afterwards gets its default, unless Unlimited names
	// it.
	Change    func(*api.CreateRequest) error
	Unlimited func(flag string) bool // nil: none
	// ExactAddresses makes the import fail if an old address is not available. Otherwise the container gets a new one.
	ExactAddresses bool
	Progressf      func(format string, args ...any) // nil: silent
}

// plan is an import that has been checked and has changed nothing yet.
type plan struct {
	Options
	*settings
	dump *dump
	old  api.CreateRequest // before Change
}

// Import creates a stopped container. If it fails, it leaves no container behind.
func Import(ctx context.Context, cl *client.Client, o Options) (api.Container, error) {
	p, err := newPlan(ctx, cl, o)
	if err != nil {
		return api.Container{}, err
	}
	defer p.dump.close()
	return p.run(ctx, cl)
}

// newPlan reads the source. The caller closes the dump of the result.
func newPlan(ctx context.Context, cl *client.Client, o Options) (*plan, error) {
	if o.Progressf == nil {
		o.Progressf = func(string, ...any) {}
	}
	networks, err := cl.Networks(ctx) // first, because reading the source may take long
	if err != nil {
		return nil, err
	}
	o.Progressf("checking %s", o.Source)
	p := &plan{Options: o}
	if p.dump, err = o.readSource(ctx, cl); err != nil {
		return nil, o.refusal(ctx, err)
	}
	if p.settings, err = p.readSettings(); err != nil {
		p.dump.close()
		return nil, o.refusal(ctx, err)
	}
	p.dropInvalidDNS()
	p.notes = append(p.notes, p.dump.losses()...)
	p.request.Template = p.dump.template
	addressNotes := p.connect(usableNetworks(networks, cl.SelectedProject()), o.Network, o.ExactAddresses)
	old := p.request
	p.old = old
	if err := o.Change(&p.request); err != nil {
		p.dump.close()
		return nil, err
	}
	if p.request.IP() == old.IP() {
		p.notes = append(p.notes, addressNotes...)
	} else {
		p.ExactAddresses = true // the user has chosen them
	}
	if p.request.ID != 0 {
		p.oldID = 0
	}
	p.request.ID = cmp.Or(p.request.ID, p.oldID)
	p.completeLimits(p.dump, p.request.Limits.Disk == old.Limits.Disk,
		func(flag string) bool { return o.Unlimited != nil && o.Unlimited(flag) })
	p.dropUnfitDiskLimits(p.dump, old.Limits)
	return p, nil
}

// refusal returns the error for a source that cannot be read.
func (o Options) refusal(ctx context.Context, err error) error {
	if _, hasCode := errors.AsType[*api.Error](err); !hasCode {
		err = api.Errorf(api.CodeUsage, "", "cannot import %s: %v", o.Source, err)
	}
	return cmp.Or(ctx.Err(), err)
}

func (p *plan) readSettings() (*settings, error) {
	d := p.dump
	if p.Config != "" {
		text, err := os.ReadFile(p.Config)
		if err != nil {
			return nil, err
		}
		if isProxmox(string(text)) {
			return readProxmox(string(text)), nil
		}
		return readOpenVZ(string(text), "", true)
	}
	switch {
	case d.incus != nil:
		return readIncus(d.incus), nil
	case d.proxmox != nil:
		return readProxmox(string(d.proxmox)), nil
	case d.openVZ != nil:
		return readOpenVZ(string(d.openVZ), p.Source, false)
	case d.server.hasRootDisk():
		return readServer(d), nil
	}
	s := newSettings()
	s.nics = []nic{{}}
	s.notef("no configuration was found, so the defaults apply; name one with --config FILE")
	return s, nil
}

func (p *plan) run(ctx context.Context, cl *client.Client) (api.Container, error) {
	ct, err := p.create(ctx, cl)
	if err != nil {
		return ct, err
	}
	p.Progressf("%s (%d): uploading the files to %s", ct.Name, ct.ID, ct.Host)
	id := strconv.Itoa(ct.ID)
	files := compress(p.dump.files(ctx))
	defer files.Close()
	reply, err := cl.PutRoot(ctx, id, files)
	if err != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
		defer cancel()
		if _, left := cl.Action(ctx, id, "destroy",
			api.ActionRequest{Force: true, Now: true}); left != nil && api.CodeOf(left) != api.CodeNotFound {
			err = errors.Join(err,
				fmt.Errorf("the incomplete container remains; remove it with 'vzcluster destroy --now %s': %w",
					id, left))
		}
		return api.Container{}, err
	}
	for _, change := range reply.Prepared {
		p.Progressf("prepared: %s", change)
	}
	ct.Notes = append(ct.Notes, p.allNotes()...)
	return ct, nil
}

// allNotes returns the notes, with those that depend on what the cluster has accepted so far.
func (p *plan) allNotes() []string {
	if !slices.Contains(p.request.Features, cluster.FeatureNesting) {
		return p.notes
	}
	// Proxmox turns it on by default, because systemd needs it there.
	return append(slices.Clip(p.notes), "nesting is on, as before: "+cluster.FeatureWarning(cluster.FeatureNesting)+
		"; unless it runs containers, use --feature nesting=off")
}

// create creates the container. It gives up the old CTID, features, settings and addresses that the cluster refuses.
func (p *plan) create(ctx context.Context, cl *client.Client) (api.Container, error) {
	for {
		ct, err := cl.BeginImport(ctx, p.request)
		refusal := new(api.Error)
		switch {
		case !errors.As(err, &refusal):
			return ct, err
		case p.oldID != 0 && strings.Contains(refusal.Message, "CTID"):
			p.unmapped("CTID "+strconv.Itoa(p.oldID), "it is taken, or not yours to choose")
			p.request.ID = 0
			p.oldID = 0
		case strings.Contains(refusal.Message, strconv.Quote(p.request.Name)+" is taken"):
			refusal.Message += " with --name"
			return ct, refusal
		case refusal.Code == api.CodeConflict && strings.Contains(refusal.Message, "the MAC address "):
			refusal.Hint = "to import a copy, use 'vzcluster import' with --mac auto"
			return ct, refusal
		case refusal.Code == api.CodeDenied && p.dropRefused(refusal.Message):
		case p.ExactAddresses || !p.replaceRefusedAddress(refusal.Message):
			return ct, err
		}
	}
}

// dropRefused gives up the feature, setting or MAC address that a refusal names, and reports whether there was one.
func (p *plan) dropRefused(refusal string) bool {
	return p.dropRefusedFeature(refusal) || p.dropRefusedSetting(refusal) || p.dropRefusedMAC(refusal)
}

// dropRefusedFeature turns off the old feature that a refusal names, and reports whether there was one.
func (p *plan) dropRefusedFeature(refusal string) bool {
	for _, feature := range p.request.Features {
		if slices.Contains(p.old.Features, feature) && strings.Contains(refusal, "feature "+feature) {
			p.setFeature(feature, false)
			p.unmapped("the feature "+feature, refusal)
			return true
		}
	}
	return false
}

// dropRefusedSetting gives its default to the old setting that a refusal names, and reports whether there was one.
func (p *plan) dropRefusedSetting(refusal string) bool {
	r := &p.request
	l := &p.request.Limits
	usual := setting.Defaults().Limits
	for _, s := range []struct {
		name, phrase string
		reset        func() bool
	}{
		{"the boot order", "boot order", resetter(&r.BootOrder, p.old.BootOrder, 0)},
		{"DISABLED", "disable or enable", resetter(&r.Disabled, p.old.Disabled, false)},
		{"the description", "description", resetter(&r.Text, p.old.Text, "")},
		{"the CPU mask", "CPU mask", resetter(&l.CPUMask, p.old.Limits.CPUMask, usual.CPUMask)},
		{"the NUMA nodes", "NUMA nodes", resetter(&l.NUMANodes, p.old.Limits.NUMANodes, usual.NUMANodes)},
		{"the CPU weight", "CPU weight", resetter(&l.CPUUnits, p.old.Limits.CPUUnits, usual.CPUUnits)},
		{"the I/O weight", "I/O weight", resetter(&l.IOWeight, p.old.Limits.IOWeight, usual.IOWeight)},
		{"the process limit", "raise the process limit", resetter(&l.PIDs, p.old.Limits.PIDs, usual.PIDs)},
	} {
		if strings.Contains(refusal, s.phrase) && s.reset() {
			p.unmapped(s.name, refusal)
			return true
		}
	}
	return false
}

// resetter returns a function that replaces the old value of a setting, and reports whether that was a change. It keeps
// a value that the user has chosen.
func resetter[T comparable](value *T, old, usual T) func() bool {
	return func() bool {
		if *value != old || old == usual {
			return false
		}
		*value = usual
		return true
	}
}

// compress returns an archive compressed with zstd. Closing the result closes the archive.
func compress(archive io.ReadCloser) io.ReadCloser {
	r, w := io.Pipe()
	go func() {
		defer archive.Close()
		z, err := zstd.NewWriter(w, zstd.WithEncoderLevel(zstd.SpeedFastest))
		if err == nil {
			if _, err = io.Copy(z, archive); err != nil {
				w.CloseWithError(err) // before Close ends the stream in a regular way
			}
			err = z.Close()
		}
		w.CloseWithError(err)
	}()
	return r
}
