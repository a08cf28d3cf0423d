package command

import (
	"path"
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
	case n == 0:
		return false, nil
	case own && len(p.lookUp(typed).Subcommands) > 0 && !w.leaves(p.words, p.lookUp(typed).Name):
		return false, nil // its subcommand is translated next
	}
	more := n - len(p.words) - 1
	if more > 0 && typed == "describe" && len(p.rest) == more { // a container may be named like a kind, such as node
		w = word{means: "show"}
		more = 0
	}
	if w.advice != "" {
		phrase := strings.Join(slices.Concat(p.words, []string{typed}, p.rest[:more]), " ")
		return true, api.Errorf(api.CodeUsage, w.advice, "there is no command %q", phrase)
	}
	p.typed = typed
	p.rest = p.rest[more:]
	for _, name := range strings.Fields(w.means)[len(p.words):] {
		if strings.HasPrefix(name, "-") {
			p.rest = append([]string{name}, p.rest...)
		} else if err := p.enter(name); err != nil {
			return true, err
		}
	}
	return true, nil
}

// leaves reports whether a phrase stands for another command than the one with which it begins, as "storage volume"
// does. Words are the commands above that one.
func (w word) leaves(words []string, command string) bool {
	return w.means != "" && strings.Fields(w.means)[len(words)] != command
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
	p.dropKinds()
	first, _, _ := strings.Cut(strings.Join(p.args, " "), " ")
	host, isHost := cutKind(first, "node|nodes")
	switch {
	case isHost && isOneOf("describe|inspect", p.typed) && slices.Equal(p.words, []string{"show"}):
		p.words = []string{"host", "show"}
		p.args[0] = host
	case isHost && p.typed == "get" && slices.Equal(p.words, []string{"ls"}):
		p.words = []string{"host", "list"}
		for i := range p.args {
			p.args[i], _ = cutKind(p.args[i], "node|nodes")
		}
	case isHost && p.typed == "delete":
		return api.Errorf(api.CodeUsage,
			"remove a host with 'vzcluster host leave', or a container with 'vzcluster destroy'",
			"cannot run 'delete %s'", first)
	case p.path == "vzcluster destroy" && p.has("force") && isFile(first):
		return api.Errorf(api.CodeUsage, destroyFromFile, "-f means --force here, and %q looks like a file", first)
	case p.typed == "info" && len(p.args) == 0:
		p.words = []string{"status"}
	case p.typed == "launch" && len(p.args) == 2 && !p.has("template"):
		p.flags = append(p.flags, "--template="+p.args[0])
		p.args = p.args[1:]
	}
	for _, m := range misuses() {
		for _, name := range []string{p.typed, strings.Join(p.words, " ")} {
			if isOneOf(m.command, name) && m.applies(p.args) {
				return api.Errorf(api.CodeUsage, m.advice, "cannot run '%s'",
					strings.Join(append([]string{name}, p.args...), " "))
			}
		}
	}
	return nil
}

// dropKinds turns kubectl's pod/NAME into NAME where the command takes a container, and node/NAME where it takes a
// host.
func (p *permuter) dropKinds() {
	if p.command == nil {
		return
	}
	usage := strings.Fields(p.command.ArgsUsage)
	repeats := len(usage) == 1 && strings.Contains(usage[0], "...")
	for i := range p.args {
		if i >= len(usage) && !repeats {
			return
		}
		switch strings.Trim(usage[min(i, len(usage)-1)], "[].") {
		case "CT", "CT[,CT":
			p.args[i], _ = cutKind(p.args[i], "pod|pods")
		case "HOST":
			p.args[i], _ = cutKind(p.args[i], "node|nodes")
		}
	}
}

// cutKind returns the NAME of KIND/NAME if KIND is one of kinds, and otherwise arg and false.
func cutKind(arg, kinds string) (string, bool) {
	if kind, name, _ := strings.Cut(arg, "/"); name != "" && isOneOf(kinds, kind) {
		return name, true
	}
	return arg, false
}

// isFile reports whether an argument looks like a manifest or a directory of them.
func isFile(arg string) bool {
	isPath := strings.HasSuffix(arg, "/") || strings.IndexAny(arg, "./") == 0
	return isOneOf(".yaml|.yml|.json", path.Ext(arg)) || arg == "-" || isPath
}

// findForeign returns the entry for a flag that the command does not have.
func (p *permuter) findForeign(name string) (foreignFlag, bool) {
	for _, f := range foreignFlags() {
		if !isOneOf(f.typed, name) {
			continue
		}
		own, _, _ := strings.Cut(f.means, "=")
		if target, _ := p.find(own); f.commands == "" && target != nil {
			return f, true
		}
		if f.commands != "" && isOneOf(f.commands, strings.Join(p.words, " ")) {
			return f, true
		}
	}
	return foreignFlag{}, false
}

// takeForeign is like take for a flag of another tool.
func (p *permuter) takeForeign(f foreignFlag, typed, value string, hasValue bool) (err error) {
	switchedOn := !hasValue || value == "true"
	switch {
	case f.advice != "":
		return api.Errorf(api.CodeUsage, f.advice, "'%s' has no flag %s", p.path, typed)
	case f.means == ignored && switchedOn:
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
		value = fixed
		hasValue = true
	}
	own, global := p.find(name)
	return p.take(own, global, typed, value, hasValue)
}

// translateValue adapts a flag whose value has the syntax of another tool.
func (p *permuter) translateValue(name, value string) (string, string) {
	switch bind, _ := p.find("bind"); {
	case name == "volume" && strings.HasPrefix(value, "/") && bind != nil:
		return "bind", value
	case name == "dry-run" && isOneOf("client|server", value):
		return name, "true"
	}
	return name, value
}
