package gotest

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"stanchion.invalid/conformance/internal/harness"
)

func TestASuiteFailsWithoutANetworkNamespace(t *testing.T) {
	self, err := os.Executable()
	require.NoError(t, err)
	// This path has no `unshare`.
	t.Setenv("PATH", t.TempDir())
	require.ErrorContains(t, RunAll(&harness.Judge{}, "SUITE_SECONDS", nil, Suite{Program: self}), "cannot create a network namespace")
}
