package importer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/ploop"
	"github.com/vzcluster/vzcluster/runtime/template"
)

// privateAreas is the result of the survey of an archive that has ploop images instead of a root file system. It lists
// the directories with a root disk.
type privateAreas map[string]bool

func (a privateAreas) Error() string {
	return fmt.Sprintf("it holds the private areas %.3q; unpack it, and import one of them at a time",
		slices.Sorted(maps.Keys(a)))
}

// outermost returns the area that holds all others, or "". The image of a further disk may also be called root.hdd.
func (a privateAreas) outermost() string {
	dirs := slices.Collect(maps.Keys(a))
	outer := slices.MinFunc(dirs, func(x, y string) int { return len(x) - len(y) })
	for _, dir := range dirs {
		if _, inside := template.Below(outer, dir); !inside {
			return ""
		}
	}
	return outer
}

// readSource surveys the source, or the root disk in it. The caller closes the result.
func (o Options) readSource(ctx context.Context, cl *client.Client) (*dump, error) {
	if ploop.IsArea(o.Source) {
		return o.readPloop(ctx, cl, ".")
	}
	d := newDump(o.Source, o.ACLIDs)
	err := d.survey(ctx)
	if areas, is := errors.AsType[privateAreas](err); is && areas.outermost() != "" {
		return o.readPloop(ctx, cl, areas.outermost())
	}
	if err == nil && (o.Snapshot != "" || o.Repair) {
		err = errors.New("it has no ploop image; omit --snapshot and --repair")
	}
	return d, err
}

// readPloop mounts and surveys the root disk of the private area in the directory dir of the source. This process
// mounts it, and the agent gets only its files.
func (o Options) readPloop(ctx context.Context, cl *client.Client, dir string) (*dump, error) {
	me, err := cl.WhoAmI(ctx)
	if err != nil {
		return nil, err
	}
	if me.Role != cluster.RoleAdmin || me.Project != "" {
		return nil, api.Errorf(api.CodeDenied, "", "user %s may not import the ploop image in %s, "+
			"because a kernel must mount its file system; ask an administrator of the cluster", me.User, o.Source)
	}
	o.Progressf("copying and checking its ploop image")
	disk, err := ploop.Mount(ctx, o.Source, ploop.Options{Dir: dir, Snapshot: o.Snapshot, Repair: o.Repair})
	if err != nil {
		return nil, err
	}
	d := newDump(disk.Path(), o.ACLIDs)
	d.disk = disk
	d.openVZ = disk.Config
	for _, name := range disk.Others {
		d.lose(describeOther(name), name)
	}
	if err := d.survey(ctx); err != nil {
		d.close()
		return nil, err
	}
	return d, nil
}

// describeOther says what a file in a private area is, if it is no part of the root disk.
func describeOther(name string) string {
	switch top, _, _ := strings.Cut(name, "/"); {
	case top != "root.hdd" && path.Ext(top) == ".hdd":
		return "the further disk " + top + "; copy its files to a volume as docs/openvz.md describes"
	case top == "dump":
		return "saved memory and settings of snapshots or of a suspended container; it boots from its disk"
	case top == "scripts", path.Dir(name) == template.VzdumpDir:
		return "action scripts; set them with 'vzcluster script'"
	}
	return "files of the private area that are outside its root disk"
}

// diskNotes describes the repairs of a ploop image, and the snapshots that are not imported.
func diskNotes(disk *ploop.Disk) []string {
	if len(disk.Snapshots) == 0 {
		return disk.Repairs
	}
	return append(slices.Clip(disk.Repairs), notMapped+"the ploop snapshots "+strings.Join(disk.Snapshots, ", ")+
		": import one as another container with 'vzcluster import --snapshot GUID'")
}
