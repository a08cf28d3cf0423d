package agenttest

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
)

// WaitTimeout limits how long a test waits for a condition.
const WaitTimeout = 20 * time.Second

// Must stops the test if err is not nil.
func Must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// WantError checks that err has a code, and that its text contains each of says.
func WantError(t *testing.T, err error, code api.Code, says ...string) {
	t.Helper()
	if err == nil || api.CodeOf(err) != code {
		t.Errorf("got error %v (code %s), want code %s", err, api.CodeOf(err), code)
	}
	for _, s := range says {
		if err != nil && !strings.Contains(err.Error(), s) {
			t.Errorf("%q does not say %q", err, s)
		}
	}
}

// Eventually polls check until it succeeds. After WaitTimeout it stops the test with the last error.
func Eventually(t *testing.T, what string, check func() error) {
	t.Helper()
	var err error
	for end := time.Now().Add(WaitTimeout); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		if err = check(); err == nil {
			return
		}
	}
	t.Fatalf("%s: %v", what, err)
}

// WaitUntil is Eventually for a condition that has nothing to report.
func WaitUntil(t *testing.T, what string, cond func() bool) {
	t.Helper()
	Eventually(t, what, func() error {
		if !cond() {
			return errors.New("not yet")
		}
		return nil
	})
}
