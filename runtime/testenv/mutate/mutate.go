// Package mutate makes variants of valid JSON documents for fuzz tests. A variant is still JSON, and mostly has the
// types of its original, so that it gets past the decoder and reaches the code behind it.
//
// The one rule for callers: the same random source gives the same variants, so log its seed.
package mutate

import (
	"bytes"
	"encoding/json"
	"maps"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
)

var (
	numbers = []string{
		"0", "1", "-1", "2", "32", "101", "128", "255", "4095", "65535", "65536", "2147483648", "4294967296",
		"4611686018427387904", "9223372036854775807", "-9223372036854775808", "18446744073709551615",
	}
	texts = []string{
		"", " ", "-", ".", "/", ":", ",", "=", "*", "..", "a\nb", "\x00", "ä", strings.Repeat("a", 300), "default",
		"0.0.0.0", "0.0.0.0/0", "255.255.255.255/32", "::", "::/0", "::ffff:10.0.0.1", "fe80::1%eth0", "fd00::1/128",
		"0001-01-01T00:00:00Z", "9999-12-31T23:59:59-23:00", "0000-01-01T00:00:00+23:00",
	}
	word = regexp.MustCompile(`[0-9]+|[A-Za-z]+|.`)
)

// JSON returns a variant of a document that differs in up to three places. It panics if the document is not JSON.
func JSON(r *rand.Rand, document []byte) []byte {
	decoder := json.NewDecoder(bytes.NewReader(document))
	decoder.UseNumber()
	var root any
	if err := decoder.Decode(&root); err != nil {
		panic(err)
	}
	for range pick(r, []int{1, 1, 1, 2, 3}) {
		all := placesIn(root, func(v any) { root = v })
		p := pick(r, all)
		p.set(variant(r, p.value, pick(r, all).value))
	}
	changed, err := json.Marshal(root)
	if err != nil {
		panic(err)
	}
	return changed
}

// place is one value of a document.
type place struct {
	value any
	set   func(any)
}

func placesIn(value any, set func(any)) []place {
	all := []place{{value, set}}
	switch v := value.(type) {
	case map[string]any:
		for _, key := range slices.Sorted(maps.Keys(v)) {
			all = append(all, placesIn(v[key], func(to any) { v[key] = to })...)
		}
	case []any:
		for i := range v {
			all = append(all, placesIn(v[i], func(to any) { v[i] = to })...)
		}
	}
	return all
}

// variant returns a replacement for a value. Other is any value of the same document.
func variant(r *rand.Rand, value, other any) any {
	if r.IntN(10) == 0 {
		return nil
	}
	switch v := value.(type) {
	case bool:
		return !v
	case json.Number:
		return json.Number(pick(r, numbers))
	case string:
		name, _ := other.(string)
		return pick(r, []string{pick(r, texts), name, withOtherWord(r, v), withOtherWord(r, v)})
	case []any:
		reversed := slices.Clone(v)
		slices.Reverse(reversed)
		return pick(r, [][]any{{}, v[:len(v)/2], reversed, slices.Concat(v, v), slices.Concat(v, []any{nil})})
	case map[string]any:
		return pick(r, []map[string]any{{}, {pick(r, texts): ""}})
	}
	return value
}

// withOtherWord replaces one number, word or sign of a text that has a syntax of its own, such as "tcp/80".
func withOtherWord(r *rand.Rand, text string) string {
	words := word.FindAllString(text, -1)
	if len(words) == 0 {
		return text
	}
	words[r.IntN(len(words))] = pick(r, []string{pick(r, numbers), pick(r, texts), ""})
	return strings.Join(words, "")
}

func pick[T any](r *rand.Rand, from []T) T { return from[r.IntN(len(from))] }
