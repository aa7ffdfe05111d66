package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"stanchion.invalid/conformance/cmd/twin/verdict"
)

func TestAFailedPlayIsJudgedOnlyWithACertainFinding(t *testing.T) {
	findings := []verdict.Finding{{}, {Rule: playable}, {Rule: verdict.Rule{IsCertain: true}}}
	for n, expected := range []bool{false, false, true, false} {
		require.Equal(t, expected, isUnplayed(verdict.Result{New: findings[:n]}), n)
	}
}
