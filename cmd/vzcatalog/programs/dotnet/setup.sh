export DOTNET_CLI_TELEMETRY_OPTOUT=1 DOTNET_NOLOGO=1 HOME=/root
mkdir /tmp/build /tmp/no-packages
cp app.csproj Program.cs /tmp/build
/opt/dotnet/dotnet publish /tmp/build --source /tmp/no-packages --disable-build-servers --output /opt/app
# A server needs only the runtime.
rm -r /opt/dotnet/sdk /opt/dotnet/packs /tmp/build
cat >/etc/systemd/system/app.service <<'UNIT'
[Service]
ExecStart=/opt/dotnet/dotnet /opt/app/app.dll --urls http://*:8080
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
