package procview

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
)

func TestMeminfoIsReusedOnlyWhileItFits(t *testing.T) {
	type read struct {
		id              int
		ram, used, swap int64
		later           time.Duration
	}
	first := read{id: 101, ram: 512 * mib, used: 100 * mib}
	for name, c := range map[string]struct {
		change func(*read)
		want   string
	}{
		"almost the same":   {func(r *read) { r.used += 4096; r.later = reuseTime / 2 }, "first"},
		"another container": {func(r *read) { r.id++ }, "second"},
		"a limit of RAM":    {func(r *read) { r.ram += 4096 }, "second"},
		"a limit of swap":   {func(r *read) { r.swap += 4096 }, "second"},
		"more memory":       {func(r *read) { r.used += reuseBytes }, "second"},
		"less memory":       {func(r *read) { r.used -= reuseBytes }, "second"},
		"later":             {func(r *read) { r.later = 2 * reuseTime }, "second"},
	} {
		synctest.Test(t, func(t *testing.T) {
			var recent recentMeminfo
			text := func(r read, generated string) string {
				time.Sleep(r.later)
				return recent.text(r.id, runtime.Memory{Size: r.ram, Used: r.used}, runtime.Memory{Size: r.swap},
					func() string { return generated })
			}
			text(first, "first")
			second := first
			c.change(&second)
			if got := text(second, "second"); got != c.want {
				t.Errorf("%s: got the %s text", name, got)
			}
		})
	}
}
