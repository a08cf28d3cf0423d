package blockcopy

import "context"

// TurnFunc returns when the caller may work on a batch of data. The caller then calls done.
type TurnFunc func(context.Context) (done func())

type turnKey struct{}

// WithTurns returns a context with which a copy takes a turn for each batch that it reads. A Follower takes none once
// it may pause the writers. A nil function makes nothing wait.
func WithTurns(ctx context.Context, turn TurnFunc) context.Context {
	return context.WithValue(ctx, turnKey{}, turn)
}

func takeTurn(ctx context.Context) (done func()) {
	if turn, _ := ctx.Value(turnKey{}).(TurnFunc); turn != nil {
		return turn(ctx)
	}
	return func() {}
}
