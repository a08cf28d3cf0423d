seq 100 >/usr/share/caddy/small.txt
seq 200000 >/usr/share/caddy/large.txt
