package timeline

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
)

// sentence returns the message of a stored event with its subject, which is the container or the user. User is empty
// if the reader may not know who sent the request.
func sentence(e *cluster.TimelineEvent, user string) string {
	first, rest, _ := strings.Cut(e.Message, " ")
	switch {
	case e.Outcome != "":
		return requester(e, user) + " " + e.Message
	case e.Name == "":
		return e.Message
	case e.Type.Is("task"):
		outcome := strings.LastIndex(e.Message, " ") // "finished" or "failed"
		if outcome > 0 && tasks[first] != "" {
			return "the " + tasks[first] + e.Message[len(first):outcome] + " of " + e.Name + e.Message[outcome:]
		}
	case e.Type.Is("dhcp"), first == "a", first == "more":
		return "in " + e.Name + ", " + e.Message
	case first == "it":
		return e.Name + " " + rest
	case first == "its":
		return e.Name + "'s " + rest
	}
	return e.Name + " " + e.Message
}

// tasks has the words for the kinds of task.
var tasks = map[string]string{
	"snapshot": "snapshot", "switch": "restore of snapshot", "drop-snapshot": "deletion of snapshot",
	"clone": "cloning", "reinstall": "reinstallation",
}

// requester returns the words before the action of a request, such as "ann asked to".
func requester(e *cluster.TimelineEvent, user string) string {
	if e.User == "" {
		user = "an unauthenticated client"
	}
	user = cmp.Or(user, "a user outside the project")
	if e.Outcome == api.OutcomeOK || e.Outcome == api.OutcomeAccepted {
		return user + " asked to"
	}
	return user + " failed to"
}

// object is something that a request names, such as the volume data.
type object struct{ kind, name string }

// kindIn returns the kind of the objects in a collection of the API: "token" for "api-tokens".
func kindIn(collection string) string {
	if collection == "trash" {
		return "container"
	}
	return strings.TrimSuffix(collection[strings.LastIndex(collection, "-")+1:], "s")
}

// mention puts the name of an object into an action, if that has a place for it. "add a backup target" becomes
// "add backup target nas".
func (o object) mention(action string) (_ string, found bool) {
	place := regexp.MustCompile(`\ban? ((?:\w+ )?` + o.kind + `)\b`).FindStringSubmatchIndex(action)
	if place == nil {
		return action, false
	}
	return action[:place[0]] + action[place[2]:place[3]] + " " + o.name + action[place[1]:], true
}

// action says in words what was requested, such as "stop container web". It removes the parameter that it has used.
func (q *request) action(container string, parameters map[string]any) string {
	action := q.summary(parameters)
	name := text(parameters, "name")
	creates := q.method == "POST" && name != ""
	mayBeSecret := q.secret() && q.status/100 != 2
	if creates && !mayBeSecret {
		var found bool
		created := object{kindIn(q.path[strings.LastIndex(q.path, "/")+1:]), name}
		if action, found = created.mention(action); found {
			delete(parameters, "name")
		}
	}
	for _, o := range slices.Backward(q.objects) {
		if o.kind == "container" {
			o.name = cmp.Or(container, o.name)
		}
		var found bool
		if action, found = o.mention(action); !found {
			action += " of " + o.kind + " " + o.name
		}
	}
	return action
}

// summary returns the summary of the route, without its remarks and alternatives.
func (q *request) summary(parameters map[string]any) string {
	if q.route.Action != "" {
		return q.route.Action
	}
	switch q.route.Route {
	case "":
		return "call " + q.method + " " + q.path
	case api.RouteAction:
		return strings.Replace(q.values["action"]+" a container", "sleep a container", "put a container to sleep", 1)
	case api.RoutePlanAction:
		return q.values["action"] + " a plan"
	case api.RouteHostPower:
		on := parameters["on"] == true
		delete(parameters, "on")
		return map[bool]string{true: "power a host on", false: "power a host off"}[on]
	}
	action := strings.TrimPrefix(q.route.Summary, "Start to ")
	action = regexp.MustCompile(`;| \(|, or replace`).Split(action, 2)[0]
	return strings.ToLower(action[:1]) + action[1:]
}

// describe says what the parameters of a request ask for: "set disk to 1G and publish port 8080:80" for a change, and
// "with size 1G" otherwise. It gives only the values that cannot be secret.
func (q *request) describe(parameters map[string]any) string {
	change := q.method == "PATCH"
	var phrases []string
	for _, key := range slices.Sorted(maps.Keys(parameters)) {
		given := parameters[key]
		key = strings.ReplaceAll(key, "-", "_")
		unused := isEmpty(given) && !change
		if given == nil || unused || key == "timeout" { // a timeout only says how long the client waits
			continue
		}
		value, known := formatValue(key, given)
		known = known && (!q.secret() || given == true)
		if key == "unpublish" { // only the port of the host counts
			value = regexp.MustCompile(`(\d):[\d-]+`).ReplaceAllString(value, "$1")
		}
		switch edit := edits[key]; {
		case key == "now" && q.route.Route == api.RouteOperationStop:
			phrases = append(phrases, "immediate effect")
		case !change && given == true:
			phrases = append(phrases, label(key))
		case !change && !known:
			phrases = append(phrases, label(key)+" (not recorded)")
		case !change:
			phrases = append(phrases, label(key)+" "+value)
		case !known:
			phrases = append(phrases, "change "+label(key))
		case edit != "":
			phrases = append(phrases, edit+" "+value)
		default:
			phrases = append(phrases, "set "+label(key)+" to "+value)
		}
	}
	if change || len(phrases) == 0 {
		return enumerate(phrases)
	}
	return "with " + enumerate(phrases)
}

// edits has the words for the parameters of a change that do not replace a value.
var edits = map[string]string{
	"publish": "publish port", "unpublish": "unpublish port", "ip_add": "add address", "ip_del": "remove address",
	"nic": "add interface", "nic_del": "remove interface", "bind": "mount", "volume": "mount volume",
	"unbind": "unmount", "unset_env": "remove variable", "feature": "set feature", "delta": "change",
	"ram_delta": "change memory by", "disk_delta": "change disk by", "revoke_networks": "revoke network",
	"reserve_ram_delta": "change the reserved memory by", "reserve_disk_delta": "change the reserved disk by",
}

// label returns the words for a parameter.
func label(key string) string {
	words := map[string]string{
		"ram": "memory", "cpus": "CPUs", "milli_cpu": "CPUs", "to": "target host", "publish": "published port",
		"ip": "address", "nic": "interface", "env": "environment variables", "ha": "high availability",
		"ttl": "lifetime", "now": "immediate deletion", "delta": "size change",
		"rename": "a new name", "root": "root as the owner",
	}
	withoutUnit := strings.TrimSuffix(strings.TrimSuffix(key, "_ms"), "_percent")
	return cmp.Or(words[key], strings.ReplaceAll(withoutUnit, "_", " "))
}

// isEmpty reports whether a JSON value is false, "", {} or [].
func isEmpty(value any) bool {
	return slices.Contains([]string{"false", "", "map[]", "[]"}, fmt.Sprint(value))
}

// plainKeys are the parameters, other than settings, whose texts and fields cannot hold a secret.
var plainKeys = strings.Fields(`since interface
	host to mode state role project path target snapshot grace ttl ports
	kind pools prefix first last gateway addresses containers hosts at source revoke_networks placement project_links
	delta reserve defaults maxima keep policy automation`)

// formatValue returns the JSON value of a parameter as exact text with its unit, unless it may be secret.
func formatValue(key string, value any) (_ string, known bool) {
	if on, ok := value.(bool); ok {
		return map[bool]string{true: "on", false: "off"}[on], true
	}
	if s := setting.Find(key); s != nil {
		if s.Kind.Verbatim || s.Key == "description" || s.Key == "labels" {
			return "", false
		}
		raw, _ := json.Marshal(value) // it was JSON
		if text, err := s.Kind.Describe(raw); err == nil {
			return text, true
		}
	}
	if n, ok := value.(json.Number); ok && key != "password" {
		return formatNumber(key, n), true
	}
	if !slices.Contains(plainKeys, key) {
		return "", false
	}
	return formatPlain(key, value), true
}

// formatPlain formats the value of one of plainKeys. It leaves out the fields that may be secret.
func formatPlain(key string, value any) string {
	var parts []string
	switch value := value.(type) {
	case []any:
		for _, element := range value {
			parts = append(parts, formatPlain(key, element))
		}
	case map[string]any:
		for _, field := range slices.Sorted(maps.Keys(value)) {
			text, known := formatValue(field, value[field])
			if n, isNumber := value[field].(json.Number); isNumber && key == "reserve" {
				text = formatNumber("reserve_"+field, n)
			} else if key == "delta" {
				text = "by " + text
			}
			if known && text != "" {
				parts = append(parts, label(field)+" "+text)
			}
		}
		if key != "delta" {
			return "(" + strings.Join(parts, ", ") + ")"
		}
	default:
		return fmt.Sprint(value)
	}
	return cmp.Or(strings.Join(parts, ", "), "none")
}

// formatNumber adds the unit that the end of a parameter's name implies.
func formatNumber(key string, number json.Number) string {
	n, err := number.Int64()
	if err != nil {
		return number.String()
	}
	switch key[strings.LastIndex(key, "_")+1:] {
	case "size", "delta", "ram", "disk", "guaranteed", "backups":
		return setting.ExactSize(n)
	case "rate", "network":
		return cluster.BitRate(n).String()
	case "ms":
		return (time.Duration(n) * time.Millisecond).String()
	case "cpu":
		return cluster.Cores(n)
	case "percent", "imbalance", "gain", "spare":
		return number.String() + "%"
	}
	return number.String()
}

// enumerate returns "a, b and c".
func enumerate(phrases []string) string {
	last := len(phrases) - 1
	if last < 1 {
		return strings.Join(phrases, "")
	}
	return strings.Join(phrases[:last], ", ") + " and " + phrases[last]
}
