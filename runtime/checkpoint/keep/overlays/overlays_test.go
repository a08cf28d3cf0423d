package overlays

import (
	"fmt"
	"strings"
	"testing"
)

func TestLayersOfContainerEngines(t *testing.T) {
	const want = "[/store/id/diff /store/id/work /store/l/A /store/l/B]"
	for options, mountPoint := range map[string]string{
		"rw,lowerdir=/store/l/A:/store/l/B,upperdir=/store/id/diff,workdir=/store/id/work": "/anywhere",
		"rw,lowerdir=l/A:l/B,upperdir=/store/id/diff,workdir=/store/id/work,userxattr":     "/anywhere",
		"rw,lowerdir=l/A:l/B,upperdir=id/diff,workdir=id/work":                             "/store/id/merged",
	} {
		if got, err := parseLayers(options, mountPoint); err != nil || fmt.Sprint(got) != want {
			t.Errorf("%s has the layers %v: %v", options, got, err)
		}
	}
}

func TestLayersThatCannotBeFoundAgainAreRefused(t *testing.T) {
	for _, options := range []string{
		"ro,lowerdir=/a:/b",
		"rw,lowerdir=low,upperdir=up,workdir=work",
		`rw,lowerdir=/s/two\040words,upperdir=/s/up,workdir=/s/work`,
		"rw,lowerdir=/s/link/../low,upperdir=/s/up,workdir=/s/work",
		"rw,lowerdir=" + strings.Repeat("/s/low:", 1000) + "/s/last,upperdir=/s/up,workdir=/s/work",
	} {
		if got, err := parseLayers(options, "/s/id/merged"); err == nil {
			t.Errorf("%.60s has the layers %v", options, got)
		}
	}
}
