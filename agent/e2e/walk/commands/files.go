package commands

import (
	"path"

	"github.com/vzcluster/vzcluster/agent/e2e/walk/model"
)

func fileRows() []row {
	return []row{
		{"exec", 2, ofContainer | selects | overtaken, isUp, drawExec, always(writeNote)},
		{"runscript", 0.5, ofContainer | overtaken, isUp, drawRunScript, always(writeNote)},
		{"cp", 1.5, ofContainer | byDraw, notSuspended, drawCopy, always(copyNote)},
		{"mount", 1, ofContainer, isStopped, nil, always(func(c *change) { c.ct[hostMount] = "/" })},
		{"umount", 10, ofContainer | upkeep, nil, drawUnmount, always(unmount)},
		{"snapshot mount", 0.5, ofContainer, nil, drawMountSnapshot, always(mountSnapshot)},
		{"snapshot umount", 10, ofContainer | upkeep, nil, drawUnmountSnapshot, always(unmount)},
	}
}

// color returns a text for the note. The set-up has a file with each.
func (d *draw) color() string { return d.pick("red", "green", "blue") }

func drawExec(d *draw) bool {
	// A large file makes operations last long enough to overlap, and makes many clones share a template.
	d.add("--", d.pick("/write", "/write", "/fill"), d.color())
	d.maybe(0.2, "user", "root")
	d.maybe(0.2, "workdir", "/tmp")
	d.maybe(0.2, "env", "OTHER=1")
	d.maybe(0.2, d.pick("tty", "no-tty", "interactive"))
	return true
}

func drawRunScript(d *draw) bool {
	d.add("-", d.color())
	d.Stdin = `/write "$1"`
	d.maybe(0.2, "user", "root")
	return true
}

func writeNote(c *change) { c.ct[model.Note] = c.Args[len(c.Args)-1] }

func drawCopy(d *draw) bool {
	d.add(d.Work+"/notes/"+d.color(), d.ref()+":/note")
	d.maybe(0.2, "archive")
	return true
}

func copyNote(c *change) { c.ct[model.Note] = path.Base(c.arg(0)) }

func drawUnmount(d *draw) bool { return d.ct[hostMount] == "/" }

func drawMountSnapshot(d *draw) bool { return d.ct.Is(hostMount, "") && drawSnapshotName(d) }

func mountSnapshot(c *change) { c.ct[hostMount] = c.arg(1) }

func drawUnmountSnapshot(d *draw) bool {
	d.add(d.ct[hostMount])
	return d.ct[hostMount] != "" && d.ct[hostMount] != "/"
}

func unmount(c *change) { c.ct[hostMount] = "" }
