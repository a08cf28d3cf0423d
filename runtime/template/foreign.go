package template

import (
	"archive/tar"
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	goruntime "runtime"
	"strings"

	"github.com/goccy/go-yaml"

	"github.com/vzcluster/vzcluster/runtime/files/tarfile"
)

// Paths in the archives of other systems.
const (
	IncusIndex    = "backup/index.yaml"       // describes an export of Incus or LXD
	IncusRoot     = "backup/container/rootfs" // holds its files
	VzdumpDir     = "etc/vzdump"              // holds the settings in a dump of Proxmox or OpenVZ
	ProxmoxConfig = VzdumpDir + "/pct.conf"
	OpenVZConfig  = VzdumpDir + "/vps.conf"

	imageMetadata = "metadata.yaml" // describes an image of Incus or LXD
	imageRoot     = "rootfs"
)

// MaxConfig is the size in bytes of the largest configuration file that is read from an archive.
const MaxConfig = 16 << 20

// errDump refuses to make a template of a container's dump, whose settings would be lost.
var errDump = errors.New("it is the dump of a container, and a template would lose its settings; " +
	"create the container with 'vzcluster import FILE', or add --files-only to make a template of its files")

// Visit is called for each entry of an archive, with its cleaned name. It may read the entry's content from in.
type Visit func(name string, h *tar.Header, in *tarfile.Reader) error

// Walk calls visit for each entry of a local directory, archive or squashfs image. It reads the source to its end, and
// fails if that is truncated or damaged, or changes meanwhile.
func Walk(ctx context.Context, source string, visit Visit) error {
	st, err := os.Stat(source)
	if err != nil {
		return err
	}
	var archive io.ReadCloser
	switch {
	case st.IsDir():
		archive = pipe(func(w io.Writer) error { return TarDir(ctx, source, w) })
	case !st.Mode().IsRegular():
		return errors.New("not a regular file or directory")
	default:
		archive, err = openPlain(source)
	}
	if err == nil {
		defer archive.Close()
		err = walk(bufio.NewReaderSize(contextReader{ctx, archive}, 256<<10), visit)
	}
	if now, gone := os.Stat(source); gone == nil && !st.IsDir() {
		if now.Size() != st.Size() || !now.ModTime().Equal(st.ModTime()) {
			return errChanged(source)
		}
	}
	switch {
	case errors.Is(err, io.ErrUnexpectedEOF):
		return errTruncated
	case errors.Is(err, tar.ErrHeader):
		return fmt.Errorf("the archive is damaged: %w", err)
	}
	return err
}

func walk(r io.Reader, visit Visit) error {
	in := tarfile.NewReader(r)
	for {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err == nil && h.Typeflag != tar.TypeXGlobalHeader {
			err = visit(path.Clean(h.Name), h, in)
		}
		if err != nil {
			return err
		}
	}
	if !in.Complete() {
		return io.ErrUnexpectedEOF
	}
	_, err := io.Copy(io.Discard, r) // a decompressor verifies its checksum at the end
	return err
}

// pipe returns what write writes, and its error.
func pipe(write func(io.Writer) error) io.ReadCloser {
	r, w := io.Pipe()
	go func() {
		buffered := bufio.NewWriterSize(w, 256<<10)
		err := write(buffered)
		if err == nil {
			err = buffered.Flush()
		}
		w.CloseWithError(err)
	}()
	return r
}

// Below returns a cleaned name relative to the directory dir, and whether it is in dir or is dir itself.
func Below(dir, name string) (string, bool) {
	switch {
	case dir == ".":
		return name, true
	case name == dir:
		return ".", true
	}
	return strings.CutPrefix(name, dir+"/")
}

// ErrSkip is returned by the Visit of Subtree to omit an entry.
var ErrSkip = errors.New("skip this entry")

// Subtree returns the directory dir of a source as an uncompressed archive. It first calls visit for every entry of
// the source, which may change the header, and may read the entries outside dir.
func Subtree(ctx context.Context, source, dir string, visit Visit) io.ReadCloser {
	return pipe(func(w io.Writer) error {
		out := tarfile.NewWriter(w)
		err := Walk(ctx, source, func(name string, h *tar.Header, in *tarfile.Reader) error {
			if err := visit(name, h, in); errors.Is(err, ErrSkip) {
				return nil
			} else if err != nil {
				return err
			}
			var inside bool
			if h.Name, inside = Below(dir, name); !inside {
				return nil
			}
			if h.Typeflag == tar.TypeLink {
				if h.Linkname, inside = Below(dir, path.Clean(h.Linkname)); !inside {
					return fmt.Errorf("%q is a link to a file outside %s", name, dir)
				}
			}
			return out.CopyEntry(h, in)
		})
		if err != nil {
			return err
		}
		return out.Close()
	})
}

// RootOf returns the directory of a source that holds the root file system of a container: IncusRoot for an export of
// Incus or LXD, and otherwise ".". It refuses an image, which has no settings of a container.
func RootOf(source string) (string, error) {
	kind, err := kindOf(source)
	if err != nil {
		return "", err
	}
	switch kind {
	case incusExport:
		return IncusRoot, nil
	case rootFS:
		return ".", nil
	}
	return "", errors.New("it is an image, not a container; import it with 'vzcluster template import NAME FILE'")
}

// SkipVzdump is a Visit for Subtree that omits the settings in a dump of Proxmox or OpenVZ.
func SkipVzdump(name string, _ *tar.Header, _ *tarfile.Reader) error {
	if _, is := Below(VzdumpDir, name); is {
		return ErrSkip
	}
	return nil
}

// foreignKind detects the archives of Incus and LXC from their first entries, in any order.
func foreignKind(in *tarfile.Reader, h *tar.Header) archiveKind {
	seen := map[string]bool{}
	for err := error(nil); err == nil; h, err = in.Next() {
		name := path.Clean(h.Name)
		top, _, _ := strings.Cut(name, "/")
		switch seen[top] = true; {
		case name == IncusIndex:
			return incusExport
		case name == "rootfs.img":
			return machineImage
		case top == imageRoot && name != top && !seen["backup"]: // no need to read a whole tree to find the metadata
			return incusImage
		case !strings.Contains(" . backup metadata.yaml rootfs templates create-message expiry ", " "+top+" ") &&
			!strings.HasPrefix(top, "config") && !strings.HasPrefix(top, "excludes"):
			return rootFS
		}
	}
	if seen[imageMetadata] || seen["expiry"] {
		return metadataOnly
	}
	return rootFS
}

// splitRoot returns the root file system of a split image in a directory, as distrobuilder writes it, or "".
func splitRoot(dir string) (root, metadata string) {
	first := func(names ...string) string {
		for _, name := range names {
			if st, err := os.Stat(filepath.Join(dir, name)); err == nil && st.Mode().IsRegular() {
				return filepath.Join(dir, name)
			}
		}
		return ""
	}
	if metadata = first("incus.tar.xz", "lxd.tar.xz", "meta.tar.xz"); metadata == "" {
		return "", ""
	}
	return first("rootfs.squashfs", "rootfs.tar.xz"), metadata
}

// checkMetadata reads the metadata archive of a split image.
func (o OpenOptions) checkMetadata(ctx context.Context, file string) error {
	err := Walk(ctx, file, o.noteMetadata)
	if kind, _ := kindOf(file); err == nil && kind != metadataOnly {
		err = errors.New("it has neither the metadata.yaml of Incus nor the files of LXC; name the metadata first")
	}
	if err != nil {
		return fmt.Errorf("the metadata archive %s: %w", file, err)
	}
	return nil
}

// noteMetadata is a Visit that reports what the metadata.yaml of an image asks for and does not get.
func (o OpenOptions) noteMetadata(name string, _ *tar.Header, in *tarfile.Reader) error {
	if name != imageMetadata || o.Notef == nil {
		return nil
	}
	var meta struct {
		Architecture string        `yaml:"architecture"`
		Templates    yaml.MapSlice `yaml:"templates"`
	}
	text, err := in.Bytes(MaxConfig)
	if err != nil {
		return err
	}
	if err := yaml.Unmarshal(text, &meta); err != nil {
		return fmt.Errorf("invalid %s: %s", imageMetadata, yaml.FormatError(err, false, false))
	}
	if warning := ArchitectureWarning(meta.Architecture); warning != "" {
		o.Notef("%s", warning)
	}
	for _, t := range meta.Templates {
		if file := fmt.Sprint(t.Key); file != "/etc/hostname" && file != "/etc/hosts" &&
			!strings.HasPrefix(file, "/var/lib/cloud/") {
			o.Notef("the image has an Incus template for %s, which is not applied", file)
		}
	}
	return nil
}

// ArchitectureWarning returns a warning if programs for an architecture do not run on this machine, and otherwise "".
// It is no error, because the hosts may differ from this machine.
func ArchitectureWarning(architecture string) string {
	runs := map[string]string{"amd64": " amd64 x86_64 i386 i686 ", "arm64": " arm64 aarch64 "}[goruntime.GOARCH]
	if architecture == "" || strings.Contains(runs, " "+architecture+" ") {
		return ""
	}
	return fmt.Sprintf("the files are for the architecture %s, and run only on hosts that have it", architecture)
}

// converter returns the program that turns a file into a tar archive and the Debian package that has it, or nil if
// decompress can read the file. Only clients run these programs, on local files.
func converter(f *os.File) (command []string, debian string) {
	magic := make([]byte, 4)
	_, _ = f.ReadAt(magic, 0) // decompress reports a short file
	switch string(magic) {
	case "\x89LZO":
		return []string{"lzop", "--decompress", "--stdout"}, "lzop"
	case "hsqs":
		return []string{"sqfs2tar", "--root-becomes", ".", "/dev/stdin"}, "squashfs-tools-ng"
	}
	return nil, ""
}

func needsConverter(file string) bool {
	f, err := os.Open(file)
	if err != nil {
		return false
	}
	defer f.Close()
	command, _ := converter(f)
	return command != nil
}

// converted is the output of a converter. It ends with an error if the program fails.
type converted struct {
	cmd    *exec.Cmd
	out    io.Reader
	stderr bytes.Buffer
	end    error
}

func convert(f *os.File, command []string, debian string) (io.ReadCloser, error) {
	c := &converted{cmd: exec.Command(command[0], command[1:]...)}
	c.cmd.Stdin = f
	c.cmd.Stderr = &c.stderr
	var err error
	if c.out, err = c.cmd.StdoutPipe(); err == nil {
		err = c.cmd.Start()
	}
	if errors.Is(err, exec.ErrNotFound) {
		return nil, fmt.Errorf("reading it needs %s; install the package %s", command[0], debian)
	} else if err != nil {
		return nil, err
	}
	return c, nil
}

func (c *converted) Read(p []byte) (n int, err error) {
	if c.end != nil {
		return 0, c.end
	}
	n, c.end = c.out.Read(p)
	if errors.Is(c.end, io.EOF) && c.cmd.Wait() != nil {
		c.end = fmt.Errorf("the file is truncated or damaged; download or copy it again (%s)",
			strings.Join(strings.Fields(c.stderr.String()), " "))
	}
	return n, c.end
}

func (c *converted) Close() error {
	if c.cmd.ProcessState == nil {
		_ = c.cmd.Process.Kill() // its output is no longer needed
		_ = c.cmd.Wait()
	}
	return nil
}
