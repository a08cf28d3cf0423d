package vzctl

import (
	"context"
	"net"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// Exit codes of vzmigrate, as numbered in its manual.
const (
	migrateUsage    = 1
	migrateStopped  = 2 // a stopped container cannot be migrated live
	migrateConnect  = 4 // unknown destination
	migrateCopy     = 6
	migrateStop     = 8 // the container cannot be checkpointed
	migrateExists   = 9 // the container is already on the destination
	migrateNotExist = 10
	migrateLocked   = 20
)

const migrateSynopsis = "Usage: vzmigrate [--live] [--check-only] [-t] [-v] destination CTID"

// migrateArgs holds the arguments of vzmigrate.
type migrateArgs struct {
	live, check, times, verbose bool
	to, ct                      string
}

func (t *tool) parseMigrateArgs(args []string) (migrateArgs, error) {
	var m migrateArgs
	const ownConnection = "hosts use their own connection, not ssh or rsync"
	remove := option{name: "remove-area", short: 'r', value: true, set: func(v string) error {
		if v != "yes" {
			return fail(migrateUsage, "only yes is supported: a migration leaves no copy on the source")
		}
		return nil
	}}
	compact := t.ignored("compact", "there are no images to compact", false)
	compact.short = 'c'
	snapshot := t.ignored("snapshot", "if a migration fails, the container keeps running on the source", false)
	snapshot.short = 's'
	times := flag("times", &m.times)
	verbose := flag("v", &m.verbose)
	times.short = 't'
	// --nodeps may be written with a value, as in --nodeps=cpu.
	var words []string
	for _, a := range args {
		if a == "-f" || a == "--nodeps" || strings.HasPrefix(a, "--nodeps=") {
			t.warn("Warning: --nodeps is ignored: the migration checks cannot be skipped")
			continue
		}
		words = append(words, a)
	}
	rest, err := parse(words, []option{
		remove, compact, snapshot, times, verbose, flag("live", &m.live), flag("online", &m.live),
		flag("check-only", &m.check), flag("dry-run", &m.check),
		t.ignored("ssh", ownConnection, true), t.ignored("ssh-mux", ownConnection, false),
		t.ignored("rsync", ownConnection, true), t.ignored("keep-dst",
			"the target always keeps the files of a failed migration for the next attempt", false),
	})
	if err != nil {
		return m, fail(migrateUsage, "%v", err)
	}
	if len(rest) != 2 {
		return m, fail(migrateUsage, migrateSynopsis)
	}
	m.to = rest[0]
	m.ct = rest[1]
	return m, nil
}

func vzmigrate(ctx context.Context, t *tool, args []string) error {
	m, err := t.parseMigrateArgs(args)
	if err != nil {
		return err
	}
	cl, err := t.client()
	if err != nil {
		return err
	}
	c, err := cl.Container(ctx, m.ct)
	if err != nil {
		if api.CodeOf(err) == api.CodeNotFound {
			return fail(migrateNotExist, "CT #%s doesn't exist", m.ct)
		}
		return fail(migrateConnect, "%v", err)
	}
	to, err := t.destination(ctx, m.to)
	if err != nil {
		return err
	}
	r := api.MigrateRequest{To: to, Mode: cluster.ModeLive}
	switch {
	case c.Host == to:
		return fail(migrateExists, "CT #%d already exists on destination node", c.ID)
	case m.live && !running(c):
		return fail(migrateStopped, "Can't perform live migration of a stopped container")
	case !m.live && running(c):
		r.Mode = cluster.ModeNearLive
	case !running(c):
		r.Mode = cluster.ModeOffline
	}
	if m.check {
		return t.checkMigration(ctx, c, r)
	}
	return t.migrate(ctx, c, r, m)
}

// destination resolves a name or an address to a host name.
func (t *tool) destination(ctx context.Context, to string) (string, error) {
	hosts, err := t.cl.Hosts(ctx)
	if err != nil {
		return "", fail(migrateConnect, "%v", err)
	}
	if _, host, ok := strings.Cut(to, "@"); ok {
		to = host // root@host, as for ssh
	}
	var names []string
	for _, h := range hosts {
		address, _, _ := net.SplitHostPort(h.Address)
		if h.Name == to || address == to {
			return h.Name, nil
		}
		names = append(names, h.Name)
	}
	return "", fail(migrateConnect, "%s is not a host of this cluster; the hosts are %s", to, strings.Join(names, ", "))
}

func (t *tool) checkMigration(ctx context.Context, c api.Container, r api.MigrateRequest) error {
	v, err := t.cl.Preflight(ctx, id(c), r)
	if err != nil {
		return classifyMigrateError(err)
	}
	for _, w := range v.Warnings {
		t.warn("%s", w)
	}
	if v.OK {
		t.printf("CT %d can be migrated to %s", c.ID, r.To)
		return nil
	}
	for _, b := range v.Blockers {
		t.warn("%s", strings.TrimSpace(b.Process+" "+b.What+"; "+b.Remedy))
	}
	return fail(migrateStop, "Can't continue live migration")
}

func (t *tool) migrate(ctx context.Context, c api.Container, r api.MigrateRequest, m migrateArgs) error {
	kind := "migration"
	if m.live {
		kind = "live migration"
	}
	t.printf("Starting %s of CT %d to %s", kind, c.ID, r.To)
	op, err := t.cl.Migrate(ctx, id(c), r)
	for err == nil && !op.Final() {
		op, err = t.cl.Operation(ctx, op.ID, time.Minute)
	}
	switch {
	case err != nil:
		return classifyMigrateError(err)
	case op.Status != cluster.OpDone && op.Refused:
		return fail(migrateStop, "Can't migrate CT %d, it stays on %s: %s", c.ID, op.From, op.Error)
	case op.Status != cluster.OpDone:
		return fail(migrateCopy, "Can't migrate CT %d, it stays on %s: %s", c.ID, op.From, op.Error)
	}
	wantsTimes := m.times || m.verbose
	if op.Result != nil && wantsTimes {
		for _, p := range op.Result.WithoutSteps().Phases {
			t.printf("%25s %7.2f", p.Name+" time:", p.MS/1000)
		}
		t.printf("%25s %7.2f", "Total suspended time:", op.Result.DowntimeMS/1000)
	}
	if op.Restarted {
		t.warn("Warning: the memory of CT %d was lost, so it was restarted from its disk", c.ID)
	}
	t.printf("Successfully completed")
	return nil
}

func classifyMigrateError(err error) error {
	code := migrateCopy
	switch api.CodeOf(err) {
	case api.CodeLocked:
		code = migrateLocked
	case api.CodeUsage:
		code = migrateUsage
	case api.CodeRefused:
		code = migrateStop
	}
	return fail(code, "%v", err)
}
