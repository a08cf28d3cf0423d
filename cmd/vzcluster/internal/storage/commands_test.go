package storage

import (
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
)

func newAgent(t *testing.T, answers map[api.Route]any) *clitest.Agent {
	t.Helper()
	return clitest.NewAgent(t, answers, Commands)
}
