package e2e

// sandboxedServices starts the services "locked", "newproc", and "stored", which has namespaces but no process.
const sandboxedServices = `set -e; echo secret >/root/key
	run() { unit=$1 program=$2; shift 2; systemd-run -q -u $unit -p Type=exec $(printf -- '-p %s ' "$@") $program; }
	run locked 'sleep infinity' User=www-data LoadCredential=key:/root/key ProtectSystem=strict ProtectHome=yes \
		PrivateTmp=yes PrivateDevices=yes ProtectProc=invisible ProtectKernelTunables=yes ProtectControlGroups=yes \
		InaccessiblePaths=/opt ProtectHostname=yes PrivateIPC=yes PrivateNetwork=yes
	run stored true Type=oneshot RemainAfterExit=yes PrivateNetwork=yes PrivateIPC=yes
	printf '%s\n' '[Service]' Type=exec ProtectProc=invisible 'ExecStart=sleep infinity' \
		>/etc/systemd/system/newproc.service
	systemctl daemon-reload; systemctl start newproc`

// describeSandbox prints what the service "locked" sees. It fails unless the service has its own namespaces, systemd
// can start another service in them, and a new service gets its credential. The /proc of "newproc" must show the
// container's memory and boot ID.
const describeSandbox = `set -e; pid=$(systemctl show -P MainPID locked)
	nsenter -t $pid -m -S 33 -G 33 sh -ec 'cat /run/credentials/locked.service/key; ls /sys/class/net /dev'
	grep -v ' /proc/fs \|/credentials/[^l]' /proc/$pid/mountinfo |
		cut -d ' ' -f 5- | sed 's/:[0-9]*//g; s/ - .*//' | sort
	for kind in ipc net uts; do test $(readlink /proc/$pid/ns/$kind) != $(readlink /proc/1/ns/$kind); done
	newproc="nsenter -m -t $(systemctl show -P MainPID newproc)"
	facts='head -qn1 /proc/meminfo /proc/sys/kernel/random/boot_id'
	test "$($newproc $facts)" = "$($facts)"
	$newproc -S 33 -G 33 test ! -e /proc/1
	joined=$(systemd-run -qP -p PrivateNetwork=yes -p PrivateIPC=yes -p JoinsNamespaceOf=locked.service \
		readlink /proc/self/ns/ipc /proc/self/ns/net)
	test "$joined" = "$(readlink /proc/$pid/ns/ipc /proc/$pid/ns/net)"
	systemd-run -qP -p LoadCredential=key:/root/key sh -c 'cat /run/credentials/run-*/key'`

// startSandboxes starts services with sandboxes. It returns a function that checks that those are unchanged.
func (k *kit) startSandboxes(name string) (check func()) {
	k.t.Helper()
	k.inside(name, sandboxedServices)
	want := k.inside(name, describeSandbox)
	return func() {
		k.t.Helper()
		if got := k.inside(name, describeSandbox); got != want {
			k.t.Errorf("the sandbox is\n%s\nand was\n%s", got, want)
		}
	}
}
