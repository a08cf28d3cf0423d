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

// dumpedConfig is where vzdump puts a container's configuration in its archive.
const dumpedConfig = "etc/vzdump/vps.conf"

// importCT makes a container of a private area of OpenVZ, a directory or an archive of one, or of what vzdump wrote. Its
// files become a template of its own, which the container lies on; its settings those of the cluster.
func (t *tool) importCT(ctx context.Context, ct string, args []string) error {
	var said params
	var file string
	rest, err := parse(args, append(said.options(), text("config", &file)))
	if err != nil {
		return err
	}
	if len(rest) != 1 {
		return fail(codeSyntax, "Usage: vzctl import <ctid | name> <private area | archive> [--config <file>] [options of create]")
	}
	if rest[0], err = area(rest[0]); err != nil {
		return err
	}
	p, err := t.importedParams(file, rest[0])
	if err != nil {
		return err
	}
	if len(said.ipAdd)+len(said.ipDel) > 0 {
		p.ipAdd = nil // others in their place, or none
	}
	p.overlay(said)
	p.template = "import-" + ct
	cl, err := t.client()
	if err != nil {
		return err
	}
	ts, err := cl.Templates(ctx)
	if err != nil {
		return classify(err, codeSystem)
	}
	for _, x := range ts {
		if x.Name == p.template {
			return fail(codeExists, "There is a template %s already, of an earlier import; `vzcluster template rm %s` removes it if no container uses it", x.Name, x.Name)
		}
	}
	r, err := t.request(ctx, ct, p, false)
	if err != nil {
		return err
	}
	t.warnAll(p.notes)
	return t.bringIn(ctx, cl, rest[0], r, p)
}

// bringIn sends the files and creates the container. What fails leaves nothing in the cluster.
func (t *tool) bringIn(ctx context.Context, cl *client.Client, source string, r api.CreateRequest, p params) error {
	t.say("Reading %s", source)
	archive, err := t.Open(ctx, source)
	if err != nil {
		return fail(codeValue, "%s cannot be read: %v", source, err)
	}
	defer archive.Close()
	if _, err := cl.PutTemplate(ctx, r.Template, url.Values{"systemd": {"auto"}, "source": {"imported from " + source}}, archive); err != nil {
		return classify(err, codeSystem)
	}
	c, err := cl.Create(ctx, r)
	if err != nil {
		return errors.Join(refused(err, p.ipAdd), cl.DropTemplate(ctx, r.Template))
	}
	if later, any := p.later(); any {
		if _, err := cl.Set(ctx, id(c), later); err != nil {
			return fail(exitOf(classify(err, codeSystem), codeSystem), "The container was imported, but not all of it was set: %v", err)
		}
	}
	t.say("Container %d was imported to %s; its files are the template %s", c.ID, c.Host, r.Template)
	return nil
}

// area says where in a private area the files are.
func area(source string) (string, error) {
	st, err := os.Stat(source)
	switch {
	case err != nil:
		return "", fail(codeValue, "%s cannot be read: %v", source, err)
	case strings.HasSuffix(source, ".lzo"):
		return "", fail(codeValue, "Archives of lzop are not read; unpack it first: lzop -d %s", source)
	case !st.IsDir():
		return source, nil
	}
	for _, dir := range []string{source, filepath.Join(source, "fs")} { // the second is that of Virtuozzo
		if _, err := os.Stat(filepath.Join(dir, "etc")); err == nil {
			return dir, nil
		}
	}
	if images, _ := filepath.Glob(filepath.Join(source, "root.hdd*")); len(images) > 0 {
		return "", fail(codePloop, "%s holds a ploop image; mount it on a host with ploop (`vzctl mount`) and import the root, /vz/root/<ctid>", source)
	}
	return "", fail(codeValue, "%s has no /etc: it is no private area", source)
}

// importedParams are what the old configuration says, over the defaults.
func (t *tool) importedParams(file, source string) (params, error) {
	p, err := readSample(defaultSample)
	if err != nil {
		return p, err
	}
	content, err := t.oldConfig(sampleDir, file, source)
	if errors.Is(err, fs.ErrNotExist) && file == "" {
		p.notes = append(p.notes, "Warning: no configuration was found, the defaults are taken; --config <file> names one")
		return p, nil
	}
	if err != nil {
		return p, fail(codeValue, "The configuration cannot be read: %v", err)
	}
	old, err := readConfig(string(content))
	if err != nil {
		return p, fmt.Errorf("the old configuration: %w", err)
	}
	old.set.NICDel, old.ipDel, old.template = nil, nil, ""
	if old.set.RAM == nil && old.private > 0 { // from before there was a limit of all memory
		old.set.RAM = &old.private
		old.notes = slices.DeleteFunc(old.notes, func(n string) bool { return strings.Contains(n, "--privvmpages ") })
	}
	p.overlay(old)
	return p, nil
}

// oldConfig reads a container's configuration. That of the host, in dir, goes before a dumped one: in a private area that could be
// of the container's own making.
func (t *tool) oldConfig(dir, file, source string) ([]byte, error) {
	if file != "" {
		return os.ReadFile(file)
	}
	content, err := os.ReadFile(filepath.Join(dir, filepath.Base(strings.TrimSuffix(source, "/fs"))+".conf"))
	if !errors.Is(err, fs.ErrNotExist) {
		return content, err
	}
	return t.Look(source, dumpedConfig)
}
