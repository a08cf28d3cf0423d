package setting

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// Kind is the type and the text form of a value.
type Kind struct {
	Name     string
	Type     reflect.Type // of the value in a Patch
	List     bool         // its text is a list of words, so its flag is repeatable
	Verbatim bool         // spaces around a word belong to it

	suffix string // follows the unit in a message
	parse  func(words []string) (any, error)
	format func(value any) []string
	show   func(value any) string                                   // nil: as format
	bytes  func(text string) (int64, error)                         // parses a delta without its sign
	add    func(what string, value **int64, old, delta int64) error // nil: it has no deltas
}

// list returns a kind whose text is a list of words.
func list[T any](name string, parse func([]string) (T, error), format func(T) []string) Kind {
	return Kind{
		Name: name, Type: reflect.TypeFor[T](), List: true,
		parse:  func(words []string) (any, error) { return parse(words) },
		format: func(v any) []string { return format(v.(T)) },
	}
}

// scalar returns a kind whose text is one word. It joins several with commas.
func scalar[T any](name string, parse func(string) (T, error), format func(T) string) Kind {
	k := list(name, func(words []string) (T, error) { return parse(strings.Join(words, ",")) },
		func(v T) []string { return []string{format(v)} })
	k.List = false
	return k
}

// each returns a kind with one word for each element. The word "none" stands for no element.
func each[T any](name string, parse func(string) (T, error), format func(T) string) Kind {
	return list(name, func(words []string) ([]T, error) {
		out := []T{} // null would mean no change
		for _, word := range words {
			if word == "none" || word == "" {
				continue
			}
			v, err := parse(word)
			if err != nil {
				return nil, err
			}
			out = append(out, v)
		}
		return out, nil
	}, func(all []T) []string { return mapped(all, format) })
}

func mapped[T any](all []T, format func(T) string) (words []string) {
	for _, v := range all {
		words = append(words, format(v))
	}
	return words
}

// text returns a kind for a string. The word empty stands for "", and synonyms maps further words to their values.
func text[T ~string](empty string, synonyms map[string]T) Kind {
	return scalar("text", func(word string) (T, error) {
		if v, ok := synonyms[word]; ok || word == empty {
			return v, nil
		}
		return T(word), nil
	}, func(v T) string { return cmp.Or(string(v), empty) })
}

// words returns a kind for a list of strings. One of the words in empty, alone, stands for the empty list.
func words(verbatim bool, empty ...string) Kind {
	k := list("list", func(all []string) ([]string, error) {
		if len(all) == 1 && slices.Contains(empty, all[0]) {
			all = nil
		}
		return append([]string{}, all...), nil
	}, slices.Clone)
	k.Verbatim = verbatim
	return k
}

// pairs returns a kind for a map, whose words are KEY=VALUE.
func pairs(verbatim bool) Kind {
	k := list("map", ParseLabels, func(m map[string]string) []string {
		return mapped(slices.Sorted(maps.Keys(m)), func(key string) string { return key + "=" + m[key] })
	})
	k.Verbatim = verbatim
	return k
}

// size returns a kind for bytes. add applies a delta, and `show` prints the suffix after the unit.
func size(parse func(string) (int64, error), add func(string, **int64, int64, int64) error, suffix string) Kind {
	k := scalar("size", parse, ExactSize)
	k.bytes = parse
	k.add = add
	k.suffix = suffix
	k.show = func(v any) string { return cluster.Bytes(v.(int64)) + suffix }
	return k
}

// ExactSize formats a size that cluster.ParseSize parses back exactly, unlike cluster.Bytes, which rounds.
func ExactSize(n int64) string {
	switch {
	case n == 0:
		return "0"
	case n%(1<<30) == 0:
		return decimal(n, 1<<30) + "G"
	case n%(1<<20) == 0:
		return decimal(n, 1<<20) + "M"
	}
	return decimal(n, 1<<10) + "K"
}

// decimal formats n/parts without rounding.
func decimal[T ~int64](n, parts T) string {
	return strconv.FormatFloat(float64(n)/float64(parts), 'f', -1, 64)
}

func rate() Kind {
	k := scalar("rate", cluster.ParseRate, func(b cluster.BitRate) string {
		if b == 0 {
			return "0"
		}
		return decimal(b, 1e6) + "mbit"
	})
	k.show = func(v any) string { return v.(cluster.BitRate).String() }
	return k
}

func cores() Kind {
	return scalar("cores", func(word string) (cluster.Millicores, error) {
		n, err := cluster.ParseCPUs(word)
		return cluster.Millicores(n), err
	}, func(n cluster.Millicores) string { return decimal(n, 1000) })
}

// number returns a kind for an integer. check, which may be nil, restricts it.
func number[T int | int64](check func(T) error) Kind {
	return scalar("number", func(word string) (T, error) {
		n, err := strconv.ParseInt(word, 10, 63)
		if err != nil {
			return 0, fmt.Errorf("invalid number %q", word)
		} else if check != nil {
			err = check(T(n))
		}
		return T(n), err
	}, func(n T) string { return fmt.Sprint(n) })
}

// duration returns a kind for cluster.Millis.
func duration(parse func(string) (time.Duration, error), format func(time.Duration) string) Kind {
	return scalar("duration", func(word string) (cluster.Millis, error) {
		d, err := parse(word)
		return cluster.Millis(d.Milliseconds()), err
	}, func(m cluster.Millis) string { return format(m.Duration()) })
}

func moment() Kind {
	parse := func(word string) (cluster.Moment, error) { return cluster.ParseMoment(word, time.Now()) }
	return scalar("time", parse, func(m cluster.Moment) string { return string(cmp.Or(m, "never")) })
}

// Decode converts a JSON value of a request to Type. It also accepts the text form, such as "512M" or ["8080:80"].
func (k Kind) Decode(raw json.RawMessage) (any, error) {
	to := reflect.New(k.Type)
	d := json.NewDecoder(bytes.NewReader(raw))
	d.DisallowUnknownFields()
	err := d.Decode(to.Interface())

	words, isText := wordsOf(raw)
	if isText && k.prefersText(raw, err == nil) {
		return k.parse(words)
	}
	if mounts, ok := to.Elem().Interface().([]cluster.Mount); ok && err == nil {
		if slices.ContainsFunc(mounts, func(m cluster.Mount) bool { return mountKey(m) != k.Name }) {
			err = errors.New(`an entry of "bind" needs a source, and an entry of "volume" needs a volume`)
		}
	}
	return to.Elem().Interface(), err
}

// Describe returns a JSON value of a request as exact text with its unit, such as "1G" or "10M/s".
func (k Kind) Describe(raw json.RawMessage) (string, error) {
	value, err := k.Decode(raw)
	if err != nil {
		return "", err
	}
	if nics, ok := value.([]cluster.NIC); ok {
		for i, n := range nics {
			if len(n.AddressRequest()) == 0 { // a stored NIC would have none
				nics[i].Addresses = []string{"auto"}
			}
		}
	}
	return cmp.Or(strings.Join(k.format(value), ", "), "none") + k.suffix, nil
}

// prefersText reports whether a JSON value that can be read as words is parsed as the text form. Decoded says whether
// it is also a valid value of Type.
func (k Kind) prefersText(raw json.RawMessage, decoded bool) bool {
	switch {
	case k.Verbatim && raw[0] != '[': // a command line in one string would become a single word
		return false
	case k.Type.Kind() == reflect.String:
		return !decoded || string(raw) != `""`
	case decoded:
		return false
	}
	return k.List || raw[0] == '"'
}

// wordsOf returns the text of a string or a number, or of a list of them.
func wordsOf(value json.RawMessage) (words []string, ok bool) {
	var list []json.RawMessage
	if value[0] != '[' || json.Unmarshal(value, &list) != nil {
		list = []json.RawMessage{value}
	}
	for _, v := range list {
		word := string(v)
		if v[0] == '"' {
			_ = json.Unmarshal(v, &word) // v is valid JSON
		} else if v[0] < '0' || v[0] > '9' {
			return nil, false
		}
		words = append(words, word)
	}
	return words, true
}
