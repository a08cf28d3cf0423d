package backup

import (
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

func TestManualBackupsCountEachTemplateOnce(t *testing.T) {
	stored := []Entry{
		{Backup: cluster.Backup{Bytes: 1, Digest: "a", TemplateBytes: 100}},
		{Backup: cluster.Backup{Bytes: 2, Digest: "a", TemplateBytes: 100}},
		{Backup: cluster.Backup{Bytes: 4, Digest: "b", TemplateBytes: 200}},
		{Backup: cluster.Backup{Bytes: 8, Digest: "c", TemplateBytes: 400, Schedule: "nightly"}},
	}
	if count, bytes := manualBackups(state.NewState(), "acme", stored); count != 3 || bytes != 307 {
		t.Errorf("%d backups with %d bytes, want 3 with 307", count, bytes)
	}
}
