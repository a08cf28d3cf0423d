package vzctl

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
)

// dumpedConfig is the path of a container's configuration in a vzdump archive.
const dumpedConfig = "etc/vzdump/vps.conf"

// importCT creates a container from an OpenVZ private area, an archive of one, or a vzdump archive. The files become a
// new template for that container.
func (t *tool) importCT(ctx context.Context, ct string, args []string) error {
	var given params
	var file string
	rest, err := parse(args, append(given.options(), stringOption("config", &file)))
	if err != nil {
		return err
	}
	if len(rest) != 1 {
		return fail(codeSyntax, "Usage: vzctl import <ctid | name> <private area | archive> [--config <file>] [create options]")
	}
	if rest[0], err = findRoot(rest[0]); err != nil {
		return err
	}
	p, err := t.importedParams(file, rest[0])
	if err != nil {
		return err
	}
	if len(given.ipAdd)+len(given.ipDel) > 0 {
		p.ipAdd = nil // the command line replaces the old addresses
	}
	p.overlay(given)
	p.template = "import-" + ct
	cl, err := t.client()
	if err != nil {
		return err
	}
	ts, err := cl.TemplatesFor(ctx, "")
	if err != nil {
		return classify(err, codeSystem)
	}
	for _, x := range ts {
		if x.Name == p.template {
			return fail(codeExists, "Template %s already exists from an earlier import; if no container uses it, remove it with `vzcluster template rm %s`", x.Name, x.Name)
		}
	}
	r, err := t.createRequest(ctx, ct, p, false)
	if err != nil {
		return err
	}
	t.warnAll(p.warnings)
	return t.uploadAndCreate(ctx, cl, rest[0], r, p)
}

// uploadAndCreate uploads the files as a template and creates the container. It deletes the template if the creation
// fails.
func (t *tool) uploadAndCreate(ctx context.Context, cl *client.Client, source string, r api.CreateRequest, p params) error {
	t.printf("Reading %s", source)
	archive, err := t.Open(ctx, source)
	if err != nil {
		return fail(codeValue, "Cannot read %s: %v", source, err)
	}
	defer archive.Close()
	if _, err := cl.PutTemplate(ctx, r.Template, url.Values{"systemd": {"auto"}, "source": {"imported from " + source}}, archive); err != nil {
		return classify(err, codeSystem)
	}
	c, err := cl.Create(ctx, r)
	if err != nil {
		return errors.Join(classifyIPError(err, p.ipAdd), cl.DeleteTemplate(ctx, r.Template))
	}
	if later, ok := p.postCreateRequest(); ok {
		if _, err := cl.Set(ctx, id(c), later); err != nil {
			return fail(exitCode(classify(err, codeSystem), codeSystem), "The container was imported, but some settings failed: %v", err)
		}
	}
	t.printf("Container %d was imported to %s; its files are the template %s", c.ID, c.Host, r.Template)
	return nil
}

// findRoot returns the root directory in a private area. An archive is returned as it is.
func findRoot(source string) (string, error) {
	st, err := os.Stat(source)
	switch {
	case err != nil:
		return "", fail(codeValue, "Cannot read %s: %v", source, err)
	case strings.HasSuffix(source, ".lzo"):
		return "", fail(codeValue, "lzop archives are not supported; decompress it first with `lzop -d %s`", source)
	case !st.IsDir():
		return source, nil
	}
	for _, dir := range []string{source, filepath.Join(source, "fs")} { // Virtuozzo uses the fs subdirectory
		if _, err := os.Stat(filepath.Join(dir, "etc")); err == nil {
			return dir, nil
		}
	}
	if images, _ := filepath.Glob(filepath.Join(source, "root.hdd*")); len(images) > 0 {
		return "", fail(codePloop, "%s holds a ploop image; mount it on a host with ploop (`vzctl mount`) and import the root, /vz/root/<ctid>", source)
	}
	return "", fail(codeValue, "%s is not a private area: it has no /etc", source)
}

// importedParams applies the old configuration on top of the defaults.
func (t *tool) importedParams(file, source string) (params, error) {
	p, err := readSample(defaultSample)
	if err != nil {
		return p, err
	}
	content, err := t.oldConfig(sampleDir, file, source)
	if errors.Is(err, fs.ErrNotExist) && file == "" {
		p.warnings = append(p.warnings, "Warning: no configuration was found, so the defaults apply; use --config <file> to name one")
		return p, nil
	}
	if err != nil {
		return p, fail(codeValue, "Cannot read the configuration: %v", err)
	}
	old, err := readConfig(string(content))
	if err != nil {
		return p, fmt.Errorf("invalid OpenVZ configuration: %w", err)
	}
	old.set.NICDel, old.ipDel, old.template = nil, nil, ""
	if old.set.RAM == nil && old.privVMBytes > 0 { // configurations older than VSwap have no RAM limit
		old.set.RAM = &old.privVMBytes
		old.warnings = slices.DeleteFunc(old.warnings, func(n string) bool { return strings.Contains(n, "--privvmpages ") })
	}
	p.overlay(old)
	return p, nil
}

// oldConfig reads a container's OpenVZ configuration. The host's file in dir takes precedence over a dumped one, which
// the container itself could have written into its private area.
func (t *tool) oldConfig(dir, file, source string) ([]byte, error) {
	if file != "" {
		return os.ReadFile(file)
	}
	content, err := os.ReadFile(filepath.Join(dir, filepath.Base(strings.TrimSuffix(source, "/fs"))+".conf"))
	if !errors.Is(err, fs.ErrNotExist) {
		return content, err
	}
	return t.ReadFile(source, dumpedConfig)
}
