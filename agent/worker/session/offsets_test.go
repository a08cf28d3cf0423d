package session

import (
	"errors"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/runtime"
)

func TestLostOutputIsReportedAgain(t *testing.T) {
	var p offsetTable
	must(t, p.begin(api.Exec{Session: "s"}))
	p.count("s", 0, 4)
	mayReconnect := api.Exec{Session: "s", Attach: true, Got: 4}
	if err := p.begin(mayReconnect); !errors.Is(err, runtime.ErrInUse) {
		t.Errorf("a user comes back while more may go out to his old connection: %v", err)
	}
	p.count("s", 0, 6)
	p.end("s", true)
	for range 2 { // the first answer may not reach the user
		if err := p.begin(mayReconnect); !errors.Is(err, errDataLost) {
			t.Errorf("6 bytes are missing, and nobody says so: %v", err)
		}
	}
}
