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

func TestOnlyABusyRepetitionWithoutTheFindingIsPlayedAgain(t *testing.T) {
	open := []verdict.Finding{{Rule: playable}}
	plays := func(r verdict.Result) (n int) {
		repeat(open, func() verdict.Result { n++; return r })
		return n
	}
	require.Equal(t, []int{1, 2, 1}, []int{plays(verdict.Result{}), plays(verdict.Result{Busy: 1}), plays(verdict.Result{Busy: 1, New: open})})
}

func TestARepetitionThatCannotBePlayedGetsASecondAttempt(t *testing.T) {
	plays := 0
	repeat([]verdict.Finding{{}}, func() verdict.Result { plays++; return verdict.Result{New: []verdict.Finding{{Rule: playable}}} })
	require.Equal(t, 2, plays)
}
