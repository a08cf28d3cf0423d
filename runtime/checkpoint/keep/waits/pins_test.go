package waits

import "testing"

func TestUnknownWaitChannelProvesNothing(t *testing.T) {
	for wchan, want := range map[string]bool{
		"do_epoll_wait": true, "0": false, "handle_userfault": false, "request_wait_answer": false,
	} {
		if got := waitsWithoutPins(wchan); got != want {
			t.Errorf("a thread in %q holds no pins: %v, want %v", wchan, got, want)
		}
	}
}
