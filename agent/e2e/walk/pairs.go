package walk

import (
	"fmt"

	"github.com/vzcluster/vzcluster/agent/e2e/walk/commands"
)

// Pairs counts the different pairs of commands that a walk has reached.
type Pairs struct {
	commands   int               // in the table
	succeeded  map[string]bool   // the commands that did
	flags      map[pair]bool     // each of them with the flags that it had
	last       map[string]string // for each container, the last command that succeeded
	followed   map[pair]bool     // both succeeded for one container, and no other did in between
	overlapped map[pair]bool     // they ran in one step; sorted by name
}

type pair struct{ first, second string }

func newPairs(names []string) *Pairs {
	return &Pairs{
		commands: len(names), succeeded: map[string]bool{}, flags: map[pair]bool{}, last: map[string]string{},
		followed: map[pair]bool{}, overlapped: map[pair]bool{},
	}
}

func unordered(a, b string) pair { return pair{min(a, b), max(a, b)} }

func (p *Pairs) hasSucceeded(name, flag string) bool { return p.flags[pair{name, flag}] }
func (p *Pairs) hasFollowed(ct, name string) bool    { return p.followed[pair{p.last[ct], name}] }
func (p *Pairs) haveOverlapped(a, b string) bool     { return p.overlapped[unordered(a, b)] }

// count adds the pairs of a step. A new container begins with the first command of the step that succeeded.
func (p *Pairs) count(s *step) {
	last := map[string]string{}
	for i, c := range s.calls {
		for _, earlier := range s.calls[:i] {
			p.overlapped[unordered(earlier.Name, c.Name)] = true
		}
		if c.Outcome != commands.Done {
			continue
		}
		p.succeeded[c.Name] = true
		for _, flag := range c.FlagNames() {
			p.flags[pair{c.Name, flag}] = true
		}
		for _, ct := range c.Targets {
			if before := p.last[ct]; before != "" {
				p.followed[pair{before, c.Name}] = true
			}
			last[ct] = c.Name
		}
		for _, b := range s.born {
			if last[b.id] == "" {
				last[b.id] = c.Name
			}
		}
	}
	for ct, name := range last {
		p.last[ct] = name
	}
}

// String returns the counts.
func (p *Pairs) String() string {
	return fmt.Sprintf(
		"%d of %d commands succeeded with %d flags, %d pairs in a row on one container, %d pairs at once",
		len(p.succeeded), p.commands, len(p.flags), len(p.followed), len(p.overlapped),
	)
}
