cat >/etc/systemd/system/app.service <<'UNIT'
[Service]
ExecStart=/usr/bin/node /srv/catalog/app.js
User=www-data
StateDirectory=app
WorkingDirectory=/var/lib/app
ProtectSystem=strict
PrivateTmp=yes
NoNewPrivileges=yes
[Install]
WantedBy=multi-user.target
UNIT
systemctl enable --now app
