package socketpair

import (
	"errors"
	"io"
	"testing"

	"golang.org/x/sys/unix"
)

func TestOurSocketReadsUntilTheirsIsClosed(t *testing.T) {
	ours, theirs, err := New(unix.SOCK_STREAM)
	if err != nil {
		t.Fatal(err)
	}
	defer ours.Close()

	_, err = theirs.WriteString("hello")
	if err := errors.Join(err, theirs.Close()); err != nil {
		t.Fatal(err)
	}
	if got, err := io.ReadAll(ours); err != nil || string(got) != "hello" {
		t.Errorf("got %q, %v", got, err)
	}
}
