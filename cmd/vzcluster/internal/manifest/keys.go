package manifest

import (
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/flags"
)

// flagName returns the flag that parses a key.
func flagName(key string) string {
	switch key {
	case "labels":
		return "label"
	case "nic":
		return "nic-add"
	}
	return key
}

// removalFlag returns the set flag that removes one list element, or "" if the key's flag replaces the whole list.
func removalFlag(key, word string) string {
	switch key {
	case "labels":
		name, _, _ := strings.Cut(word, "=")
		return "--label=" + name + "="
	case "env":
		name, _, _ := strings.Cut(word, "=")
		return "--unset-env=" + name
	case "feature":
		name, _, _ := strings.Cut(word, "=")
		return "--feature=" + name + "=off"
	case "bind", "volume":
		_, inside, _ := strings.Cut(word, ":")
		inside, _, _ = strings.Cut(inside, ":")
		return "--unbind=" + inside
	case "nic":
		name, _, _ := strings.Cut(word, ",")
		return "--nic-del=" + name
	case "publish":
		return "--unpublish=" + word
	}
	return ""
}

// emptyValue returns the flag value that clears a list.
func emptyValue(key string) string {
	switch key {
	case "nameserver", "searchdomain":
		return cluster.DefaultDNS
	case "entrypoint":
		return flags.DefaultEntrypoint
	case "command":
		return ""
	}
	return "none"
}
