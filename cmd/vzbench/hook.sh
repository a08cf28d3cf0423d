#!/bin/sh
# OCI hook of the baseline containers, run at start and at restore. It connects the container to the bridge with a veth
# pair. PORT, BRIDGE, MAC and ADDRESS are in the environment, and the container's state is on stdin. It starts as few
# processes as possible, because their time counts toward the baseline.
set -e
read -r state || :
pid=${state#*\"pid\":}
pid=${pid# }
pid=${pid%%[!0-9]*}
if [ -e "/sys/class/net/$PORT" ]; then ip link del "$PORT" 2>/dev/null || :; fi
ip -batch - <<END
link add $PORT type veth peer name eth0 address $MAC netns $pid
link set $PORT master $BRIDGE up
END
exec nsenter -t "$pid" -n sh -c "echo 0 >/proc/sys/net/mptcp/enabled; exec ip -batch -" <<END
link set lo up
addr add $ADDRESS dev eth0
link set eth0 up
END
