package api

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
)

// Decode decodes a request body into to. It fails with CodeUsage on unknown fields and on data after the value.
func Decode(body []byte, to any) error {
	d := json.NewDecoder(bytes.NewReader(body))
	d.DisallowUnknownFields()
	err := d.Decode(to)
	if err == nil && len(bytes.TrimSpace(body[d.InputOffset():])) > 0 {
		err = errors.New("there is data after the JSON value")
	}
	if err == nil || errors.As(err, new(*Error)) {
		return err
	}
	return invalidRequest(err)
}

func invalidRequest(err error) error {
	if wrong := (*json.UnmarshalTypeError)(nil); errors.As(err, &wrong) {
		where := "the value"
		if wrong.Field != "" {
			where = strconv.Quote(wrong.Field[strings.LastIndexByte(wrong.Field, '.')+1:])
		}
		err = fmt.Errorf("%s cannot be a JSON %s", where, wrong.Value)
	}
	return Errorf(CodeUsage, "/v1/openapi.json describes the fields", "invalid request: %s", strings.TrimPrefix(err.Error(), "json: "))
}

// settings is a JSON object that describes a container.
type settings map[string]json.RawMessage

// readSettings splits a JSON object. It accepts "-" for "_" in keys, as in a manifest.
func readSettings(b []byte) (settings, error) {
	var spelled settings
	if err := json.Unmarshal(b, &spelled); err != nil {
		return nil, err
	}
	s := settings{}
	for key, value := range spelled {
		key = strings.ReplaceAll(key, "-", "_")
		if s[key] != nil {
			return nil, fmt.Errorf("the field %q is given in two spellings", key)
		}
		s[key] = value
	}
	return s, nil
}

// jsonKeys returns the JSON keys of a struct.
func jsonKeys(t reflect.Type) (keys []string) {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	for f := range t.Fields() {
		if key, _, _ := strings.Cut(f.Tag.Get("json"), ","); f.Anonymous {
			keys = append(keys, jsonKeys(f.Type)...)
		} else if key != "" && key != "-" {
			keys = append(keys, key)
		}
	}
	return keys
}

// dropReadOnly turns the JSON of a Container into that of a CreateRequest.
func dropReadOnly(s settings) {
	if desired, state := s["desired"], string(s["state"]); desired != nil && state != `"running"` && state != `"stopped"` {
		if s["state"] = desired; string(desired) != `"running"` { // a reported state, such as migrating, is no request
			delete(s, "state")
		}
	}
	var ha HA
	if bytes.HasPrefix(s["ha"], []byte("{")) && Decode(s["ha"], &ha) == nil {
		s["ha"] = strconv.AppendBool(nil, ha.Enabled())
	}
	accepted := jsonKeys(reflect.TypeFor[createJSON]())
	for _, key := range jsonKeys(reflect.TypeFor[Container]()) {
		if !slices.Contains(accepted, key) {
			delete(s, key)
		}
	}
}

// decodeSettings decodes s into the struct that to points to, key by key, so that an error names its key.
func decodeSettings(s settings, to any) error {
	known := jsonKeys(reflect.TypeOf(to))
	for _, key := range slices.Sorted(maps.Keys(s)) {
		if !slices.Contains(known, key) {
			return invalidRequest(fmt.Errorf("unknown field %q", key))
		}
		value, err := fromText(key, s[key])
		if err == nil {
			one, _ := json.Marshal(map[string]any{key: value}) // the values are JSON or plain data
			d := json.NewDecoder(bytes.NewReader(one))
			d.DisallowUnknownFields()
			err = d.Decode(to)
		}
		if err != nil {
			return invalidRequest(fmt.Errorf("%s: %w", key, err))
		}
	}
	return nil
}

// fromText converts a value in the syntax of flags and manifests, such as "512M" or ["8080:80"], to its JSON form. It
// returns any other value unchanged.
func fromText(key string, value json.RawMessage) (any, error) {
	words, ok := wordsOf(value)
	if !ok {
		return value, nil
	}
	text, quoted := strings.Join(words, ","), value[0] == '"'
	switch key {
	case "ram", "swap", "ram_soft", "disk", "disk_soft", "read_rate", "write_rate", "guarantee":
		if quoted {
			return ParseSize(text)
		}
	case "net_in", "net_out", "net_reserved":
		if quoted {
			return ParseRate(text)
		}
	case "name", "hostname", "description", "template", "network", "host", "ip":
		return text, nil
	case "cpu_mask", "numa", "group", "policy", "pin":
		return emptyIf(text, "none"), nil
	case "preempt":
		return emptyIf(text, "live"), nil
	case "onboot":
		return emptyIf(text, "as-before"), nil
	case "max_downtime":
		if text == "none" {
			return 0, nil
		}
	case "window":
		return cluster.ParseWindow(text)
	default:
		return listFromText(key, words, value)
	}
	return value, nil
}

// listFromText is fromText for the settings that take a list.
func listFromText(key string, words []string, value json.RawMessage) (any, error) {
	switch key {
	case "nameserver", "searchdomain", "feature":
		return words, nil
	case "firewall":
		return ParseFirewall(words)
	case "bind":
		return ParseBinds(words)
	case "volume":
		return ParseVolumes(words)
	case "nic":
		return parseEach(words, ParseNIC)
	case "publish", "unpublish":
		return parseEach(words, cluster.ParsePublishedPort)
	case "constraint":
		return parseEach(words, cluster.ParseConstraint)
	case "affinity":
		return parseEach(words, cluster.ParseAffinity)
	}
	return value, nil
}

// wordsOf returns the text of a string or a number, or of a list of them.
func wordsOf(value json.RawMessage) (words []string, ok bool) {
	var list []json.RawMessage
	if value[0] != '[' || json.Unmarshal(value, &list) != nil {
		list = []json.RawMessage{value}
	}
	words = []string{}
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

func emptyIf(text, keyword string) string {
	if text == keyword {
		return ""
	}
	return text
}

// parseEach parses a list, in which "none" stands for no element. The result is not nil.
func parseEach[T any](words []string, parse func(string) (T, error)) ([]T, error) {
	out := []T{}
	for _, word := range words {
		if word == "none" {
			continue
		}
		v, err := parse(word)
		if err != nil {
			return nil, err
		}
		out = append(out, v)
	}
	return out, nil
}
