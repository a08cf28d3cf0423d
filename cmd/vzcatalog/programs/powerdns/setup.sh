database=/var/lib/powerdns/pdns.sqlite3
sqlite3 $database </usr/share/pdns-backend-sqlite3/schema/schema.sqlite3.sql
printf '%s\n' launch+=gsqlite3 gsqlite3-database=$database dnsupdate=yes allow-dnsupdate-from=10.0.0.0/8 \
	>/etc/powerdns/pdns.d/catalog.conf
pdnsutil create-zone example.com ns.example.com
pdnsutil add-record example.com last TXT 0 '"0"'
chown -R pdns: /var/lib/powerdns
systemctl restart pdns
