# Runs in a Debian container with nesting. It runs containers with Docker, which has only its default settings, and
# leaves a web server on port 8080. The image "web" has a deleted file and a replaced directory.
set -eux
[ "$(docker info --format '{{.Driver}}')" = overlay2 ]
mkdir -p /root/image/bin /root/image/www/replaced /root/site
cd /root/image
cp /bin/busybox bin/
for applet in sh cat httpd ls mkdir rm wget; do ln -sf busybox bin/$applet; done
touch www/deleted www/replaced/old
tar c . | docker import - box
cd /root/site
cat >Dockerfile <<END
FROM box
RUN rm -r /www/deleted /www/replaced && mkdir /www/replaced && echo built >/www/replaced/new
CMD ["sh", "-c", "trap exit TERM; httpd -h /www -f & wait"]
END
docker build -q -t web .
cat >docker-compose.yml <<END
version: "3"
services:
  web:
    image: web
    restart: always
    ports: ["8080:80"]
    volumes: ["data:/data"]
  client:
    image: box
volumes:
  data:
END
docker-compose up -d web
[ "$(curl -fsS --retry 20 --retry-all-errors --retry-delay 1 localhost:8080/replaced/new)" = built ]
[ "$(docker-compose run --rm -T client wget -qO- http://web/replaced/new </dev/null)" = built ]
[ "$(docker run --rm box wget -qO- "http://$(hostname -i):8080/replaced/new")" = built ]
docker-compose exec -T web sh -c 'echo kept >/data/file' </dev/null
limit=/sys/fs/cgroup/memory.max
if [ ! -e $limit ]; then
	limit=/sys/fs/cgroup/memory/memory.limit_in_bytes
	systemd-run -qP grep :memory:/$ /proc/self/cgroup </dev/null # Java in a service reads the container's limit
fi
[ "$(cat $limit)" -le 1073741824 ]
[ "$(docker run --rm --memory 64m box cat $limit)" = 67108864 ]
