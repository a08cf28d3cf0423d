package rpc

import "context"

// Policy restricts the body and the response of one request. ReadJSON and JSON apply it.
type Policy interface {
	// CheckRequest returns an error if the caller may not send the decoded body, which is a pointer.
	CheckRequest(body any) error
	// FilterResponse returns what the caller may see of a handler's result.
	FilterResponse(value any, err error) (any, error)
}

type policyKey struct{}

// WithPolicy returns a copy of ctx that carries p.
func WithPolicy(ctx context.Context, p Policy) context.Context {
	return context.WithValue(ctx, policyKey{}, p)
}

// PolicyOf returns the policy of the request that ctx belongs to. Without one, everything is allowed.
func PolicyOf(ctx context.Context) Policy {
	if p, ok := ctx.Value(policyKey{}).(Policy); ok {
		return p
	}
	return unrestricted{}
}

type unrestricted struct{}

func (unrestricted) CheckRequest(any) error                           { return nil }
func (unrestricted) FilterResponse(value any, err error) (any, error) { return value, err }

// FilterError returns what the caller may see of err. A handler that does not respond through JSON must call it.
func FilterError(ctx context.Context, err error) error {
	_, err = PolicyOf(ctx).FilterResponse(nil, err)
	return err
}
