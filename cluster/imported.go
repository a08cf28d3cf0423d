package cluster

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"fmt"
	"slices"
	"time"
)

// The templates of imported containers. Such a container has all its files in its private layer. Its template only
// says which kind of init it has, and provides the /dev that this init needs. Every host can generate these templates.
const (
	ImportedSystemd = "imported-systemd"
	ImportedSysV    = "imported-sysv" // /sbin/init is a regular file: sysvinit or Upstart
	ImportedOther   = "imported"      // /sbin/init is a link to another program, such as busybox
)

func importedNames() []string { return []string{ImportedSystemd, ImportedSysV, ImportedOther} }

// IsImported reports whether a name is that of a template of imported containers.
func IsImported(template string) bool { return slices.Contains(importedNames(), template) }

// IncompleteImport describes a container for which AwaitsImport is true.
const IncompleteImport = "its files have not arrived; if 'vzcluster import' has ended, destroy it and import it again"

// AwaitsImport reports whether an import has created the container, but has not delivered its files.
func (c *Container) AwaitsImport() bool {
	return !c.HasLayer && c.Operation == "" && IsImported(c.Template)
}

// CheckImported returns ErrConflict if the container awaits an import. Whatever creates a layer must call it first,
// because an empty layer would count as the imported files. Action is a verb, such as "start".
func (c *Container) CheckImported(action string) error {
	if c.AwaitsImport() {
		return Refuse(ErrConflict, "cannot %s %s: %s", action, c.Ref(), IncompleteImport)
	}
	return nil
}

// ImportedTemplate returns the record of a template for which IsImported is true.
func ImportedTemplate(name string) Template {
	archive := importedArchive(name)
	return Template{
		Name: name, Digest: fmt.Sprintf("sha256:%x", sha256.Sum256(archive)), Size: int64(len(archive)),
		Init: []string{"/sbin/init"}, Systemd: name == ImportedSystemd,
	}
}

// ImportedArchive returns the archive of the template of imported containers that has a digest, or nil.
func ImportedArchive(digest string) []byte {
	for _, name := range importedNames() {
		if ImportedTemplate(name).Digest == digest {
			return importedArchive(name)
		}
	}
	return nil
}

// importedArchive returns an archive with nothing but a placeholder for /sbin/init, which the layer covers.
func importedArchive(name string) []byte {
	h := &tar.Header{
		Name: "sbin/init", Typeflag: tar.TypeSymlink, Mode: 0o755, ModTime: time.Unix(0, 0), Format: tar.FormatUSTAR,
	}
	switch name {
	case ImportedSystemd:
		h.Linkname = "systemd"
	case ImportedSysV:
		h.Typeflag = tar.TypeReg
	default:
		h.Linkname = "other"
	}
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	// The header is valid, and a buffer accepts every write.
	_ = w.WriteHeader(h)
	_ = w.Close()
	return archive.Bytes()
}
