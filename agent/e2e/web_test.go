package e2e

import (
	"slices"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
)

// TestNoRequestFails migrates nginx under clients that never retry. No request may fail and no migration may be
// refused.
func TestNoRequestFails(t *testing.T) {
	k := debianLab(t)
	migrations := sized(3, 101)
	migrate := func(t *testing.T, k *kit, c api.Container, address string) {
		clients, hosts := k.webClients(address), k.lab.Hosts()
		var downtimes []float64
		for i := range migrations {
			next := hosts[(slices.Index(hosts, c.Host)+1+i)%len(hosts)]
			downtimes = append(downtimes, k.migrate(c.Name, next).DowntimeMS)
			clients.waitForProgress()
		}
		slices.Sort(downtimes)
		t.Logf("%d requests over %d migrations; median downtime %.0f ms", clients.stop().Sent, migrations,
			downtimes[migrations/2])
	}
	t.Run("LAN", func(t *testing.T) {
		k := &kit{t: t, lab: k.lab}
		c := k.runNginx("web-lan")
		migrate(t, k, c, address(c)+":80")
	})
	t.Run("NAT", func(t *testing.T) {
		k := &kit{t: t, lab: k.lab}
		k.vz("network", "create", "web", "--overlay", "--nat", "--pool", "10.31.0.0/24")
		c := k.runNginx("web-nat", "--network", "web", "--publish", "8086:80")
		migrate(t, k, c, k.lab.Address("host1")+":8086")
	})
}
