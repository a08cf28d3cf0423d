# Runs after docker.sh, and checks that Docker still controls its web server. It restarts that server.
set -eux
web=$(docker ps -qf name=web)
pid() { docker inspect -f '{{.State.Pid}}' "$web"; }
[ "$(docker exec "$web" cat /proc/1/comm)" = sh ]
[ "$(curl -fsS "$(hostname -i):8080/replaced/new")" = built ]
[ "$(docker run --rm --network site_default box wget -qO- http://web/replaced/new)" = built ]
docker exec "$web" sh -c "echo mark-$$ >/proc/1/fd/1"
timeout 60 sh -c "until docker logs $web | grep mark-$$; do sleep 0.1; done"
[ ! -e /sys/fs/cgroup/cgroup.controllers ] || # it has no figures on cgroup v1
	docker stats --no-stream --format '{{.MemUsage}}' "$web" | grep '^[1-9]'

former=$(pid)
case ${1-stop} in
stop)
	docker stop "$web"
	[ ! -e "/proc/$former" ]
	docker start "$web"
	;;
crash)
	kill -KILL "$former"
	timeout 120 sh -c "until docker inspect -f '{{.State.Pid}}' $web | grep -vx -e 0 -e $former; do sleep 0.1; done"
	;;
esac
curl -fsS --retry 20 --retry-all-errors --retry-delay 1 localhost:8080/replaced/new
