package e2e

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/template"
)

// lamp is the template of a web server. Only long tests use it.
const lamp = "lamp"

// recipes are the templates that tests build from packages. Each one takes a minute or two until it is cached, so add
// packages to one of them instead of adding another.
var recipes = map[string]struct{ suite, packages string }{
	debian:    {debian, "redis-server,nginx"},
	debian13:  {debian13, "mariadb-server"},
	workloads: {debian, "cron,nginx,postgresql,python3,redis-server"},
	routers:   {debian, "dnsmasq-base,keepalived,openvpn"},
	guarded:   {debian13, "fail2ban,nftables,python3-systemd"},
	lamp:      {debian13, "apache2,cron,libapache2-mod-php,mariadb-server,php-mysql"},
	everyday: {
		debian,
		"busybox,iputils-ping,less,openssh-client,screen,sudo,tmux,vim-tiny,wireguard-go,wireguard-tools",
	},
}

// TestTemplatesBuild fills the cache early and in the queue for own labs, so that the tests of the Debian lab, which
// take turns, do not have to.
func TestTemplatesBuild(t *testing.T) {
	requireLab(t)
	for _, name := range []string{workloads, debian13} { // the first test of the Debian lab builds debian
		buildArchive(t, name)
	}
}

// buildArchive returns the path of a recipe's archive in the cache.
func buildArchive(t *testing.T, name string) string {
	t.Helper()
	r := recipes[name]
	archive, err := template.Build(t.Context(), r.suite, template.BuildOptions{Include: strings.Split(r.packages, ",")})
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return archive
}
