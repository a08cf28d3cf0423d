package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"
)

// Goals of the servers set. They are ratios; the first three are to commit 9d2f85b8.
const (
	goalApacheDowntime   = 0.5
	goalApacheCommand    = 0.5
	goalPostgresDowntime = 0.65
	goalSparseDowntime   = 1.5 // over that of an idle Debian
	goalServerPrediction = 1.5 // factor between the first prediction and the first downtime
)

const (
	apacheChildren      = 150
	postgresConnections = 100
	sessionsScale       = 10
)

// The set-up scripts take the sizes of their case as arguments of fmt.
const (
	setUpIdle   = `systemctl stop 'postgresql*' apache2`
	setUpApache = `systemctl stop 'postgresql*'
		echo '<?php echo md5(str_repeat("x", 100000));' >/var/www/html/index.php
		for limit in StartServers MinSpareServers MaxSpareServers MaxRequestWorkers; do echo $limit %[1]d; done \
			>/etc/apache2/mods-available/mpm_prefork.conf
		systemctl restart apache2
		until [ $(pgrep -c -u www-data) -ge %[1]d ]; do sleep 0.1; done`
	setUpSessions = `systemctl stop apache2; cd /etc/postgresql/*/main
		printf '%%s\n' "max_connections = 200" "listen_addresses = '*'" "ssl = off" >>postgresql.conf
		printf '%%s all all %%s trust\n' local '' host all >pg_hba.conf; systemctl restart 'postgresql@*'
		pgbench -q -i -s %d -U postgres postgres`
	// Every process of .NET 8 has such a memfd for its compiled code.
	setUpSparse = setUpIdle + `; systemd-run -q -p Type=notify python3 -c "
import mmap, os, signal, socket
fd = os.memfd_create('code')
os.ftruncate(fd, 2 << 40)
code = mmap.mmap(fd, 8 << 20)
code.write(os.urandom(8 << 20))
socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM).sendto(b'READY=1', os.environ['NOTIFY_SOCKET'])
signal.pause()"`
)

// serverCases returns the cases of the servers set that measure downtimes.
func serverCases() []benchmark {
	return []benchmark{
		{name: "apache", set: serversSet, runs: 5, run: apacheCase},
		{name: "postgres-sessions", set: serversSet, runs: 5, run: postgresSessionsCase},
		{name: "sparse-memfd", set: serversSet, runs: 5, run: sparseMemfdCase},
	}
}

// apacheCase migrates Apache with mod_php and the most children that Debian configures.
func apacheCase(ctx context.Context, b *bench, pairs int) ([]result, error) {
	apache := server{
		name: "apache", setup: fmt.Sprintf(setUpApache, b.sized(apacheChildren)),
		client: func(address string) []string { return []string{"get", "http://" + address + ":80/index.php"} },
	}
	ours, base, err := apache.compare(ctx, b, pairs)
	if err != nil {
		return nil, err
	}
	return []result{
		compare("apache-downtime", ours.gaps, base.gaps, new(goalApacheDowntime)),
		compare("apache-command", ours.commands, base.commands, new(goalApacheCommand)),
		compare("apache-reported-total-over-command", ours.totals, ours.commands, nil),
		predictionError(ours),
	}, nil
}

// postgresSessionsCase migrates PostgreSQL while all of its connections are in use.
func postgresSessionsCase(ctx context.Context, b *bench, pairs int) ([]result, error) {
	connections := strconv.Itoa(b.sized(postgresConnections))
	postgres := server{
		name: "postgres-sessions", setup: fmt.Sprintf(setUpSessions, b.sized(sessionsScale)),
		client: func(address string) []string { return []string{"sessions", address + ":5432", connections} },
	}
	ours, base, err := postgres.compare(ctx, b, pairs)
	if err != nil {
		return nil, err
	}
	return []result{
		compare("postgres-sessions-downtime", ours.gaps, base.gaps, new(goalPostgresDowntime)),
		compare("postgres-sessions-command", ours.commands, base.commands, nil),
		predictionError(ours),
	}, nil
}

// sparseMemfdCase compares a container that has a large sparse memfd with an idle one, and that with the baseline's.
func sparseMemfdCase(ctx context.Context, b *bench, pairs int) ([]result, error) {
	builds, err := b.builds(ctx, 2)
	if err != nil {
		return nil, err
	}
	trials, err := server{name: "idle", setup: setUpIdle}.start(ctx, b, builds)
	if err != nil {
		return nil, err
	}
	idle, base := oursAndBaseline(trials)
	sparse, err := server{name: "sparse-memfd", setup: setUpSparse, port: smallPort}.start(ctx, b, builds[:1])
	if err != nil {
		return nil, err
	}
	if err := migrateInTurns(ctx, b, pairs, append(trials, sparse...)); err != nil {
		return nil, err
	}
	return []result{
		compare("sparse-memfd-over-idle", sparse[0].gaps, idle.gaps, new(goalSparseDowntime)),
		compare("idle-downtime", idle.gaps, base.gaps, nil),
		predictionError(sparse[0]),
		predictionError(idle),
	}, nil
}

// server is a program with its stock configuration in a Debian container.
type server struct {
	name   string
	setup  string                        // shell script
	port   string                        // for the stamps; empty: ourPort
	client func(address string) []string // the arguments of the load program that uses the server; may be nil
}

// compare migrates the server of each build alternately. Without a baseline, base has no measurements.
func (s server) compare(ctx context.Context, b *bench, pairs int) (ours, base *trial, err error) {
	builds, err := b.builds(ctx, 2)
	if err != nil {
		return nil, nil, err
	}
	trials, err := s.start(ctx, b, builds)
	if err != nil {
		return nil, nil, err
	}
	if err := migrateInTurns(ctx, b, pairs, trials); err != nil {
		return nil, nil, err
	}
	ours, base = oursAndBaseline(trials)
	return ours, base, nil
}

// start runs the server with its client in the lab of each build.
func (s server) start(ctx context.Context, b *bench, builds []*build) ([]*trial, error) {
	var trials []*trial
	for _, v := range builds {
		t := newTrial(workload{name: s.name, template: "servers", setup: s.setup, stampPort: s.port}, v)
		t.ram = 1024
		if err := t.start(ctx, b); err != nil {
			return nil, err
		}
		if s.client != nil {
			t.client = v.records(ctx, slices.Concat([]string{outsideLoad}, s.client(t.address))...)
			if err := t.client.waitFor(ctx, "the client of "+s.name, time.Now().UnixNano()); err != nil {
				return nil, err
			}
		}
		trials = append(trials, t)
	}
	return trials, nil
}

// predictionError compares the prediction of the first migration, which no earlier one has informed, with its downtime.
func predictionError(t *trial) result {
	first := t.moves[0]
	factor := max(first.PredictedMS/first.DowntimeMS, first.DowntimeMS/first.PredictedMS)
	return absolute(t.name+"-prediction-error", "x", []float64{factor}, goalServerPrediction)
}
