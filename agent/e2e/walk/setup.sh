# Prepares an empty lab for a walk. $vz is the program, $lab the name of the lab, and $work an empty directory.
# $docker is empty, or the archive of a Debian template with Docker.
mkdir -p "$work/notes" "$work/root" "$work/directory"
echo "$work/directory" >"$work/directory/source"
for color in red green blue; do echo $color >"$work/notes/$color"; done
(
	cd "$work/root"
	mkdir bin sbin etc rec v1 v2 tmp
	cp /bin/busybox bin/
	for applet in sh cat grep head nc setsid sync tail uniq yes; do ln -s busybox bin/$applet; done
	ln -s ../bin/busybox sbin/init
	echo 'root:x:0:0::/:/bin/sh' >etc/passwd
	echo 'root:x:0:' >etc/group
	echo 'root:*:1:0:99999:7:::' >etc/shadow
	echo '::sysinit:/etc/rc' >etc/inittab
	echo empty >note

	# The server keeps a file open in each place, so that its memory and its disks must stay consistent.
	cat >etc/rc <<-'END'
		#!/bin/sh
		exec 6>>/dev/shm/log 7>>/rec/log
		grep -q ' /v1 [^ ]* rw' /proc/mounts && exec 8>>/v1/log
		grep -q ' /v2 [^ ]* rw' /proc/mounts && exec 9>>/v2/log
		setsid nc -ll -p 80 -e /serve </dev/null >/dev/null 2>&1 &
	END

	# "get" reports what the guest sees. "put WORD" first writes the word to each place.
	cat >serve <<-'END'
		#!/bin/sh
		read -r verb word
		while read -r _ path _ options _; do
			[ $path != /dir ] || echo "access ${options%%,*}"
			case $path in /) path=/rec fd=7 ;; /dev/shm) fd=6 ;; /v1) fd=8 ;; /v2) fd=9 ;; *) continue ;; esac
			if [ "$verb" = put ] && [ "${options%%,*}" = rw ]; then
				yes "$word" | head -n 3000 >$path/data
				[ -e /proc/$$/fd/$fd ] || eval "exec $fd>>$path/log" # it was mounted after the boot
				echo "$word" >&$fd || echo "error cannot write to $path"
				sync $path $path/data $path/log || echo "error cannot sync $path"
			fi
			data=empty log=empty
			[ ! -s $path/data ] || data=$(uniq $path/data)
			[ ! -s $path/log ] || log=$(tail -n 1 $path/log)
			if [ "$data" = "$log" ]; then echo $path $data; else echo $path data $data and log $log; fi
		done </proc/mounts 2>/dev/null
		[ "$verb" != put ] || /write "$word"
		[ "$verb" != put ] || { [ ! -e /dir/source ] || echo "$word" >/dir/last; } 2>/dev/null
		show() { [ ! -e "$2" ] || { read -r value <"$2"; echo "$1 $value"; }; }
		show note /note
		show directory /dir/source
		echo eth1 $(busybox ip -4 address show eth1 2>/dev/null | grep -o 'inet [^ ]*')
		show hostname /proc/sys/kernel/hostname
		show ram /sys/fs/cgroup/memory.max
		show ram /sys/fs/cgroup/memory/memory.limit_in_bytes
		grep -m 1 ^nameserver /etc/resolv.conf
		echo "env ${WALK:+WALK=$WALK}"
		echo end
	END
	printf '#!/bin/sh\necho "$1" >/note && sync /note\n' >write
	# The note comes first, because a command whose memory is saved continues in a later step.
	printf '#!/bin/sh\n/write "$1" && yes | head -c 34000000 >/large && sync /large\n' >fill
	chmod 755 etc/rc serve write fill
)
root=$work/root
if [ -n "$docker" ]; then
	root=$work/debian
	mkdir "$root"
	tar -xf "$docker" --numeric-owner -C "$root"
	tar -cC "$work/root" etc/rc serve write fill note rec v1 v2 | tar -xC "$root"
	tar -cC "$work/root" bin >"$root/image.tar"
	ln -s /etc/rc "$root/etc/rc.local"

	# A nested container relays each request, and Docker must enter it for each write.
	sed -i 's/nc -ll -p 80/busybox nc -ll -p 81/' "$root/etc/rc"
	sed -i '/^read -r verb/a [ "$verb" != put ] || docker exec relay sh -c : || echo "error cannot use Docker"' "$root/serve"
	cat >>"$root/etc/rc" <<-'END'
		docker rm -f relay
		docker rmi relay
		docker import /image.tar relay
		docker run -dt --name relay --stop-signal KILL -p 80:80 relay nc -ll -p 80 -e nc 172.17.0.1 81
	END
fi
"$vz" template import walk "$root"
for host in host1 host2 host3; do
	"$vz" lab exec --name "$lab" $host -- sh -c \
		'cd /etc/vzcluster && mkdir -p fast hooks && echo "#!/bin/sh" >hooks/walk && chmod 755 hooks/walk'
done
"$vz" storage create fast --dir /etc/vzcluster/fast
"$vz" network create inner --overlay --pool 10.90.0.0/24
"$vz" project create a --ports 20000-20099 --containers 4 --ram 260M --disk 1500M
"$vz" project create b --ports 20000-20099 --containers 3 --ram 200M
for project in a b; do "$vz" project set $project --grant-network inner; done
if [ -n "$docker" ]; then
	"$vz" project set a --nesting --containers 2 --ram 8G --disk 40G
	"$vz" project set b --nesting --containers 2 --ram 8G --disk 40G
fi
