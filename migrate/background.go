package migrate

// background is a step that runs concurrently. It is nil until the step starts.
type background chan error

func startBackground(step func() error) background {
	b := make(background, 1)
	go func() { b <- step() }()
	return b
}

// wait returns the step's result. It returns nil if the step has not started or was already waited for.
func (b *background) wait() error {
	if *b == nil {
		return nil
	}
	err := <-*b
	*b = nil
	return err
}
