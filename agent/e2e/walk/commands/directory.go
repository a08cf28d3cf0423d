package commands

import (
	"strings"

	"github.com/vzcluster/vzcluster/agent/e2e/walk/model"
)

// DirectoryPath is where containers mount the host directory of the set-up. No guest keeps a file open there, so any
// number of them can write to it.
const DirectoryPath = "/dir"

const sharedOption = ":shared"

// drawDirectory mounts the host directory, mostly as a shared one.
func (d *draw) drawDirectory() {
	access := d.pick("", "", model.ReadOnly)
	sharing := d.pick(sharedOption, sharedOption, sharedOption, "")
	d.flag("bind", d.Work+"/directory:"+DirectoryPath+access+sharing)
	d.mayFail(sharing == "") // other settings may need a container that can move
}

// rulesOutHA reports whether a value of --bind needs hosts with power control for --ha, or cannot have it at all.
func rulesOutHA(bind string) bool {
	return bind != "" && !strings.HasSuffix(bind, model.ReadOnly+sharedOption)
}

// isTiedByDirectory reports whether a host directory may keep a container, or a copy of one, on its host.
func isTiedByDirectory(ct model.Facts) bool {
	return !ct.Is("bind", "") && !strings.HasSuffix(ct["bind"], sharedOption)
}
