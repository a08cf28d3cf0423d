package support

import (
	"bytes"
	"encoding/json"
	"regexp"
	"strings"
	"sync"

	"github.com/vzcluster/vzcluster/agent/api"
)

// removed replaces what a bundle must not contain.
const removed = "[removed]"

// allowedKeys lists the JSON keys whose texts, lists and objects a bundle keeps. Any other key keeps only a number or a
// boolean, so a new field is safe until it is added here. Never add a key whose value a user writes freely, such as
// description, labels, scripts, init or power, or whose value is a credential.
var allowedKeys = sync.OnceValue(func() map[string]bool {
	keys := map[string]bool{}
	for key := range strings.FieldsSeq(`
		id name project host hosts leader version revision go platform kernel full problem operations
		address addresses gossip state capacity reserve reserved pressure since detail joined unhealthy
		desired template digest hostname mac network nic ip gateway firewall publish nameserver searchdomain feature
		volume volumes source path operation created lost placement history at what from to why preflight blockers
		process unit remedy onboot restart snapshots ha standby replaced failover started synced_at error warning
		trashed adopted_from last_move mode phases progress stages cpu_mask numa pin policy preempt
		kind status parent steps reason cost standbys freed kept maintenance stage ended result task snapshot
		time type resource message user request outcome
		automation window pools prefix cidr first last bridge quota usage used ca installed rotated expires issuer names
		found impact
		listen advertise bind data_dir run_dir socket_group ram disk keep hooks_dir trash storage shutdown uplink pool
		pool_first pool_last near dns runtime runc criu cgroup_parent log level format dashboard_url transfer_address`) {
		keys[key] = true
	}
	return keys
})

// redactJSON returns value as JSON, with only what allowedKeys permits.
func redactJSON(value any) ([]byte, error) {
	text, err := json.Marshal(value)
	if err != nil {
		return nil, err
	}
	var tree any
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	if err := d.Decode(&tree); err != nil {
		return nil, err
	}
	text, err = json.MarshalIndent(redactTree(tree, true), "", " ")
	return append(text, '\n'), err
}

func redactTree(value any, allowed bool) any {
	switch v := value.(type) {
	case string:
		if allowed || v == "" {
			return redactMessage(v)
		}
	case []any:
		if allowed || len(v) == 0 {
			for i := range v {
				v[i] = redactTree(v[i], true)
			}
			return v
		}
	case map[string]any:
		if allowed || len(v) == 0 {
			for key := range v {
				v[key] = redactTree(v[key], allowedKeys()[key])
			}
			return v
		}
	default:
		return v
	}
	return removed
}

// credentials matches API tokens, join tokens, their bare secrets and PEM blocks. The agent logs none of them, but a
// message may quote one that a user gave in the wrong place. It also matches digests, so that they can be kept.
var credentials = regexp.MustCompile(`sha256:[0-9a-f]{64}|` + api.APITokenPrefix +
	`\w+|vz1\.[\w.-]+|[0-9a-f]{32,}|(?s:-----BEGIN.*)`)

// redactMessage removes credentials and the output of hooks and action scripts from one message.
func redactMessage(text string) string {
	if before, _, found := strings.Cut(text, api.OutputMarker); found {
		text = before + api.OutputMarker + removed
	}
	return credentials.ReplaceAllStringFunc(text, func(found string) string {
		if strings.HasPrefix(found, "sha256:") {
			return found
		}
		return removed
	})
}

// redactLog applies redactMessage to each line. The agent escapes the line breaks in its messages.
func redactLog(text string) string {
	lines := strings.Split(text, "\n")
	for i := range lines {
		lines[i] = redactMessage(lines[i])
	}
	return strings.Join(lines, "\n")
}
