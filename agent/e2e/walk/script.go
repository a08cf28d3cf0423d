package walk

import (
	_ "embed"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/agent/e2e/walk/commands"
)

//go:embed setup.sh
var setUp string

// setUpScript leaves out the backup target unless it is needed, because it takes seconds to make.
func setUpScript(withBackups bool) string {
	if !withBackups {
		return setUp
	}
	return setUp + `"$vz" backup target add walk "$work/backups"` + "\n"
}

const scriptHead = `#!/bin/sh
# Repeats a random walk in a lab, and leaves the lab up. Run it as root, with VZ naming the program.
vz=${VZ:-vzcluster} lab=${LAB:-walk} work=$(mktemp -d -p /var/tmp)
set -e
"$vz" lab up --name "$lab" --hosts 3 --host-cpus 8 --host-ram 8G --shared-storage
eval "$("$vz" lab env --name "$lab")"
`

const scriptFunctions = `set +e
lab() { verb=$1; shift; "$vz" lab "$verb" --name "$lab" "$@"; }
on() { host=$1; shift; (eval "$(lab env "$host")"; "$@"); }
ctid() { "$vz" ls --quiet "$1"; }
last_backup() { "$vz" backup ls -o name | tail -n 1; }
ask() { "$vz" exec "$1" -- sh -c "echo $2 | nc 127.0.0.1 80" | tr '\n' ' '; echo; }
rest() { wait; sleep 2; }

# The steps.
`

// concerning returns the steps that the last one depends on, as far as the commands show that: those of the given
// containers, of the last step's, and of their originals, and the commands without a container.
func concerning(history []*step, containers []string) (steps []*step) {
	if len(history) == 0 {
		return nil
	}
	last := history[len(history)-1]
	needed := slices.Concat(containers, last.containers())
	isNeeded := func(id string) bool { return slices.Contains(needed, id) }
	steps = []*step{last}
	for _, s := range slices.Backward(history[:len(history)-1]) {
		makesNeeded := slices.ContainsFunc(s.born, func(b birth) bool { return isNeeded(b.id) })
		usedLater := func(c *call) bool {
			return slices.ContainsFunc(steps, func(later *step) bool { return later.uses(c) })
		}
		short := &step{fault: s.fault}
		for _, c := range s.calls {
			global := len(c.Targets) == 0 && !makesContainers(c)
			concerns := slices.ContainsFunc(c.Targets, isNeeded) || makesNeeded && makesContainers(c) || usedLater(c)
			if c.Outcome != commands.Refused && (global || concerns) {
				short.calls = append(short.calls, c)
				needed = append(needed, c.Targets...)
			}
		}
		short.born = slices.DeleteFunc(slices.Clone(s.born), func(b birth) bool { return !isNeeded(b.id) })
		short.writes = slices.DeleteFunc(slices.Clone(s.writes), func(w write) bool { return !isNeeded(w.container) })
		if len(short.calls) > 0 || len(short.writes) > 0 {
			steps = append(steps, short)
		}
	}
	slices.Reverse(steps)
	return steps
}

func makesContainers(c *call) bool {
	makers := []string{"run", "create", "import", "clone", "backup restore", "backup import", "orphan adopt"}
	return slices.Contains(makers, c.Name)
}

// uses reports whether the step needs the backup, the archive or the template that an earlier command has made.
func (s *step) uses(earlier *call) bool {
	return slices.ContainsFunc(s.calls, func(c *call) bool {
		switch earlier.Name {
		case "backup create":
			return slices.Contains(c.Args, earlier.BackupID())
		case "backup export":
			return slices.Contains(c.Args, earlier.Args[1])
		case "template create":
			return slices.Contains(c.Flags, "template="+earlier.Args[0])
		}
		return false
	})
}

// script returns a shell script that takes the steps. CTIDs and the IDs of backups become variables, because another
// run gets other ones.
func script(steps []*step, work string, withBackups bool) string {
	p := printer{work: work, variables: map[string]string{}}
	p.text.WriteString(scriptHead + setUpScript(withBackups) + scriptFunctions)
	for _, s := range steps {
		p.step(s)
	}
	return p.text.String()
}

// printer writes steps as lines of a shell script.
type printer struct {
	text      strings.Builder
	work      string
	variables map[string]string // by the ID that they stand for
}

func (p *printer) line(format string, args ...any) { fmt.Fprintf(&p.text, format+"\n", args...) }

func (p *printer) step(s *step) {
	concurrent := len(s.calls) > 1 || s.fault != nil
	for _, c := range s.calls {
		line := p.call(c, concurrent)
		if concurrent {
			line = fmt.Sprintf("(sleep %g; %s) &", c.delay.Seconds(), line)
		}
		if c.code != 0 {
			line += fmt.Sprintf(" # exit code %d", c.code)
		}
		p.line("%s", line)
	}
	if f := s.fault; f != nil {
		cause := f.kind + " " + f.host
		repair := "start " + f.host
		switch f.kind {
		case partition:
			repair = "heal"
		case newHostname:
			cause = fmt.Sprintf("exec %s -- sh -c %s; lab kill %[1]s", f.host, quote(renameHost))
		}
		p.line("sleep %g; lab %s; sleep %g; lab %s", f.delay.Seconds(), cause, f.lasts.Seconds(), repair)
	}
	if concurrent || slices.ContainsFunc(s.calls, func(c *call) bool { return c.code != 0 }) {
		p.line("rest")
	}

	for _, c := range s.calls {
		if id := c.BackupID(); id != "" {
			p.variables[id] = "backup_" + id
			p.line("backup_%s=$(last_backup)", id)
		}
	}
	for _, b := range s.born {
		p.variables[b.id] = "ct" + b.id
		p.line("ct%s=$(ctid %s)", b.id, b.name)
	}
	for _, w := range s.writes {
		p.line("ask %s get; ask %[1]s 'put %s' >/dev/null", p.word(w.container), w.word)
	}
}

func (p *printer) call(c *call, concurrent bool) string {
	words := []string{`"$vz"`}
	for _, word := range c.Words() {
		words = append(words, p.word(word))
	}
	line := strings.Join(words, " ")
	if c.interrupted {
		line = fmt.Sprintf("timeout -s INT %g %s", c.interrupt.Seconds(), line)
	}
	if concurrent {
		line = "on " + c.host + " " + line
	}
	if c.Stdin != "" {
		line = "printf %b " + quote(strings.ReplaceAll(c.Stdin, "\n", `\n`)) + " | " + line
	}
	return line
}

var (
	plainWord = regexp.MustCompile(`^[\w/.,:=+-]+$`)
	// wordWithID matches an argument, or a flag that takes a container, in which an ID is followed by at most a path.
	wordWithID = regexp.MustCompile(`^(--from=|--to=)?(\w+)(:/\w*)?$`)
)

func (p *printer) word(word string) string {
	if match := wordWithID.FindStringSubmatch(word); match != nil && p.variables[match[2]] != "" {
		return match[1] + "$" + p.variables[match[2]] + match[3]
	}
	if rest, ok := strings.CutPrefix(word, p.work+"/"); ok {
		return `"$work"/` + rest
	}
	return quote(word)
}

func quote(word string) string {
	if plainWord.MatchString(word) {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}

func comment(text string) string { return "# " + strings.ReplaceAll(text, "\n", "\n# ") + "\n" }
