package pace

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// wait returns how long it takes to get a turn, which it ends at once.
func wait(ctx context.Context, q *Queue) time.Duration {
	start := time.Now()
	q.Turn(ctx)()
	return time.Since(start)
}

func TestTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, ctx := New(), t.Context()
		want := func(when string, ctx context.Context, q *Queue, d time.Duration) {
			t.Helper()
			if got := wait(ctx, q); got != d {
				t.Errorf("%s, a turn came after %v, want %v", when, got, d)
			}
		}
		p.Starts.Turn(ctx)
		want("before Slow", ctx, p.Starts, 0)

		if !p.Slow(time.Minute) || p.Slow(time.Minute) {
			t.Error("only the first Slow must report a change")
		}
		time.AfterFunc(time.Second, p.Starts.Turn(ctx))
		want("in another queue", ctx, p.Copies, 0)
		want("behind a short turn", ctx, p.Starts, time.Second)

		stuck := p.Starts.Turn(ctx)
		want("behind a turn that is not ended", ctx, p.Starts, p.Starts.longest)
		p.Starts.Turn(ctx)
		stuck()
		limited, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		want("after the end of an expired turn", limited, p.Starts, time.Second)

		time.Sleep(time.Minute)
		p.Starts.Turn(ctx)
		want("after the slow time", ctx, p.Starts, 0)
	})
}

func TestYield(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := New()
		time.AfterFunc(1450*time.Millisecond, p.Starts.Urgent())
		for _, want := range []time.Duration{time.Second, 500 * time.Millisecond, 0} {
			start := time.Now()
			if p.Copies.Yield(t.Context()); time.Since(start) != want {
				t.Errorf("Yield took %v, want %v", time.Since(start), want)
			}
		}
	})
}

func TestStreamHasNoTurnWhileItWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := New()
		p.Slow(time.Hour)
		from, to := io.Pipe()
		go io.Copy(io.Discard, p.Transfers.Reader(t.Context(), from))
		defer to.Close()
		io.WriteString(to, "data")
		synctest.Wait()
		if d := wait(t.Context(), p.Transfers); d != 0 {
			t.Errorf("a reader without data delayed other work by %v", d)
		}
	})
}

func TestHandlerWorksInTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, recorded := New(), httptest.NewRecorder()
		p.Slow(time.Hour)
		q := p.Transfers
		q.Handler(func(w http.ResponseWriter, r *http.Request) {
			data := make([]byte, 2)
			if r.Body.Read(data); wait(t.Context(), q) == 0 {
				t.Error("the handler has no turn after a read")
			}
			if w.Write(data); wait(t.Context(), q) == 0 {
				t.Error("the handler has no turn after a write")
			}
			io.Copy(w, r.Body)
			w.Write([]byte("!"))
			if err := http.NewResponseController(w).Flush(); err != nil {
				t.Error(err)
			}
		})(recorded, httptest.NewRequest("PUT", "/", strings.NewReader("data")))
		if d := wait(t.Context(), q); d != 0 || recorded.Body.String() != "data!" {
			t.Errorf("the handler sent %q, and kept its turn for %v", recorded.Body, d)
		}
	})
}
