# Runs in a Debian container with nesting. It builds images of its own Redis and nginx with podman, and saves them in
# /root. Like a distroless image, that of Redis has no shell, no /root and no /etc/passwd.
set -eux
tree() { # NAME PROGRAM...: copies programs with their libraries to /root/NAME/tree
	mkdir -p "/root/$1/tree"
	cd "/root/$1"
	shift
	cp -L --parents $({ echo "$@"; ldd "$@"; } | grep -o '/[^ :]*' | sort -u) tree/
}

tree redis /usr/bin/redis-check-rdb /usr/bin/redis-cli
mv tree/usr/bin/redis-check-rdb tree/usr/bin/redis-server # one program, which looks at its name
mkdir data
cat >Containerfile <<'END'
FROM scratch
COPY tree /
COPY --chown=999:999 data /data
USER 999:999
WORKDIR /data
ENTRYPOINT ["redis-server"]
CMD ["--port", "1"]
END
podman build -q -t redis .
podman save -q --format oci-archive -o /root/redis.tar redis

tree nginx /usr/sbin/nginx
mkdir -p tree/etc/nginx tree/var/log/nginx
echo 'web:x:101:101::/nonexistent:/bin/false' >tree/etc/passwd
ln -s /dev/stdout tree/var/log/nginx/access.log
ln -s /dev/stderr tree/var/log/nginx/error.log
mkdir state
cat >tree/etc/nginx/nginx.conf <<'END'
pid /run/nginx/pid;
error_log /var/log/nginx/error.log notice;
events {}
http { server { listen 80; return 200 "served\n"; } }
END
cat >Containerfile <<'END'
FROM scratch
COPY tree /
COPY --chown=101:101 state /var/lib/nginx
COPY --chown=101:101 state /run/nginx
USER web
STOPSIGNAL SIGQUIT
CMD ["nginx", "-g", "daemon off;"]
END
podman build -q -t nginx .
podman save -q --format docker-archive -o /root/nginx.tar nginx
