package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/lab"
)

// program is a workload that runs both in a container and on its host.
type program struct {
	name string
	// script prints a rate. It may use the variables of a place and the functions in shellFunctions.
	script string
	client bool // it runs on the outside machine
	files  bool // its speed depends on the file system, so it also runs on a volume
}

// shellFunctions print operations per second, or for rate the runs of a script per second.
const shellFunctions = `set -e -o pipefail; export LC_ALL=C; cd /
	rate() { s=$(date +%s%N); eval "$1" >/dev/null; echo "$((10 ** 15 / ($(date +%s%N) - s)))e-6"; }
	iops() { fio --name=j --runtime=1 --time_based --bs=4k --minimal "$@" | awk -F';' '{print $8 + $49}'; }
	requests() { wrk -t1 -c16 -d1 "$@" | awk '/^ *Non-2xx/ {exit 1} /^Requests/ {print $2}'; }
	stream() { iperf3 -c "$1" -p "$IPERF" -t 1 -f m | awk '/receiver/ {print $7}'; }
	inserts() { rm -f "$1"; { echo 'create table t(x);'; seq -f 'insert into t values(%g);' "$2"; } | sqlite3 "$1"; }
`

// mainPrograms are measured most often.
var mainPrograms = []program{
	{name: "http-kept", client: true, files: true, script: `requests http://10.77.0.11:$HTTP/`},
	{name: "append-fsync", files: true, script: `rm -f $DIR/log
		iops --filename=$DIR/log --rw=write --size=1G --fallocate=none --create_on_open=1 --fsync=1`},
	{name: "sqlite", files: true, script: `rate 'inserts $DIR/db 300'`},
	{name: "meminfo", script: `rate "python3 -c \"for i in range(1000): open('/proc/meminfo').read()\""`},
	{name: "shm-files", script: `rate "python3 -c \"import mmap, os
for i in range(400):
	f = os.open('/dev/shm/s', os.O_CREAT | os.O_RDWR); os.posix_fallocate(f, 0, 1 << 20)
	m = mmap.mmap(f, 0); m.write(bytes(1 << 20)); m.close(); os.close(f); os.unlink('/dev/shm/s')\""`},
	{name: "shm-sqlite", script: `rate 'inserts /dev/shm/db 2000'`},
}

var otherPrograms = []program{
	{name: "syscalls", script: `rate 'dd if=/dev/zero of=/dev/null bs=1 count=1000000 status=none'`},
	{name: "fork-exec", script: `rate 'for i in $(seq 500); do /bin/true; done'`},
	{name: "pgbench", script: `setpriv --reuid postgres pgbench -n -c 4 -T 2 postgres | awk '/^tps/ {print $3}'`},
	{name: "overwrite-fdatasync", files: true, script: `iops --filename=$DIR/data --rw=randwrite --fdatasync=1`},
	{name: "random-read", files: true, script: `iops --filename=$DIR/data --rw=randread --direct=1`},
	{name: "random-read-deep", files: true, script: `
		iops --filename=$DIR/data --rw=randread --direct=1 --ioengine=libaio --iodepth=32`},
	{name: "stream-write", files: true, script: `rm -f $DIR/big
		rate 'dd if=/dev/zero of=$DIR/big bs=1M count=256 conv=fsync status=none'`},
	{name: "small-files", files: true, script: `rate 'mkdir $DIR/t; tar -C $DIR/t -xf /srv/share.tar; rm -r $DIR/t'`},
	{name: "http-new", client: true, script: `requests -H 'Connection: close' http://10.77.0.11:$HTTP/`},
	{name: "tcp-stream", client: true, script: `stream 10.77.0.11`},
	{name: "http-other-host", client: true, script: `requests http://$OTHER:$HTTP/`},
	{name: "tcp-other-host", client: true, script: `stream $OTHER`},
}

// Scripts that prepare a root. The second web server has its document root on the volume.
const (
	startWebServers = `cd /etc/nginx; mkdir -p /vol/www; cp -r /var/www/html /vol/www
		sed -i 's/access_log .*/access_log off;/; s/worker_processes .*/worker_processes 1;/' nginx.conf
		sed 's/80 default/81 default/; s,/var/www,/vol/www,' sites-enabled/default >sites-enabled/volume
		nginx -s reload 2>/dev/null || nginx`
	startOtherServers = `setsid iperf3 -s -D; pg_ctlcluster 15 main start
		setpriv --reuid postgres pgbench -i -q -s 10 postgres; tar -C /usr -cf /srv/share.tar share
		dd if=/dev/urandom of=/srv/data bs=1M count=512; cp /srv/data /vol; sync -f /srv /vol`
	// unpackRoot runs on host1, and its mounts end with that host's mount namespace.
	unpackRoot = `cd "$0"; tar -xp --numeric-owner; mkdir -p proc dev/shm run; mkdir -m 1777 tmp
		cp -a /dev/null /dev/zero /dev/urandom /dev/random dev
		mount -t proc proc proc; mount -t tmpfs shm dev/shm; mount -t tmpfs -o mode=755 run run`
)

// place is where a program runs or has its server.
type place struct {
	enter     []string // the vzcluster arguments that run a command there
	variables string
}

// nativeCase compares programs in a container with the same programs in a chroot of the same files on its host. The
// container has a reserved disk, and an overlay network with NAT.
type nativeCase struct {
	name     string
	programs []program
	servers  []string // scripts
	// idmapLayers assembles the root as on a kernel without idmapped overlayfs mounts.
	idmapLayers bool
}

func nativeCases() []benchmark {
	web := []string{startWebServers}
	main := nativeCase{name: "native", programs: mainPrograms, servers: web}
	older := nativeCase{name: "native-idmap-layers", programs: mainPrograms[:1], servers: web, idmapLayers: true}
	other := nativeCase{name: "native-other", programs: otherPrograms, servers: append(web, startOtherServers)}
	return []benchmark{
		{name: main.name, set: "native", runs: 15, disks: true, run: main.compare},
		{name: older.name, set: "native", runs: 15, run: older.compare},
		{name: other.name, set: "native", runs: 5, disks: true, run: other.compare},
	}
}

// compare reports the time of an operation, so a speed of 0.8 of the host's is a ratio of 1.25.
func (c nativeCase) compare(ctx context.Context, b *bench, pairs int) (results []result, err error) {
	chroot, err := os.MkdirTemp("/var/tmp", "vzbench-") // on the disk that has the lab
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(chroot)
	v := b.options.builds()[0]
	if err := v.up(ctx, 2, "--reserve-disk"); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, v.down()) }() // ends the servers in chroot
	inside := []string{"exec", "c", "--"}
	root := &place{inside, "DIR=/srv HTTP=8080 IPERF=5202 OTHER=10.77.0.12"}
	volume := &place{inside, "DIR=/vol HTTP=8081"}
	host := &place{v.on("host1", "chroot", chroot), "DIR=/srv HTTP=80 IPERF=5201 OTHER=10.77.0.11"}
	if err := c.start(ctx, v, chroot, root, host); err != nil {
		return nil, err
	}
	for _, dir := range []string{"/", "/vol"} {
		if err := b.age(ctx, v, "c", dir); err != nil {
			return nil, err
		}
	}
	for _, p := range c.programs {
		places := []*place{root, host}
		if p.files {
			places = append(places, volume)
		}
		times := map[*place][]float64{}
		err := alternate(places, pairs, func(at *place) error {
			from := *at
			if p.client {
				from.enter = v.on(lab.Outside, "chroot", chroot)
			}
			rate, err := from.rate(ctx, v, p.script)
			times[at] = append(times[at], 1e6/rate)
			return err
		})
		if err != nil {
			return nil, err
		}
		name := c.name + "-" + p.name
		logf("%s: %.2f of the host's speed", name, median(times[host])/median(times[root]))
		results = append(results, compare(name, times[root], times[host]).withUnit("µs"))
		if p.files {
			results = append(results, compare(name+"-volume", times[volume], times[host]).withUnit("µs"))
		}
	}
	return results, nil
}

// start starts the container, copies its files to chroot, and starts the servers in both places.
func (c nativeCase) start(ctx context.Context, v *build, chroot string, root, host *place) error {
	if c.idmapLayers {
		err := v.runAll(ctx,
			[]string{"lab", "kill", "--name", v.labName(), "--stay", "host1"},
			v.on("host1", "sed", "-i", "s/idmap_layers:.*/idmap_layers: true/", "/etc/vzcluster/agent.yaml"),
			[]string{"lab", "start", "--name", v.labName(), "host1"})
		if err != nil {
			return err
		}
	}
	if err := v.importAfterRestart(ctx, "native"); err != nil {
		return err
	}
	err := v.runAll(ctx,
		strings.Fields("network create inner --overlay --nat --pool 10.9.0.0/24"),
		strings.Fields("volume create data --size 4G"),
		strings.Fields(`run c --template native --host host1 --ram 4G --cpus 0 --disk 4G --volume data:/vol --wait
			--network inner --publish 8080:80 --publish 8081:81 --publish 5202:5201`),
		strings.Fields("exec c -- systemctl stop postgresql@15-main redis-server"))
	if err != nil {
		return err
	}
	files, err := root.run(ctx, v, "tar -c --numeric-owner --exclude var/log/journal bin etc lib* sbin srv usr var")
	if err != nil {
		return err
	}
	if err := os.Chmod(chroot, 0o755); err != nil {
		return err
	}
	if _, err := v.run(ctx, strings.NewReader(files), v.on("host1", "sh", "-ec", unpackRoot, chroot)...); err != nil {
		return err
	}
	for _, script := range c.servers {
		for _, at := range []*place{root, host} {
			if _, err := at.run(ctx, v, script); err != nil {
				return err
			}
		}
	}
	unix.Sync()
	return nil
}

// run returns the output of a script.
func (p place) run(ctx context.Context, v *build, script string) (string, error) {
	command := []string{"bash", "-c", shellFunctions + p.variables + "\n" + script}
	out, err := v.run(ctx, nil, slices.Concat(p.enter, command)...)
	return string(out), err
}

// rate returns the positive number that a script prints.
func (p place) rate(ctx context.Context, v *build, script string) (float64, error) {
	out, err := p.run(ctx, v, script)
	if err != nil {
		return 0, err
	}
	rate, err := strconv.ParseFloat(strings.TrimSpace(out), 64)
	if err != nil || rate <= 0 {
		return 0, fmt.Errorf("the script %q printed %q instead of a rate", script, out)
	}
	return rate, nil
}
