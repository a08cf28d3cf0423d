package vzctl

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
)

// importCT creates a container from an OpenVZ private area, an archive of one, or a vzdump archive.
func (t *tool) importCT(ctx context.Context, ct string, args []string) error {
	var given params
	var file string
	rest, err := parse(args, append(given.options(), stringOption("config", &file)))
	if err != nil {
		return err
	}
	if len(rest) != 1 {
		return fail(codeSyntax,
			"Usage: vzctl import <ctid | name> <private area | archive> [--config <file>] [create options]")
	}
	source, err := findRoot(rest[0])
	if err != nil {
		return err
	}
	cl, err := t.client()
	if err != nil {
		return err
	}
	t.warnAll(given.warnings)
	t.printf("Reading %s", source)
	var ips []string
	var conflict error
	c, err := t.Import(ctx, cl, source, cmp.Or(file, hostConfig(sampleDir, source)), func(r *api.CreateRequest) error {
		if r.ID, _ = strconv.Atoi(ct); r.ID == 0 {
			r.Name = ct
		}
		if err := given.applyTo(r); err != nil {
			return err
		}
		ips = slices.DeleteFunc(slices.Clone(r.Addresses),
			func(ip string) bool { return !strings.ContainsAny(ip, ".:") })
		cs, err := cl.Containers(ctx)
		if err == nil {
			conflict = checkConflicts(cl, cs, *r)
		}
		return cmp.Or(err, conflict)
	})
	switch {
	case conflict != nil:
		return conflict
	case err != nil && ips == nil && api.CodeOf(err) == api.CodeUsage:
		return fail(codeValue, "%v", err)
	case err != nil:
		return classifyIPError(err, ips)
	}
	for _, note := range c.Notes {
		t.warn("Warning: %s", note)
	}
	t.printf("Container %d was imported to %s", c.ID, c.Host)
	return nil
}

// applyTo changes a request by the settings that p has. Its addresses replace those of the request.
func (p *params) applyTo(r *api.CreateRequest) (err error) {
	if len(p.ipAdd)+len(p.ipDel) > 0 {
		r.Addresses = strings.Split(cmp.Or(strings.Join(p.ipAdd, ","), "none"), ",")
	}
	r.Spec, err = p.set.Apply(r.Spec)
	r.Chosen = p.set.UsualLimits()
	return err
}

// findRoot returns the root directory in a private area. An archive or an area with a ploop image is returned as it is.
func findRoot(source string) (string, error) {
	st, err := os.Stat(source)
	switch {
	case err != nil:
		return "", fail(codeValue, "Cannot read %s: %v", source, err)
	case !st.IsDir():
		return source, nil
	}
	for _, disk := range []string{"root.hdd", "DiskDescriptor.xml"} {
		if _, err := os.Lstat(filepath.Join(source, disk)); err == nil {
			return source, nil
		}
	}
	for _, dir := range []string{source, filepath.Join(source, "fs")} { // Virtuozzo uses the fs subdirectory
		if _, err := os.Stat(filepath.Join(dir, "etc")); err == nil {
			return dir, nil
		}
	}
	return "", fail(codeValue, "%s is not a private area: it has neither /etc nor root.hdd", source)
}

// hostConfig returns the configuration file that the directory dir has for a private area, or "". It takes precedence
// over a dumped one, which the container itself could have written.
func hostConfig(dir, source string) string {
	file := filepath.Join(dir, filepath.Base(strings.TrimSuffix(source, "/fs"))+".conf")
	if _, err := os.Stat(file); errors.Is(err, os.ErrNotExist) {
		return ""
	}
	return file
}
