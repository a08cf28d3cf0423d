package vzctl

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
)

// defaultSample is the sample configuration that applies without --config.
const defaultSample = "vswap-256m"

func (t *tool) create(ctx context.Context, ct string, args []string) error {
	var given params
	var sample string
	if err := noArgs(parse(args, append(given.options(), stringOption("config", &sample)))); err != nil {
		return err
	}
	p, err := readSample(defaultSample)
	if err != nil {
		return err
	}
	if sample != "" {
		from, err := readSample(sample)
		if err != nil {
			return err
		}
		p.overlay(from)
	}
	p.overlay(given)
	if len(p.ipDel) > 0 || p.set["nic_del"] != nil {
		p.warnings = append(p.warnings,
			"Warning: --ipdel and --netif_del are ignored: a new container has nothing to delete")
	}
	cl, err := t.client()
	if err != nil {
		return err
	}
	r, err := t.createRequest(ctx, ct, p)
	if err != nil {
		return err
	}
	t.warnAll(p.warnings)
	t.printf("Creating container private area (%s)", r.Template)
	c, err := cl.Create(ctx, r)
	if err != nil {
		return classifyIPError(err, p.ipAdd)
	}
	t.printf("Performing postcreate actions")
	if r := p.postCreateRequest(); len(r) > 0 {
		if _, err := cl.Set(ctx, id(c), r); err != nil {
			return fail(exitCode(classify(err, codeSystem), codeSystem),
				"The container was created, but some settings failed: %v", err)
		}
	}
	t.printf("CT configuration saved to the cluster")
	t.printf("Container private area was created")
	if t.verbose > 0 {
		t.printf("Placed on %s: %s", c.Host, c.Placement)
	}
	return nil
}

// createRequest builds the request that creates a container.
func (t *tool) createRequest(ctx context.Context, ct string, p params) (api.CreateRequest, error) {
	r := api.CreateRequest{Spec: cluster.Spec{Addresses: []string{"none"}}}
	if n, err := strconv.Atoi(ct); err == nil {
		r.ID = n
	} else {
		r.Name = ct
	}
	p.set = maps.Clone(p.set)
	for key := range p.postCreateRequest() {
		delete(p.set, key)
	}
	if err := p.applyTo(&r); err != nil {
		return r, err
	}
	cs, err := t.cl.Containers(ctx)
	if err != nil {
		return r, classify(err, codeSystem)
	}
	if err := checkConflicts(t.cl, cs, r); err != nil {
		return r, err
	}
	r.Template, err = t.resolveTemplate(ctx, p.template)
	return r, err
}

// checkConflicts detects the conflicts that have their own exit code.
func checkConflicts(cl *client.Client, cs []api.Container, r api.CreateRequest) error {
	for _, c := range cs {
		switch {
		case c.ID == r.ID:
			return fail(codeExists, "Private area already exists: container %d is on %s", c.ID, c.Host)
		case r.Name != "" && cl.NameOf(c.Project, c.Name) == r.Name:
			return fail(codeName, "Conflict: name %s already used by container %d", r.Name, c.ID)
		}
		if ip := firstUsedIP(c, r.Addresses); ip != "" {
			return fail(codeIPInUse, "IP address %s is already in use by container %d", ip, c.ID)
		}
	}
	return nil
}

// firstUsedIP returns the first of ips that the container has, or "".
func firstUsedIP(c api.Container, ips []string) string {
	for _, ip := range ips {
		if ip, _, _ = strings.Cut(ip, "/"); slices.Contains(addressesOf(c), ip) {
			return ip
		}
	}
	return ""
}

// resolveTemplate maps an OpenVZ template name, which may end in an architecture, to a template of the cluster.
func (t *tool) resolveTemplate(ctx context.Context, name string) (string, error) {
	ts, err := t.cl.TemplatesFor(ctx, "")
	if err != nil {
		return "", classify(err, codeSystem)
	}
	ts = slices.DeleteFunc(ts, api.Template.IsProbe)
	if name == "" && len(ts) == 1 {
		return ts[0].Name, nil
	}
	var names []string
	for _, x := range ts {
		names = append(names, x.Name)
	}
	if name == "" {
		return "", fail(codeNoTemplate, "OS template is not specified; use --ostemplate with one of: %s",
			strings.Join(names, ", "))
	}
	short := name
	for _, suffix := range []string{"-minimal", "-x86_64", "-amd64", "-minimal"} {
		short = strings.TrimSuffix(short, suffix)
	}
	for _, candidate := range []string{name, strings.TrimSuffix(name, "-x86_64"), short} {
		if slices.Contains(names, candidate) {
			return candidate, nil
		}
	}
	return "", fail(codeBadTemplate, "Cached OS template %s not found; %s", name, cluster.TemplateAdvice)
}

// classifyIPError is like classify, but gives errors that mention one of ips their own exit codes.
func classifyIPError(err error, ips []string) error {
	for _, ip := range ips {
		ip, _, _ = strings.Cut(ip, "/")
		switch about := strings.Contains(err.Error(), ip); {
		case about && api.CodeOf(err) == api.CodeConflict:
			return fail(codeIPInUse, "%v", err)
		case about && api.CodeOf(err) == api.CodeUsage:
			return fail(codeIPNotAvailable, "IP address not available: %v", err)
		}
	}
	return classify(err, codeSystem)
}
