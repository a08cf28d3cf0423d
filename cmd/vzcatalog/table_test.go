package main

import (
	"testing"
	"time"
)

func TestMergeRows(t *testing.T) {
	const start = "# Page\n\n## Results\n\nText.\n\n" + tableHead
	const end = "\n## Results between virtual machines\n\n" + tableHead + "| b | 0 | Passes | - | - |\n"
	const page = start + "| b | 0 | Passes | - | - |\n| D | 0 | Passes | - | - |\n| e | 0 | Passes | - | - |\n" + end
	results := []result{
		{
			program: program{Title: "C"}, version: "1.2~rc+dfsg",
			downtime: 340 * time.Millisecond, wake: 2 * time.Second, relaxed: []string{"PrivateUsers"},
			outcomes: map[step]outcome{
				setupStep: passed, migrationStep: passed, sleepStep: passed, snapshotStep: passed,
			},
		},
		{program: program{Title: "b"}, version: "2", outcomes: map[step]outcome{setupStep: passed, sleepStep: failed}},
		{program: program{Title: "D"}, outcomes: map[step]outcome{setupStep: unavailable}},
		{
			program: program{Title: "a", Refused: map[step]string{sleepStep: "FUSE"}}, version: "3",
			outcomes: map[step]outcome{
				setupStep: passed, migrationStep: passed, sleepStep: refused,
				snapshotStep: passed, failoverStep: passed,
			},
		},
	}
	const want = start +
		"| a | 3 | sleep **refused**: FUSE | - | - |\n" +
		"| b | 2 | **Fails** in the sleep | - | - |\n" +
		"| C | 1.2 | Passes; runs without `PrivateUsers`; failover not run | 0.3 s | 2.0 s |\n" +
		"| D | 0 | Passes | - | - |\n| e | 0 | Passes | - | - |\n" + end
	if got, err := mergeRows(page, sharedKernelSection, results); got != want || err != nil {
		t.Errorf("got %v and\n%s\nwant\n%s", err, got, want)
	}
	if _, err := mergeRows("# Page\n", sharedKernelSection, results); err == nil {
		t.Error("a page without a table is accepted")
	}
}
