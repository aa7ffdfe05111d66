package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"stanchion.invalid/conformance/cmd/twin/day"
)

func TestARunWithTimesMustJudgeHalfOfItsTime(t *testing.T) {
	var c coverage
	c.add(0)
	c.add(day.Length)
	require.NoError(t, c.check(true))
	c.add(day.Length * 3 / 4)
	require.Equal(t, "judged 41 % of the time of 3 days", c.String())
	require.Error(t, c.check(true))
	require.NoError(t, c.check(false))
}
