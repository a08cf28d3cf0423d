package migrate

// background is a step that goes on beside others; nil: it has not begun.
type background chan error

func begin(step func() error) background {
	b := make(background, 1)
	go func() { b <- step() }()
	return b
}

// wait returns when the step has ended, if it was begun.
func (b *background) wait() error {
	if *b == nil {
		return nil
	}
	err := <-*b
	*b = nil
	return err
}

// ended says that it was begun, and that wait would not wait.
func (b *background) ended() bool { return len(*b) > 0 }
