package filediff

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strconv"
	"testing"

	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
)

func TestOneComparisonForEachProject(t *testing.T) {
	projects := map[int]string{101: "a", 102: "a", 103: "b"}
	find := func(_ context.Context, id int) (*cluster.Container, error) {
		return &cluster.Container{ID: id, Project: projects[id]}, nil
	}
	sv := &Service{}
	expect := func(id int, confined bool, want int, meanwhile func()) {
		t.Helper()
		ctx := rpc.WithCaller(t.Context(), rpc.Caller{Confined: confined})
		r := httptest.NewRequestWithContext(ctx, http.MethodGet, "/", nil)
		r.SetPathValue("id", strconv.Itoa(id))
		w := httptest.NewRecorder()
		sv.inTurn(find, func(http.ResponseWriter, *http.Request) { meanwhile() })(w, r)
		if w.Code != want {
			t.Errorf("container %d, confined %v: the status is %d, want %d", id, confined, w.Code, want)
		}
	}
	nothing := func() {}
	expect(101, true, http.StatusOK, func() {
		expect(102, true, http.StatusConflict, nothing)
		expect(101, true, http.StatusConflict, nothing)
		expect(103, true, http.StatusOK, nothing)
		expect(101, false, http.StatusOK, nothing)
	})
	expect(102, true, http.StatusOK, nothing)
}
