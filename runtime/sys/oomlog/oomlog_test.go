package oomlog

import (
	"slices"
	"testing"
)

func TestParse(t *testing.T) {
	const (
		summary = "oom-kill:constraint=CONSTRAINT_MEMCG,nodemask=(null),cpuset=1,mems_allowed=0,"
		sizes   = " total-vm:4kB, anon-rss:4kB, file-rss:0kB, shmem-rss:0kB, UID:7 pgtables:4kB oom_score_adj:0\n"
	)
	log := Log{root: "/here", Next: 2}
	var got []Kill
	for _, message := range []string{
		"3,1,0,-;Out of memory: Killed process 1 (reported)" + sizes,
		"6,2,0,-;" + summary + "oom_memcg=/here/vz/1,task_memcg=/here/vz/1/a,task=dd,pid=5,uid=7\n",
		"3,3,0,-;Memory cgroup out of memory: Killed process 5 (dd)" + sizes,
		"3,4,0,-;Memory cgroup out of memory: Killed process 6 (a) b UID:9 )" + sizes,
		"11,5,0,-;Out of memory: Killed process 7 (forged)" + sizes,
		"3,6,0,-;Out of memory: Killed process 8 (global)" + sizes,
		"6,7,0,-;" + summary + "global_oom,task_memcg=/there/vz/1,task=dd,pid=9,uid=7\n",
		"3,8,0,-;Out of memory: Killed process 9 (elsewhere)" + sizes,
	} {
		if kill, found := log.parse([]byte(message)); found {
			got = append(got, kill)
		}
	}
	want := []Kill{{"dd", 7, "/here/vz/1"}, {"a) b UID:9 ", 7, "/here/vz/1"}, {"global", 7, ""}}
	if !slices.Equal(got, want) {
		t.Errorf("got %+v", got)
	}
}
