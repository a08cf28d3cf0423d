package view

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// NotificationTargets lists notification targets.
func NotificationTargets(list []api.NotificationTarget) View {
	v := View{
		Header:      []string{"NAME", "KIND", "TO", "TOPICS", "PROBLEMS", "LAST DELIVERY", "STATUS", "SERVER"},
		WideColumns: 1, Optional: []string{"TOPICS", "LAST DELIVERY", "TO"}, CutLast: true,
	}
	for _, t := range list {
		topics := strings.Join(Strings(t.Topics, func(topic cluster.Topic) string { return string(topic) }), ",")
		if slices.Equal(t.Topics, cluster.DefaultTopics()) {
			topics = "default"
		}
		status := "ok"
		if t.Error != "" {
			status = "FAILED: " + t.Error
		} else if t.Delivered.IsZero() {
			status = "nothing to report yet"
		}
		v.Names = append(v.Names, t.Name)
		v.Rows = append(v.Rows, []string{
			t.Name, t.Kind, cmp.Or(strings.Join(t.To, ", "), "-"), topics, strconv.Itoa(len(t.Problems)),
			Time(t.Delivered), status, cmp.Or(t.Server, "-"),
		})
	}
	return v
}
