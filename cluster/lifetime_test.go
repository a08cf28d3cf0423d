package cluster

import (
	"testing"
	"time"
)

func TestParseMoment(t *testing.T) {
	now := time.Date(2030, 1, 31, 12, 0, 0, 5, time.FixedZone("east", 3600))
	for text, want := range map[string]Moment{
		"never":                "",
		"4h":                   "2030-01-31T15:00:01Z",
		"2d":                   "2030-02-02T11:00:01Z",
		"2030-01-31 17:00":     "2030-01-31T16:00:00Z",
		"2030-01-31T17:00:00Z": "2030-01-31T17:00:00Z",
	} {
		if got, err := ParseMoment(text, now); got != want || err != nil {
			t.Errorf("%s: got %q, %v; want %q", text, got, err, want)
		}
	}
	for _, text := range []string{"0s", "-1h", "2030-01-31 11:59", "friday", "2030-01-31"} {
		if got, err := ParseMoment(text, now); err == nil {
			t.Errorf("%s: got %q", text, got)
		}
	}
}

func TestOrderOfTheTrashIgnoresAWrongClock(t *testing.T) {
	var first, second Container
	first.Trashed = time.Now().AddDate(1, 0, 0)
	second.Trashed = time.Now()
	second.TrashedTick = 1
	if first.TrashedAfter(&second) || !second.TrashedAfter(&first) {
		t.Error("the container with the future date counts as the later one")
	}
}
