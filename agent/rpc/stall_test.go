package rpc

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"
)

func TestInterruptionSparesTheNextRequest(t *testing.T) {
	server := httptest.NewServer(LimitStalls(time.Hour, func(_ http.ResponseWriter, r *http.Request) {
		if err := r.Context().Err(); err != nil {
			t.Errorf("the request begins with: %v", err)
		}
		InterruptRead(r)
		<-r.Context().Done()
	}))
	defer server.Close()
	for range 2 {
		res, err := server.Client().Get(server.URL)
		if err != nil {
			t.Fatal(err)
		}
		res.Body.Close()
	}
}
