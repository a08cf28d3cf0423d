package testenv

import (
	"os"
	"regexp"
	"strconv"
	"testing"
	"time"
)

// DurationVariable is the environment variable that Duration reads. A test sets it to limit a test in a child process.
const DurationVariable = "VZCLUSTER_TEST_DURATION"

// Long reports whether this is a long run. It adds the tests, cases and repetitions that `make test` leaves out.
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

// Seed returns and logs the seed for the random choices of a test: VZCLUSTER_TEST_SEED, or else usual.
func Seed(t testing.TB, usual uint64) uint64 {
	t.Helper()
	const name = "VZCLUSTER_TEST_SEED"
	seed := variable(t, name, usual, func(text string) (uint64, error) { return strconv.ParseUint(text, 10, 64) })
	t.Logf("%s=%d", name, seed)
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
