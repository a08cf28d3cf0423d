package cluster

import (
	"errors"
	"fmt"

	"github.com/vzcluster/vzcluster/runtime/sys/formatversion"
)

// The kinds of error, for errors.Is. The message of a returned error is complete without them.
var (
	ErrNotFound = errors.New("not found")
	ErrConflict = errors.New("conflict")        // a name, CTID, address or digest is taken
	ErrNoFit    = errors.New("does not fit")    // the host lacks capacity or accepts no containers
	ErrQuota    = errors.New("quota exceeded")  // the project would grow beyond a quota
	ErrInvalid  = errors.New("invalid")         // the request is invalid in any state
	ErrStale    = errors.New("stale")           // the owner, generation or operation has changed
	ErrLocked   = errors.New("locked")          // an operation is in progress
	ErrToken    = errors.New("token not valid") // unknown, used or expired
	ErrNewer    = formatversion.ErrNewer        // data or a request for which an agent is too old
)

// refusal is an error message for the user that wraps its kind.
type refusal struct {
	kind error
	text string
}

func (r *refusal) Error() string { return r.text }
func (r *refusal) Unwrap() error { return r.kind }

// Refuse returns an error with the formatted message that matches kind in errors.Is.
func Refuse(kind error, message string, args ...any) error {
	return &refusal{kind, fmt.Sprintf(message, args...)}
}
