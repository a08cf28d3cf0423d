cat >/etc/systemd/system/app.service <<'UNIT'
[Service]
ExecStart=/usr/bin/gunicorn --bind :8080 --workers 4 --pythonpath /srv/catalog app:app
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
