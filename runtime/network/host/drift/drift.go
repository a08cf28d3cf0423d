// Package drift holds what all kinds of kernel objects share in the reconciler of the host's network. A kind has a
// value for its desired state, and a comparison that reads the kernel, changes nothing, and returns a Difference for
// each object that is wrong. The same comparison makes an object for the first time and repairs it. A request of the
// agent applies its differences before it returns, so a difference that is found at any other time is a repair.
//
// The one rule for callers: apply a difference only under the lock under which it was found.
package drift

import (
	"errors"
	"fmt"
)

// The problems that every kind of object can have.
const (
	Missing  = "is missing"
	Changed  = "was changed"
	Unwanted = "should not exist"
)

// Difference is a kernel object that is not as desired.
type Difference struct {
	Object     string // its kind and name, which identify it: "interface vzx7"
	Problem    string // continues the sentence that Object begins: "is missing"
	Containers []int  // the CTIDs that depend on it; nil: all that depend on the compared part of the network
	// Apply makes the object as desired. Differences that one transaction removes share a sync.OnceValue.
	Apply func() error
}

// Refuse returns the Apply of a difference that the agent must not or cannot remove. The advice says what to do.
func Refuse(advice string) func() error { return func() error { return errors.New(advice) } }

// Apply applies the result of a comparison in order. It continues after a failure.
func Apply(all []Difference, err error) error {
	for _, d := range all {
		if failed := d.Apply(); failed != nil {
			err = errors.Join(err, fmt.Errorf("%s %s: %w", d.Object, d.Problem, failed))
		}
	}
	return err
}
