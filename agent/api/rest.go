package api

import (
	"fmt"
	"net/http"
	"net/url"
	"reflect"
)

// Success returns the status and the Location header, if any, of a response to the request for u that carries value. An
// operation that a request has started and that has not ended gives 202.
func (r Route) Success(u *url.URL, value any) (status int, location string) {
	if op, ok := value.(Operation); ok && r.Method() != http.MethodGet && op.ID != "" {
		if !op.Final() || r.Has(RunsTask) {
			return http.StatusAccepted, RouteOperation.With(op.ID).Path()
		}
	}
	if !r.Has(Creates) {
		return http.StatusOK, ""
	}
	if c, ok := value.(Container); ok {
		return http.StatusCreated, RouteContainer.With(c.ID).Path()
	}
	if v := reflect.Indirect(reflect.ValueOf(value)); v.Kind() == reflect.Struct {
		for _, key := range []string{"ID", "Name"} {
			if f := v.FieldByName(key); f.IsValid() {
				// The query selects the project.
				element := url.URL{Path: u.Path + "/" + fmt.Sprint(f), RawQuery: u.RawQuery}
				return http.StatusCreated, element.String()
			}
		}
	}
	return http.StatusCreated, ""
}

// Headers of a create that can be retried.
const (
	HeaderIdempotencyKey = "Idempotency-Key"
	HeaderReplayed       = "Idempotent-Replayed" // "true" if the response repeats an earlier result
)
