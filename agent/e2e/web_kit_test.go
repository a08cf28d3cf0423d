package e2e

import "github.com/vzcluster/vzcluster/agent/api"

// runNginx runs a container in which nginx, with Debian's configuration, serves the files of webClients on port 80.
func (k *kit) runNginx(name string, flags ...string) api.Container {
	k.t.Helper()
	c := k.run(name, debian, append([]string{"--ram", "512M", "--cpus", "2"}, flags...)...)
	k.waitForSystemd(name)
	k.inside(name, "cd /var/www/html && head -c 2000 /dev/urandom >small && head -c 1500000 /dev/urandom >large")
	return c
}

// webClients starts clients that never retry against HOST:PORT of runNginx: short connections, kept connections and
// slow downloads. They verify every body. The first failed request ends them, which waitForProgress and stop report.
// The reports count requests.
func (k *kit) webClients(address string) *counter {
	k.t.Helper()
	return k.client(shared.load, "web", address)
}
