# Turns the files of this container into the image "base", and starts /srv/stack/compose.yaml now and at each boot.
# $engine is docker or podman, and $units are the services that the stack replaces.
cd /srv/stack
systemctl disable --now $units
[ ! -e prepare.sh ] || . ./prepare.sh
systemctl reset-failed

tar -C / -c --one-file-system --exclude='usr/*bin/docker*' --exclude='usr/bin/containerd*' --exclude=usr/bin/ctr \
	--exclude=usr/bin/podman --exclude=usr/libexec/docker --exclude=usr/share/doc --exclude=usr/share/locale \
	--exclude=var/log/journal . | $engine import - base

cat >/etc/systemd/system/stack.service <<UNIT
[Unit]
After=docker.service
[Service]
Type=oneshot
RemainAfterExit=yes
WorkingDirectory=/srv/stack
ExecStart=$engine compose down
ExecStart=$engine compose up -d
[Install]
WantedBy=multi-user.target
UNIT
systemctl enable --now stack
