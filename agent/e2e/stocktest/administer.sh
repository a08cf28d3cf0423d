# Makes the changes that an administrator might make. They apply now and after a restart.
set -eu
cd /etc/systemd/system
echo value >/root/key
echo '192.0.2.7 db.example.org' >>/etc/hosts

cat >own.service <<END
[Service]
Type=exec
ExecStart=/bin/sleep infinity
DynamicUser=yes
LoadCredential=key:/root/key
RuntimeDirectory=own
StateDirectory=own
InaccessiblePaths=/opt
PrivateDevices=yes
ProtectHostname=yes
ProtectKernelTunables=yes
ProtectControlGroups=yes
ProtectProc=invisible
MemoryMax=64M
[Install]
WantedBy=multi-user.target
END

cat >job.service <<END
[Service]
Type=oneshot
ExecStart=/bin/sh -c 'echo ran >>/run/job'
END

cat >job.timer <<END
[Timer]
OnActiveSec=0
OnUnitActiveSec=1d
AccuracySec=1ms
[Install]
WantedBy=timers.target
END

systemctl enable --quiet --now own.service job.timer
logger -t administrator configured
