package waits

import (
	"context"
	"errors"
	"os"
)

// A wait that ptrace interrupts cannot be continued on this architecture, so no thread is interrupted; see Thaw.

func injectUserfaultfd(int) (*os.File, error) { return nil, errors.ErrUnsupported }

func settle(context.Context, []thread) error { return errors.ErrUnsupported }
