cat >/etc/systemd/system/app.service <<'UNIT'
[Service]
ExecStart=/usr/bin/puma --port 8080 --workers 2 --environment production /srv/catalog/config.ru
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
