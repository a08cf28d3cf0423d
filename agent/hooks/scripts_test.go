package hooks

import (
	"context"
	"io"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func TestRunScript(t *testing.T) {
	run := func(ctx context.Context, args []string, out io.Writer) (int, error) {
		return runOnHost(ctx, args, []string{"VEID=101"}, out)
	}
	for says, s := range map[string]cluster.Script{
		"": {Text: "[ $VEID = 101 ] && [ $0 = mount ]"},
		"the mount script failed with exit code 3; it printed: not today": {Text: "echo not today >&2; exit 3"},
		"the mount script was killed after 100ms; it printed: begun": {
			Text: "echo begun; sleep 100 & wait", TimeMS: 100,
		},
		"failed to run the mount script: fork/exec /no/such/sh": {Text: "#!/no/such/sh\n"},
	} {
		err := runScript(t.Context(), s, "mount", run)
		if err == nil && says != "" || err != nil && (says == "" || !strings.HasPrefix(err.Error(), says)) {
			t.Errorf("%q: %v, want %q", s.Text, err, says)
		}
	}
}
