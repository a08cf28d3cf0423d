package rpc

import (
	"errors"
	"fmt"
	"net/http/httptest"
	"testing"
)

func TestCausesReachTheOtherAgent(t *testing.T) {
	send := func(err error) error {
		w := httptest.NewRecorder()
		Respond(w, nil, err)
		return ReadError(w.Result())
	}
	for name, cause := range causes {
		if got := send(fmt.Errorf("a step: %w", cause)); !errors.Is(got, cause) {
			t.Errorf("%s was lost: %#v", name, got)
		}
		if got := send(errors.New(cause.Error())); errors.Is(got, cause) {
			t.Errorf("%s was taken from the text", name)
		}
	}
}
