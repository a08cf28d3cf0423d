package vzctl

import (
	"strings"
)

// option is a command-line option.
type option struct {
	name  string // without dashes; a single letter is a short option
	short byte   // short alias; 0 for none
	value bool   // whether it takes a value
	set   func(v string) error
}

// parse parses options and arguments in any order, like getopt_long: --name value, --name=value, -n value, -nvalue. A
// long option may be abbreviated to a unique prefix. It returns the positional arguments.
func parse(args []string, options []option) (rest []string, err error) {
	for len(args) > 0 {
		word := args[0]
		args = args[1:]
		switch {
		case word == "--":
			return append(rest, args...), nil
		case len(word) < 2 || word[0] != '-':
			rest = append(rest, word)
		case word[1] == '-':
			name, value, has := strings.Cut(word[2:], "=")
			o, err := findLong(options, name)
			if err != nil {
				return nil, err
			}
			if args, err = setOption(o, "--"+o.name, value, has, args); err != nil {
				return nil, err
			}
		default:
			if args, err = parseShort(options, word[1:], args); err != nil {
				return nil, err
			}
		}
	}
	return rest, nil
}

// parseShort parses the letters after a single dash: -aH, -o field, -ofield.
func parseShort(options []option, letters string, args []string) ([]string, error) {
	for i := range len(letters) {
		o := findShort(options, letters[i])
		if o == nil {
			return nil, fail(codeSyntax, "Invalid option -%c", letters[i])
		}
		rest := letters[i+1:]
		if o.value && rest != "" {
			return args, o.set(strings.TrimPrefix(rest, "="))
		}
		var err error
		if args, err = setOption(o, "-"+letters[i:i+1], "", false, args); err != nil || o.value {
			return args, err
		}
	}
	return args, nil
}

func findShort(options []option, letter byte) *option {
	for i := range options {
		if o := &options[i]; o.short == letter || o.name == string(letter) {
			return o
		}
	}
	return nil
}

func findLong(options []option, name string) (*option, error) {
	var found *option
	for i := range options {
		o := &options[i]
		switch {
		case o.name == name:
			return o, nil
		case name == "" || len(o.name) < 2 || !strings.HasPrefix(o.name, name):
		case found != nil:
			return nil, fail(codeSyntax, "Invalid option --%s: it could be --%s or --%s", name, found.name, o.name)
		default:
			found = o
		}
	}
	if found == nil {
		return nil, fail(codeSyntax, "Invalid option --%s", name)
	}
	return found, nil
}

// setOption sets an option, taking its value from args if necessary. It returns the remaining arguments.
func setOption(o *option, word, value string, has bool, args []string) ([]string, error) {
	switch {
	case !o.value && has:
		return args, fail(codeSyntax, "Option %s takes no value", word)
	case o.value && !has && len(args) == 0:
		return args, fail(codeSyntax, "Option %s requires an argument", word)
	case o.value && !has:
		value = args[0]
		args = args[1:]
	}
	if err := o.set(value); err != nil {
		return args, fail(exitCode(err, codeValue), "Bad parameter for %s: %v", word, err)
	}
	return args, nil
}

// flag returns an option without a value.
func flag(name string, to *bool) option {
	return option{name: name, set: func(string) error { *to = true; return nil }}
}

// stringOption returns an option that stores its value unchanged.
func stringOption(name string, to *string) option {
	return option{name: name, value: true, set: func(v string) error { *to = v; return nil }}
}

// ignored returns an option that only prints why it is ignored.
func (t *tool) ignored(name, why string, value bool) option {
	return option{name: name, value: value, set: func(string) error {
		t.warn("Warning: --%s is ignored: %s", name, why)
		return nil
	}}
}

// noArgs takes the results of parse and rejects any positional argument.
func noArgs(rest []string, err error) error {
	if err == nil && len(rest) > 0 {
		err = fail(codeSyntax, "Invalid syntax: unexpected argument `%s`", rest[0])
	}
	return err
}
