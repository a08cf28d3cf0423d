#!/bin/sh
# server.sh DIR ADDRESS BYTES: starts a Ceph cluster of one machine, with the pool rbd. It writes the files of the
# client vzcluster to DIR/client.
set -eu
dir=$1 address=$2 bytes=$3
fsid=$(cat /proc/sys/kernel/random/uuid) osd=$(cat /proc/sys/kernel/random/uuid)
monitor="[v2:$address:3300,v1:$address:6789]"
mkdir -p "$dir/mon.a" "$dir/mgr.a" "$dir/osd.0" "$dir/client" /run/ceph
printf '[global]\nfsid = %s\nmon_host = %s\nlog_file =\nadmin_socket =\n' "$fsid" "$monitor" >"$dir/client/ceph.conf"
export CEPH_CONF="$dir/ceph.conf"
cat >"$CEPH_CONF" <<EOF
[global]
fsid = $fsid
mon_host = $monitor
public_addr = $address
keyring = $dir/keyring
log_file = $dir/\$name.log
mon_cluster_log_file = $dir/cluster.log
crash_dir = $dir
pid_file = $dir/\$name.pid
mon_data = $dir/\$name
mgr_data = $dir/\$name
osd_data = $dir/\$name
mon_data_avail_crit = 1
mgr_initial_modules =
osd_pool_default_size = 1
osd_pool_default_pg_num = 4
osd_pool_default_pg_autoscale_mode = off
osd_crush_chooseleaf_type = 0
osd_op_queue = wpq
osd_memory_target = 1G
bluestore_block_size = $bytes
EOF

key() { ceph-authtool "$dir/keyring" --gen-key --name "$@" >/dev/null; }
key mon. --create-keyring --cap mon 'allow *'
key client.admin --cap mon 'allow *' --cap osd 'allow *' --cap mgr 'allow *'
key mgr.a --cap mon 'allow profile mgr' --cap osd 'allow *'
key osd.0 --cap mon 'allow profile osd' --cap mgr 'allow profile osd' --cap osd 'allow *'
key client.vzcluster --cap mon 'profile rbd' --cap osd 'profile rbd pool=rbd' --cap mgr 'profile rbd pool=rbd'
monmaptool --create --addv a "$monitor" --fsid "$fsid" "$dir/monmap" >/dev/null
ceph-mon -i a --mkfs --monmap "$dir/monmap" --keyring "$dir/keyring"
ceph-mon -i a
ceph-mgr -i a
ceph osd new "$osd" >/dev/null
ceph-osd -i 0 --mkfs --osd-uuid "$osd" 2>"$dir/mkfs.log"
ceph-osd -i 0 2>"$dir/start.log"
ceph osd pool create rbd 2>/dev/null
timeout 120 rbd pool init rbd
ceph auth get client.vzcluster -o "$dir/client/keyring" 2>/dev/null
