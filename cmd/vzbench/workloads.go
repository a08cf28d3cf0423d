package main

import (
	"cmp"
	"context"
)

// workload is a container whose downtime is measured. It always runs the load program, which sends the stamps.
type workload struct {
	name     string
	template string
	mib      int    // of data
	ram      int    // MiB; 0: twice the data, and spareMiB
	count    int    // of processes or connections
	threads  int    // that the load program starts
	setup    string // shell script; $0 is mib, or else count
	server   string // what holds the data, as a kind of `load request`; it gets requests only during its own turn
	port     string // of the server
	// client is a shell script for the outside machine that prints records throughout all migrations. $0 is the load
	// program, $1 the container's address, and $2 count.
	client string
}

// The Debian cases share one template, because building it takes longer than their migrations.
const (
	setUpSystemd  = `systemctl stop 'postgresql*' cron`
	setUpRedis    = `systemctl stop 'postgresql*' cron nginx; redis-cli config set save '' protected-mode no bind '*'`
	setUpPostgres = `systemctl stop nginx redis-server cron; cd /etc/postgresql/*/main
		printf "%s\n" "shared_buffers = $0MB" "listen_addresses = '*'" "synchronous_commit = off" "ssl = off" >>postgresql.conf
		printf '%s all all %s trust\n' local '' host all >pg_hba.conf; systemctl restart 'postgresql@*'`
	setUpProcesses = `for i in $(seq $0); do setsid sleep 99999 </dev/null >/dev/null 2>&1 & done`
)

// The cases of the servers set have the stock configuration of their program.
const (
	setUpIdle   = `systemctl stop 'postgresql*' apache2`
	setUpApache = `systemctl stop 'postgresql*'
		echo '<?php echo md5(str_repeat("x", 100000));' >/var/www/html/index.php
		for limit in StartServers MinSpareServers MaxSpareServers MaxRequestWorkers; do echo $limit $0; done \
			>/etc/apache2/mods-available/mpm_prefork.conf
		systemctl restart apache2
		until [ $(pgrep -c -u www-data) -ge $0 ]; do sleep 0.1; done`
	setUpSessions = `systemctl stop apache2; cd /etc/postgresql/*/main
		printf '%s\n' "max_connections = 200" "listen_addresses = '*'" "ssl = off" >>postgresql.conf
		printf '%s all all %s trust\n' local '' host all >pg_hba.conf; systemctl restart 'postgresql@*'
		pgbench -q -i -s $((($0 + 9) / 10)) -U postgres postgres`
	setUpJava = `echo 'class Pool { public static void main(String[] args) {
			var pool = new java.util.concurrent.ScheduledThreadPoolExecutor(Integer.parseInt(args[0]));
			pool.prestartAllCoreThreads();
			pool.scheduleAtFixedRate(() -> "x".repeat(10000), 0, 10, java.util.concurrent.TimeUnit.MILLISECONDS);
		} }' >/Pool.java
		systemd-run -q -u pool -p TasksMax=infinity java -Xmx256m /Pool.java $0
		until [ $(cat /proc/$(pidof java)/task/*/comm | grep -c pool-) -ge $0 ]; do
			systemctl -q is-active pool; sleep 0.1
		done`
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

// workloadCases returns the cases that compare the downtime of a workload with that of another build.
func workloadCases() (cases []benchmark) {
	for _, w := range []workload{
		{name: "16mib", template: "busybox", mib: 16},
		{name: "systemd", template: "postgres", setup: setUpSystemd},
		{name: "1gib", template: "busybox", mib: 1024, server: "memory", port: loadPort},
		{name: "4gib", template: "busybox", mib: 4096, server: "memory", port: loadPort},
		{name: "redis", template: "postgres", mib: 1024, server: "redis", port: "6379", setup: setUpRedis},
		{name: "postgres", template: "postgres", mib: 1024, server: "postgres", port: "5432", setup: setUpPostgres},
		{name: "processes", template: "busybox", count: 500, setup: setUpProcesses},
		{name: "threads", template: "busybox", threads: 2000},
	} {
		cases = append(cases, benchmark{name: w.name, set: "downtime", runs: 10, run: w.compare})
	}
	for _, w := range []workload{
		{name: "apache", count: 150, setup: setUpApache, client: `exec "$0" get "http://$1:80/index.php"`},
		{name: "postgres-sessions", count: 100, setup: setUpSessions, client: `exec "$0" sessions "$1:5432" "$2"`},
		{name: "java", template: "java", count: 2000, setup: setUpJava},
	} {
		w.template = cmp.Or(w.template, "servers")
		w.ram = 1024
		cases = append(cases, benchmark{name: w.name, set: "servers", runs: 5, run: w.compare})
	}
	return append(cases, benchmark{name: "sparse-memfd", set: "servers", runs: 5, run: sparseMemfd})
}

// compare migrates one container of each build back and forth.
func (w workload) compare(ctx context.Context, b *bench, pairs int) ([]result, error) {
	builds, err := b.builds(ctx, 2)
	if err != nil {
		return nil, err
	}
	var trials []*trial
	for _, v := range builds {
		trials = append(trials, b.newTrial(w, v))
	}
	if err := migrateInTurns(ctx, pairs, trials...); err != nil {
		return nil, err
	}
	gaps := samples{}
	commands := samples{}
	for _, t := range trials {
		gaps.add(t.build, t.gaps...)
		commands.add(t.build, t.commands...)
	}
	results := []result{gaps.compare(w.name + "-downtime"), commands.compare(w.name + "-command")}
	return append(results, trials[0].details()...), nil
}

// sparseMemfd compares a container that has a large sparse memfd with an idle one.
func sparseMemfd(ctx context.Context, b *bench, pairs int) ([]result, error) {
	if err := b.up(ctx, largeHosts(2)); err != nil {
		return nil, err
	}
	sparse := b.newTrial(workload{name: "sparse-memfd", template: "servers", ram: 1024, setup: setUpSparse}, b.ours)
	idle := b.newTrial(workload{name: "idle", template: "servers", ram: 1024, setup: setUpIdle}, b.ours)
	if err := migrateInTurns(ctx, pairs, sparse, idle); err != nil {
		return nil, err
	}
	return append([]result{compare("sparse-memfd-over-idle", sparse.gaps, idle.gaps)}, sparse.details()...), nil
}
