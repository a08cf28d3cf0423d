package taskinfo

import "golang.org/x/sys/unix"

var cpuSettings = []Setting{
	{
		Name: "tagged addresses (PR_SET_TAGGED_ADDR_CTRL)", word: wordThreadFlags,
		Call: prctl(unix.PR_SET_TAGGED_ADDR_CTRL, unix.PR_TAGGED_ADDR_ENABLE),
	},
}
