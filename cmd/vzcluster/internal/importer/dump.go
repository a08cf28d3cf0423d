package importer

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/ploop"
	"github.com/vzcluster/vzcluster/runtime/files/tarfile"
	"github.com/vzcluster/vzcluster/runtime/template"
)

// maxID is the highest user or group ID in a container.
const maxID = 65535

// dump is what one reading of a source has found.
type dump struct {
	source string
	root   string // the directory of the source that holds the root file system

	incus           *incusIndex
	proxmox, openVZ []byte // configuration files
	server          server
	areas           privateAreas
	disk            *ploop.Disk // the ploop image that is mounted at source, or nil

	template string // one of the cluster's templates for imported containers
	bytes    int64  // of disk space that the files need
	entries  int64
	acls     aclNames
	policy   tarfile.Policy // the host applies it again

	links   map[string]string   // the targets of all symbolic links, by name
	inits   map[string]bool     // the regular files that are called init
	lost    map[string][]string // examples of what is not imported, by description
	counts  map[string]int      // by the same description
	omitted map[string]bool     // entries that are not uploaded, to which no hard link may lead
}

func newDump(source string, aclIDs map[string]string) *dump {
	return &dump{
		source: source, links: map[string]string{}, inits: map[string]bool{}, areas: privateAreas{},
		lost: map[string][]string{}, counts: map[string]int{}, omitted: map[string]bool{},
		acls:   aclNames{given: aclIDs, named: map[string]string{}, accounts: map[string]string{}},
		server: server{texts: map[string]string{}, filled: map[string]bool{}},
	}
}

// close releases the ploop image, if there is one.
func (d *dump) close() {
	if d.disk != nil {
		_ = d.disk.Close() // it is read-only
	}
}

// survey reads the source to its end. It fails unless the source is the complete archive of a system container.
func (d *dump) survey(ctx context.Context) (err error) {
	if d.root, err = template.RootOf(d.source); err != nil {
		return err
	}
	if err := template.Walk(ctx, d.source, d.visit); err != nil {
		return err
	}
	init := path.Join(d.resolve("sbin"), "init")
	switch target, isLink := d.links[init]; {
	case path.Base(target) == "systemd":
		d.template = cluster.ImportedSystemd
	case isLink:
		d.template = cluster.ImportedOther
	case d.inits[init]:
		d.template = cluster.ImportedSysV
	case len(d.areas) > 0 && d.disk == nil:
		return d.areas
	case d.entries == 0:
		return errors.New("it has no root file system")
	default:
		return errors.New("it has no /sbin/init, so it is not a system container; " +
			"make a template of its files with 'vzcluster template import --files-only'")
	}
	return d.acls.check()
}

// resolve follows the symbolic links in the name of a directory.
func (d *dump) resolve(name string) string {
	for range 8 {
		target, isLink := d.links[name]
		if !isLink {
			break
		}
		name = path.Join(path.Dir(name), target)
	}
	return name
}

func (d *dump) visit(entry string, h *tar.Header, in *tarfile.Reader) (err error) {
	name, inside := template.Below(d.root, entry)
	if dir, is := ploop.AreaOf(entry); is {
		d.areas[dir] = true
	}
	switch _, vzdump := template.Below(template.VzdumpDir, entry); {
	case !inside:
		return d.visitIncus(entry, in)
	case vzdump:
		return d.visitVzdump(name, h, in)
	case d.disk != nil && ploop.Internal(name) && h.Typeflag != tar.TypeDir:
		d.omitted[entry] = true
		return nil
	case !validOwner(h.Uid) || !validOwner(h.Gid):
		return fmt.Errorf("/%s has the owner %d:%d, but the IDs in a container must be 0 to %d; "+
			"change its owner and export the container again",
			name, h.Uid, h.Gid, maxID)
	case !d.policy.Admit(tarfile.Files, path.Join("/", name), h):
		d.omitted[entry] = true
		return nil
	case strings.HasPrefix(name, "dev/"), h.Typeflag == tar.TypeLink && d.omitted[path.Clean(h.Linkname)]:
		d.omitted[entry] = true
		linkOutsideDev := h.Typeflag == tar.TypeLink && !strings.HasPrefix(name, "dev/")
		if linkOutsideDev || h.Size > 0 {
			d.lose("files in /dev, which holds only devices", name)
		}
		return nil
	case h.Typeflag == tar.TypeReg && accountFiles()[name] != "":
		text, err := in.Bytes(template.MaxConfig)
		if err != nil {
			return err
		}
		d.acls.accounts[accountFiles()[name]] = string(text)
	case h.Typeflag == tar.TypeReg && d.server.wants(name) && h.Size <= template.MaxConfig:
		text, err := in.Bytes(template.MaxConfig)
		if err != nil {
			return err
		}
		d.server.texts[name] = string(text)
	case h.Typeflag == tar.TypeSymlink:
		d.links[name] = h.Linkname
	case path.Base(name) == "init" && h.Typeflag != tar.TypeDir:
		d.inits[name] = true
	}
	d.checkACLs(name, h)
	d.server.filled[path.Dir(name)] = true
	size, err := in.CountData()
	d.entries++
	if h.Typeflag == tar.TypeDir {
		size = 4096
	}
	for _, value := range tarfile.HeaderXattrs(h) {
		if len(value) > 1024 { // it may need blocks and an inode of its own
			size = size + int64(len(value)+4095)&^4095
			d.entries = d.entries + 1
		}
	}
	d.bytes += size
	return err
}

func validOwner(id int) bool { return id >= 0 && id <= maxID }

// visitVzdump reads an entry that vzdump has added. Of two with the same name, the second is the container's own file.
func (d *dump) visitVzdump(name string, h *tar.Header, in *tarfile.Reader) (err error) {
	switch {
	case h.Size == 0:
	case name == template.ProxmoxConfig && d.proxmox == nil:
		d.proxmox, err = in.Bytes(template.MaxConfig)
	case name == template.OpenVZConfig && d.openVZ == nil:
		d.openVZ, err = in.Bytes(template.MaxConfig)
	case path.Base(name) == "pct.fw":
		d.lose("the firewall rules, so all traffic is allowed; set them with 'vzcluster firewall'", name)
	case strings.HasPrefix(path.Base(name), "vps."):
		d.lose("action scripts; set them with 'vzcluster script'", name)
	default:
		d.lose("other files of vzdump", name)
	}
	return err
}

// checkACLs records the ACL entries that may not arrive as they were.
func (d *dump) checkACLs(name string, h *tar.Header) {
	if named := d.acls.number(h, d.proxmox != nil); named {
		d.lose("the IDs of the accounts that their ACLs name; "+
			"the container's accounts with those names are used unless --acl-id is given", name)
	}
}

// lose records that a file is an example of something that is not imported.
func (d *dump) lose(what, name string) {
	d.counts[what]++
	if d.counts[what] <= 3 {
		d.lost[what] = append(d.lost[what], "/"+name)
	}
}

// losses describes the data that is not imported.
func (d *dump) losses() (notes []string) {
	for _, what := range slices.Sorted(maps.Keys(d.lost)) {
		examples := strings.Join(d.lost[what], ", ")
		if more := d.counts[what] - len(d.lost[what]); more > 0 {
			examples += fmt.Sprintf(" and %d more", more)
		}
		notes = append(notes, notMapped+examples+": "+what)
	}
	if d.disk != nil {
		notes = append(notes, diskNotes(d.disk)...)
	}
	return append(notes, d.policy.Notes()...)
}

// files returns the root file system as an archive.
func (d *dump) files(ctx context.Context) io.ReadCloser {
	var again tarfile.Policy // the host then has nothing to report a second time
	return template.Subtree(ctx, d.source, d.root, func(name string, h *tar.Header, in *tarfile.Reader) error {
		if d.omitted[name] || !again.Admit(tarfile.Files, name, h) {
			return template.ErrSkip
		}
		d.acls.number(h, d.proxmox != nil)
		return template.SkipVzdump(name, h, in)
	})
}
