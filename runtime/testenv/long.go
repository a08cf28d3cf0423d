package testenv

import (
	"os"
	"regexp"
	"strconv"
	"sync"
	"testing"
	"time"
)

// DurationVariable is the environment variable that Duration reads. A test sets it to limit a test in a child process.
const DurationVariable = "VZCLUSTER_TEST_DURATION"

// SeedVariable is the environment variable that Seed reads.
const SeedVariable = "VZCLUSTER_TEST_SEED"

// Long reports whether this is a long run. It adds the tests, cases and repetitions that `make test-all` leaves out.
func Long() bool { return os.Getenv("VZCLUSTER_TEST_LONG") == "1" }

// NeedLong skips the test unless this is a long run. An ordinary test must cover the feature too.
func NeedLong(t testing.TB) {
	t.Helper()
	if !Long() {
		t.Skip("only `make test-long` runs this")
	}
}

// Duration returns how long a campaign may last: VZCLUSTER_TEST_DURATION, such as 5m, or else usual.
func Duration(t testing.TB, usual time.Duration) time.Duration {
	t.Helper()
	return variable(t, DurationVariable, usual, time.ParseDuration)
}

// randomSeed is the same for all tests of a process, so that one value repeats the run.
var randomSeed = sync.OnceValue(func() uint64 { return uint64(time.Now().Unix()) })

// Seed returns and logs the seed for the random choices of a test. It is VZCLUSTER_TEST_SEED if that is set. Otherwise
// it is random in a long run, and 1 in any other, so that a failure points to the change under test.
func Seed(t testing.TB) uint64 {
	t.Helper()
	usual := uint64(1)
	if Long() {
		usual = randomSeed()
	}
	parse := func(text string) (uint64, error) { return strconv.ParseUint(text, 10, 64) }
	seed := variable(t, SeedVariable, usual, parse)
	t.Logf("%s=%d", SeedVariable, seed)
	return seed
}

// Only returns the expression VZCLUSTER_TEST_ONLY, which matches everything by default. It selects cases that are not
// subtests, such as the faults of a campaign.
func Only(t testing.TB) *regexp.Regexp {
	t.Helper()
	return variable(t, "VZCLUSTER_TEST_ONLY", regexp.MustCompile(""), regexp.Compile)
}

func variable[T any](t testing.TB, name string, usual T, parse func(string) (T, error)) T {
	t.Helper()
	text := os.Getenv(name)
	if text == "" {
		return usual
	}
	value, err := parse(text)
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return value
}
