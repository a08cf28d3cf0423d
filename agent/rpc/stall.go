package rpc

import (
	"io"
	"net/http"
	"time"
)

// StallTimeout is how long a transfer that others wait for may be without progress.
const StallTimeout = 10 * time.Minute

// Interruptible returns the controller for a handler that sets read deadlines, and makes its response the last one on
// the connection. Call it before the response begins.
//
// If a read deadline passes after the end of the body, the HTTP/1 server of Go 1.26 cancels the context of the
// connection, but keeps the connection open. Every later request on it would begin with a canceled context.
func Interruptible(w http.ResponseWriter, r *http.Request) *http.ResponseController {
	if r.ProtoMajor == 1 {
		w.Header().Set("Connection", "close")
	}
	return http.NewResponseController(w)
}

// LimitStalls returns a handler in which a read of the request's body fails after a timeout.
func LimitStalls(timeout time.Duration, next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		limited := *r
		limited.Body = timedBody{r.Body, r, Interruptible(w, r), timeout}
		next(w, &limited)
	}
}

// InterruptRead makes a blocked read of a request's body fail, in a handler of LimitStalls.
func InterruptRead(r *http.Request) {
	if b, ok := r.Body.(timedBody); ok {
		_ = b.control.SetReadDeadline(time.Now())
	}
}

type timedBody struct {
	io.ReadCloser
	request *http.Request
	control *http.ResponseController
	timeout time.Duration
}

func (b timedBody) Read(p []byte) (int, error) {
	_ = b.control.SetReadDeadline(time.Now().Add(b.timeout)) // without deadlines, only the client can end a stall
	defer b.control.SetReadDeadline(time.Time{})
	if err := b.request.Context().Err(); err != nil { // the deadline has replaced that of a revocation
		return 0, err
	}
	return b.ReadCloser.Read(p)
}
