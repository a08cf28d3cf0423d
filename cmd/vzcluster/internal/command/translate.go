package command

import (
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
)

// translate enters the commands that a word of another tool stands for. It reports false if there are none.
func (p *permuter) translate(typed string) (bool, error) {
	own := p.lookUp(typed) != nil
	least := len(p.words) + 1
	if own {
		least++ // only a phrase, such as "top pods", overrides one of our own words
	}
	w, n := findWord(slices.Concat(p.words, []string{typed}, p.rest), least)
	switch {
	case n == 0 && !own:
		return p.translateVerb(typed)
	case n == 0 || own && len(p.lookUp(typed).Subcommands) > 0: // its subcommand is translated next
		return false, nil
	}
	more := n - len(p.words) - 1
	if more > 0 && typed == "describe" && len(p.rest) == more { // a container may be named like a kind, such as node
		w, more = word{means: "show"}, 0
	}
	if w.advice != "" {
		phrase := strings.Join(slices.Concat(p.words, []string{typed}, p.rest[:more]), " ")
		return true, api.Errorf(api.CodeUsage, w.advice, "there is no command %q", phrase)
	}
	p.typed, p.rest = typed, p.rest[more:]
	for _, name := range strings.Fields(w.means)[len(p.words):] {
		if strings.HasPrefix(name, "-") {
			p.rest = append([]string{name}, p.rest...)
		} else if err := p.enter(name); err != nil {
			return true, err
		}
	}
	return true, nil
}

// translateVerb enters the subcommand that has the same meaning as typed.
func (p *permuter) translateVerb(typed string) (bool, error) {
	for _, verbs := range sameVerbs() {
		for _, verb := range verbs {
			if p.command != nil && slices.Contains(verbs, typed) && p.lookUp(verb) != nil {
				return true, p.enter(verb)
			}
		}
	}
	return false, nil
}

// translateArgs adapts the arguments of another tool's command, or explains why they cannot work here.
func (p *permuter) translateArgs() error {
	p.args = append(p.args, p.lastArgs...)
	switch {
	case p.typed == "info" && len(p.args) == 0:
		p.words = []string{"status"}
	case p.typed == "launch" && len(p.args) == 2 && !p.has("template"):
		p.flags, p.args = append(p.flags, "--template="+p.args[0]), p.args[1:]
	}
	for _, m := range misuses() {
		for _, name := range []string{p.typed, strings.Join(p.words, " ")} {
			if isOneOf(m.command, name) && m.applies(p.args) {
				return api.Errorf(api.CodeUsage, m.advice, "cannot run '%s'", strings.Join(append([]string{name}, p.args...), " "))
			}
		}
	}
	return nil
}

// findForeign returns the entry for a flag that the command does not have.
func (p *permuter) findForeign(name string) (foreignFlag, bool) {
	for _, f := range foreignFlags() {
		if !isOneOf(f.typed, name) {
			continue
		}
		own, _, _ := strings.Cut(f.means, "=")
		if target, _ := p.find(own); f.commands == "" && target != nil || f.commands != "" && isOneOf(f.commands, strings.Join(p.words, " ")) {
			return f, true
		}
	}
	return foreignFlag{}, false
}

// takeForeign is like take for a flag of another tool.
func (p *permuter) takeForeign(f foreignFlag, typed, value string, hasValue bool) (err error) {
	switch {
	case f.advice != "":
		return api.Errorf(api.CodeUsage, f.advice, "'%s' has no flag %s", p.path, typed)
	case f.means == ignored && (!hasValue || value == "true"):
		return nil
	case f.means == ignored:
		return p.usagef("flag %s takes no value", typed)
	case f.means == argument:
		if !hasValue {
			value, err = p.popValue(typed)
		}
		p.lastArgs = append(p.lastArgs, value)
		return err
	}
	name, fixed, isFixed := strings.Cut(f.means, "=")
	if isFixed && hasValue {
		return p.usagef("flag %s takes no value", typed)
	} else if isFixed {
		value, hasValue = fixed, true
	}
	own, global := p.find(name)
	return p.take(own, global, typed, value, hasValue)
}

// translateValue adapts a flag whose value has the syntax of another tool.
func (p *permuter) translateValue(name, value string) (string, string) {
	switch bind, _ := p.find("bind"); {
	case name == "volume" && strings.HasPrefix(value, "/") && bind != nil:
		return "bind", value
	case name == "dry-run" && (value == "client" || value == "server"):
		return name, "true"
	}
	return name, value
}
