// Package crontab finds the next job of a cron daemon in the files of its container. It reads the tables of Debian's
// cron, cronie and BusyBox. Where they differ, it reports a job that any of them would run.
//
// The one rule for callers: pass a file system that stays inside the container, and that opens only directories and
// regular files.
package crontab

import (
	"io"
	"io/fs"
	"path"
	"regexp"
	"strings"
	"time"

	cron "github.com/netresearch/go-cron"
)

// Limits of the tables of one container.
const (
	maxFiles     = 2000
	maxBytes     = 4 << 20
	maxSchedules = 2000 // different ones
)

// Daemon describes how a cron daemon was started.
type Daemon struct {
	Args []string
	Env  []string // NAME=VALUE
}

// Next returns the first time after a given one at which the daemon may start a job, or the zero time. A change of the
// clock for daylight saving counts as a job, because cron then runs those of the skipped hour. Tables that exceed the
// limits have a job in every minute.
func Next(files fs.FS, d Daemon, after time.Time) time.Time {
	r := reader{
		files: files, after: after, filesLeft: maxFiles, bytesLeft: maxBytes,
		zone: daemonZone(files, d.Env), seen: map[schedule]bool{},
	}
	r.readTable("etc/crontab")
	for _, dir := range directories(d.Args) {
		r.readDirectory(dir)
	}
	if r.exceeded() {
		return after.Truncate(time.Minute).Add(time.Minute)
	}
	return r.first
}

// directories returns those that may hold tables.
func directories(args []string) []string {
	all := []string{"etc/cron.d", "etc/crontabs", "var/spool/cron", "var/spool/cron/crontabs", "var/spool/cron/tabs"}
	for _, arg := range args { // as in BusyBox's "-c DIR"
		if dir, absolute := strings.CutPrefix(strings.TrimPrefix(arg, "-c"), "/"); absolute {
			all = append(all, path.Clean(dir))
		}
	}
	return all
}

// schedule is the time of a job, in a zone with this offset from UTC in seconds.
type schedule struct {
	fields string
	offset int
}

// reader finds the first job in the tables that it reads.
type reader struct {
	files fs.FS
	after time.Time
	zone  *time.Location // of the daemon

	filesLeft int
	bytesLeft int64
	seen      map[schedule]bool
	first     time.Time
}

func (r *reader) exceeded() bool {
	return r.filesLeft < 0 || r.bytesLeft <= 0 || len(r.seen) > maxSchedules
}

func (r *reader) readDirectory(name string) {
	r.filesLeft--
	f, err := r.files.Open(name)
	if err != nil {
		return
	}
	defer f.Close()
	dir, ok := f.(fs.ReadDirFile)
	if !ok {
		return
	}
	entries, _ := dir.ReadDir(max(r.filesLeft+1, 1)) // it may be empty, or a file
	for _, entry := range entries {
		r.readTable(path.Join(name, entry.Name()))
	}
}

// read returns the contents of a file, or nil.
func (r *reader) read(name string) []byte {
	r.filesLeft--
	if r.exceeded() {
		return nil
	}
	b := readFile(r.files, name, r.bytesLeft)
	r.bytesLeft -= int64(len(b))
	return b
}

func readFile(files fs.FS, name string, limit int64) []byte {
	f, err := files.Open(name)
	if err != nil {
		return nil
	}
	defer f.Close()
	b, _ := io.ReadAll(io.LimitReader(f, limit)) // a directory has no contents
	return b
}

// zoneSetting matches the line with which cronie chooses the zone of the jobs below it. Other daemons ignore it.
var zoneSetting = regexp.MustCompile(`^CRON_TZ\s*=\s*["']?([^"'\s]*)`)

func (r *reader) readTable(name string) {
	tableZone := r.zone
	for line := range strings.Lines(string(r.read(name))) {
		if r.exceeded() {
			return
		}
		line = strings.TrimSpace(line)
		if setting := zoneSetting.FindStringSubmatch(line); setting != nil {
			tableZone = namedZone(r.read, setting[1])
		} else if fields := timeFields(line); fields != "" {
			r.add(fields, r.zone)
			r.add(fields, tableZone)
		}
	}
}

var (
	// job matches the beginning of a job. cronie does not log one that begins with a dash.
	job = regexp.MustCompile(`^-?(@[a-z]+|[\d*~][\w*~,/-]*(?:\s+[\w*~,/-]+){4})\s`)
	// longName matches a day or a month of which only three letters count.
	longName = regexp.MustCompile(`([A-Za-z]{3})[A-Za-z]+`)
	// randomRange matches a field from which cronie picks one value.
	randomRange = regexp.MustCompile(`\S*~\S*`)
)

// timeFields returns the time of the job in a line, as the parser takes it, or "".
func timeFields(line string) string {
	const longest = 1000 // enough to list every value of every field
	found := job.FindStringSubmatch(line[:min(len(line), longest)])
	if found == nil {
		return ""
	}
	if strings.HasPrefix(found[1], "@") {
		return found[1]
	}
	return randomRange.ReplaceAllStringFunc(longName.ReplaceAllString(found[1], "$1"), wholeRange)
}

// wholeRange returns a field that covers each choice from a random range.
func wholeRange(field string) string {
	field, _, _ = strings.Cut(field, "/")
	if strings.HasPrefix(field, "~") || strings.HasSuffix(field, "~") || strings.Contains(field, ",") {
		return "*"
	}
	return strings.ReplaceAll(field, "~", "-")
}

var parser = cron.MustNewParser(
	cron.Minute | cron.Hour | cron.Dom | cron.Month | cron.Dow | cron.Descriptor | cron.DowOrDom | cron.LenientSteps)

// add considers a job. The search sees only the present offset of the zone, so a forged zone cannot prolong it.
func (r *reader) add(fields string, zone *time.Location) {
	local := r.after.In(zone)
	_, offset := local.Zone()
	if r.seen[schedule{fields, offset}] {
		return
	}
	r.seen[schedule{fields, offset}] = true
	parsed, err := parser.Parse(fields)
	if err != nil { // such as @reboot, or a line that cron rejects too
		return
	}
	_, change := local.ZoneBounds()
	r.consider(change)
	r.consider(parsed.Next(local.In(time.FixedZone("", offset))))
}

func (r *reader) consider(due time.Time) {
	if due.After(r.after) && (r.first.IsZero() || due.Before(r.first)) {
		r.first = due.UTC()
	}
}
