package e2e

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// haOutcome is what a fault does to a highly available container.
type haOutcome string

const (
	failsOver haOutcome = "failed over" // it boots on its standby while the fault lasts
	continues haOutcome = "continued"   // it keeps its memory
	either    haOutcome = ""
)

// haFault is one round of the campaign. Unless the container must fail over, the fault lasts for a random time.
type haFault struct {
	name   string
	want   haOutcome
	inject func()
}

// faults lists the rounds. They refer to the roles that the hosts have when the round begins.
func (h *haLab) faults(random *rand.Rand) (all []haFault) {
	owner, standby := func() string { return h.ct.Host }, func() string { return h.ct.HA.Standby }
	for _, f := range []struct {
		name   string
		inject func(host string)
	}{
		{"power cut", h.powerOff},
		{"stopped agent", h.stopAgent},
		{"dead agent", h.crashAgent},
		{"isolation", h.isolate},
		{"no input", h.deafen},
		{"no output", h.mute},
	} {
		// duringMigration strikes at a random stage.
		duringMigration := func(victim, target func() string) func() {
			return func() {
				h.migrateInBackground(target())
				h.hold(time.Duration(random.Int64N(int64(2 * time.Second))))
				f.inject(victim())
			}
		}
		target := func() string { return []string{standby(), h.third()}[h.ct.Generation%2] }
		all = append(all,
			haFault{f.name + " of the owner until the failover", failsOver, func() { f.inject(owner()) }},
			haFault{f.name + " of the owner", either, func() { f.inject(owner()) }},
			haFault{f.name + " of the standby", continues, func() { f.inject(standby()) }},
			haFault{f.name + " of the owner during a migration", either, duringMigration(owner, target)},
			haFault{f.name + " of the target during a migration", either, duringMigration(target, target)},
			haFault{f.name + " of the standby during a failover", either, func() {
				h.isolate(owner())
				h.hold(time.Duration(random.Int64N(int64(longerThanALease))))
				f.inject(standby())
			}},
		)
	}
	return append(all,
		haFault{"partition between the owner and the standby", continues, func() { h.separate(owner(), standby()) }},
		haFault{"partition between the owner and the third host", either, func() { h.separate(owner(), h.third()) }},
		haFault{"power cut of the third host", continues, func() { h.powerOff(h.third()) }},
		haFault{
			"power cut of all hosts", either,
			func() { h.powerOff(owner()); h.powerOff(standby()); h.powerOff(h.third()) },
		},
		haFault{
			"flushed rules and stopped agent of the owner", failsOver,
			func() { h.stopAgent(owner()); h.on(owner(), "nft flush ruleset") },
		},
		haFault{"migration to the standby", continues, func() { h.vz("migrate", h.ct.Name, standby()) }},
		haFault{"migration to the third host", continues, func() { h.vz("migrate", h.ct.Name, h.third()) }},
		haFault{"requested failover", failsOver, func() { h.vz("failover", "-y", h.ct.Name) }},
	)
}

// migrateInBackground requests a migration that may fail.
func (h *haLab) migrateInBackground(to string) {
	ctx, cancel := context.WithCancel(h.t.Context())
	cmd := h.command(ctx, to, "migrate", h.ct.Name, to)
	h.must(cmd.Start())
	h.repairs = append(h.repairs, func() { cancel(); _ = cmd.Wait() })
}

// TestHACampaign injects faults in a seeded order into a cluster whose container runs PostgreSQL under load. An
// observer outside proves that the output of two copies never interleaves. After each round the database must be
// consistent and contain what was synced.
func TestHACampaign(t *testing.T) {
	testenv.NeedLong(t)
	runAlone(t)
	duration := testenv.Duration(t, 20*time.Minute)
	if duration > 30*time.Minute {
		t.Log("this campaign lasts at most 30 minutes")
		duration = 30 * time.Minute
	}
	end := time.Now().Add(duration - 45*time.Second) // for the last round
	random, only := rand.New(rand.NewPCG(testenv.Seed(t), 0)), testenv.Only(t)
	h := newHALab(t, "campaign", 3, workloads, "--ram", "1G", "--cpus", "2")
	faults := slices.DeleteFunc(h.faults(random), func(f haFault) bool { return !only.MatchString(f.name) })
	if len(faults) == 0 {
		t.Fatalf("no fault matches %s", only)
	}
	h.startDatabase()
	outcomes := map[haOutcome]int{}
	for round := 0; round == 0 || time.Now().Before(end); round++ {
		if round%len(faults) == 0 {
			random.Shuffle(len(faults), func(i, j int) { faults[i], faults[j] = faults[j], faults[i] })
		}
		outcomes[h.play(round, faults[round%len(faults)], time.Duration(random.Int64N(int64(longerThanALease))))]++
	}
	t.Logf("outcomes: %v", outcomes)
}

// play plays one round.
func (h *haLab) play(round int, f haFault, lasts time.Duration) haOutcome {
	h.sql(fmt.Sprintf("insert into rounds values (%d)", round))
	h.waitProtected()
	old, before := h.ct, h.observer.reset()
	h.t.Logf("%s round %d: %s; owner %s, standby %s, leader %s", time.Now().Format(time.TimeOnly), round, f.name,
		old.Host, old.HA.Standby, h.leader())
	if f.inject(); f.want == failsOver {
		h.waitForBoot(before)
		lasts /= 4 // the old copy may still exist
	}
	h.hold(lasts)
	h.repair()
	h.waitProtected()
	now, outcome := h.observer.now(), continues
	if h.ct.HA.TakenOver > old.Generation {
		outcome = failsOver
	} else if now.life != before.life {
		outcome = "restarted"
	}
	h.t.Logf("  %s on %s after %.1f s of the fault; the longest gap was %.1f s", outcome, h.ct.Host, lasts.Seconds(),
		now.gap.Seconds())
	if f.want != either && outcome != f.want {
		h.t.Fatalf("the container should have %s", f.want)
	}
	h.checkDatabase(round + 1)
	return outcome
}

// startDatabase starts pgbench on a database with checksums. Its log is in the volume and its tables are in the layer,
// so it recovers only if a sync shows both at one instant.
func (h *haLab) startDatabase() {
	h.inside(h.ct.Name, `set -e; systemctl disable -q --now nginx redis-server; pg_dropcluster --stop 15 main; install -d -o postgres /srv/wal
		pg_createcluster 15 main -o listen_addresses='*' -o checkpoint_timeout=30s -o max_wal_size=128MB -- --data-checksums --waldir /srv/wal
		systemctl daemon-reload; systemctl start postgresql@15-main; su - postgres -c 'pgbench -i -q'`)
	h.sql("create extension amcheck; create table rounds (n int primary key)")
	h.enableService("pgbench",
		`User=postgres\nExecStart=/usr/bin/pgbench -n -c 2 -R 100 -T 86400\nRestart=always\nRestartSec=3`)
}

func (h *haLab) trySQL(query string) result {
	return h.at(h.entryHost(), strings.NewReader(query), "exec", h.ct.Name, "--", "su", "-", "postgres", "-c",
		"psql -qAt -v ON_ERROR_STOP=1")
}

func (h *haLab) sql(query string) string {
	h.t.Helper()
	r := h.trySQL(query)
	if r.code != 0 {
		h.t.Fatalf("%s: %v", query, r)
	}
	return strings.TrimSpace(r.stdout)
}

// checkDatabase waits until PostgreSQL has recovered and commits transactions, and checks its data and its indexes.
func (h *haLab) checkDatabase(rounds int) {
	h.t.Helper()
	var first string
	h.waitFor("PostgreSQL commits transactions", failoverTimeout, func() error {
		r := h.trySQL("select count(*) from pgbench_history")
		if first == "" {
			first = r.stdout
		}
		if r.code != 0 || r.stdout == first {
			return fmt.Errorf("%v", r)
		}
		return nil
	})
	h.waitForPort(h.ct, "5432")
	h.sql("select bt_index_check(indexrelid, true) from pg_index join pg_class on oid = indrelid where relname like " +
		"'pgbench%'")
	const consistent = `select (select count(*) from rounds), count(distinct total) from (select sum(abalance) total from pgbench_accounts
		union all select sum(tbalance) from pgbench_tellers union all select sum(bbalance) from pgbench_branches
		union all select sum(delta) from pgbench_history) totals`
	if got, want := h.sql(consistent), fmt.Sprint(rounds, "|1"); got != want {
		h.t.Fatalf("the number of rounds and of different balances is %s, want %s", got, want)
	}
}
