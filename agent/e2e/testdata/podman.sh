# Runs in a Debian container with nesting. It runs containers with podman, which has no settings but vzcluster's.
set -eux
mkdir -p /root/image/bin
cd /root/image
cp /bin/busybox bin/
for applet in sh cat httpd wget; do ln -sf busybox bin/$applet; done
tar c . | podman import -q - box
own=$(hostname -i)
cat >Containerfile <<END
FROM box
RUN echo built >/index.html && cat /proc/1/comm >/init-name && wget -qO /fetched http://$own/
CMD ["httpd", "-f", "-h", "/"]
END
podman build -q -t web .
podman run -d --name web -p 8080:80 web
[ "$(podman exec web cat /proc/1/comm)" = httpd ]
[ "$(curl -fsS --retry 20 --retry-all-errors --retry-delay 1 localhost:8080)" = built ]
podman exec web cat /fetched | grep -q nginx
podman run --rm box wget -qO- "http://$own/" | grep -q nginx
if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
	[ "$(podman exec web cat /init-name)" != systemd ] # the build step had its own PID namespace
	[ "$(podman run --rm --memory 64m box cat /sys/fs/cgroup/memory.max)" = 67108864 ]
fi
