package api

import "github.com/vzcluster/vzcluster/cluster"

// ConvertAll applies a constructor such as NewContainer to each record. It never returns nil, so that an empty list is
// encoded as [].
func ConvertAll[R, T any](records []*R, convert func(*R) T) []T {
	out := make([]T, len(records))
	for i, r := range records {
		out[i] = convert(r)
	}
	return out
}

// Duration is a length of time in a request or a response.
type Duration = cluster.Duration
