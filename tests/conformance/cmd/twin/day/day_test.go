package day

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func parse(t *testing.T, text string) Day {
	d, err := Parse(7, strings.Fields(text))
	require.NoError(t, err)
	return d
}

func TestDrawnDaysAreValidAndRepeatFromSeedAndText(t *testing.T) {
	for seed := range uint64(2000) {
		d := Draw(seed)
		require.Equal(t, d, Draw(seed))
		parsed, err := Parse(seed, d.Items())
		require.NoError(t, err, d)
		require.Equal(t, d, parsed)
		require.Contains(t, []int{2, 3}, len(d.Events))
		require.Contains(t, []int{2, 3}, len(d.Clients))
	}
}

func TestEventsWithADurationOverlap(t *testing.T) {
	for seed := range uint64(500) {
		for _, lasting := range Draw(seed).Events {
			for _, other := range Draw(seed).Events {
				require.True(t, lasting.From == lasting.To || other.From < lasting.To, Draw(seed))
			}
		}
	}
}

func TestTwoHundredSeedsDrawEveryItem(t *testing.T) {
	var all string
	for seed := range uint64(200) {
		all += " " + Draw(seed).String()
	}
	wanted := []string{"members=1", "members=5", "etcd=", "rtt=200ms", "sync=300ms", ":slow", ":paused", "kill@abc", "rot@s"}
	for _, o := range options {
		wanted = append(wanted, " "+string(o.option)+" ")
	}
	for kind := range traits {
		wanted = append(wanted, " "+string(kind)+"@")
	}
	for _, text := range slices.Concat(wanted, texts(clientKinds)) {
		require.True(t, strings.Contains(all, text), text)
	}
}

func TestASettingIsMoreFrequentNextToItsEvents(t *testing.T) {
	for option, kinds := range reacts {
		days, withOption := map[bool]float64{}, map[bool]float64{}
		for seed := range uint64(1000) {
			d := Draw(seed)
			matters := d.Hit(kinds...) != ""
			if days[matters]++; d.Has(option) {
				withOption[matters]++
			}
		}
		require.Greater(t, withOption[true]/days[true], withOption[false]/days[false]+0.05, option)
	}
}

func TestBadItemsAreRefusedWithTheirCause(t *testing.T) {
	for text, cause := range map[string]string{
		"flood@a:4s":                   "unknown",
		"members=2":                    "1, 3 or 5",
		"rtt=far":                      "rtt=far",
		"sync=-1s":                     "negative",
		"etcd=abc":                     "not all",
		"json:quick":                   "fast, slow or paused",
		"json@d":                       "one of the members abc",
		"json json@a":                  "one client of a kind",
		"kill@a:4s":                    "write it like kill@a:4s-14s",
		"wipe@a:4s-9s":                 "write it like wipe@a:4s",
		"kill@a:9s-4s":                 "begin and end",
		"cut@ca:4s-9s":                 "two of abc",
		"members=1 wipe@a:4s":          "several members",
		"etcd=a clock-ahead@a:4s-9s":   "runs Stanchion",
		"standby":                      "needs a backup",
		"wipe@a:4s rot@b:4s":           "majority",
		"kill@a:4s-9s kill@abc:5s-9s":  "once",
		"defrag@abc:4s snapshot@a:4s":  "one runbook",
		"restore@abc:4s old-rot@a:10s": "undo the damage",
		"backup power-cut@abc:4s":      "would keep the writes",
	} {
		_, err := Parse(0, strings.Fields(text))
		require.ErrorContains(t, err, cause, text)
	}
}

// shrink shrinks a day in all widths. It fails if all items of any one of the causes are left.
func shrink(t *testing.T, text string, causes ...string) (results []string) {
	for width := 1; width <= 4; width++ {
		results = append(results, Shrink(parse(t, text), width, func(days []Day) (failed []bool) {
			require.LessOrEqual(t, len(days), width)
			for _, d := range days {
				require.NoError(t, d.Check())
				require.EqualValues(t, 7, d.Seed)
				lacks := func(item string) bool { return !slices.Contains(d.Items(), item) }
				failed = append(failed, slices.ContainsFunc(causes, func(cause string) bool {
					return !slices.ContainsFunc(strings.Fields(cause), lacks)
				}))
			}
			return failed
		}).String())
	}
	return slices.Compact(results)
}

func TestShrinkingKeepsOnlyTheCause(t *testing.T) {
	const d = "members=5 rtt=200ms tls backup standby leases@a json:slow kill@e:4s-9s rot@s:5s"
	require.Equal(t, []string{"rtt=200ms leases@a"}, shrink(t, d, "rtt=200ms leases@a"))
	require.Equal(t, []string{""}, shrink(t, d, ""))
}

func TestShrinkingKeepsWhatTheCauseNeeds(t *testing.T) {
	const d = "members=5 tls backup standby kill@e:4s-9s rot@s:5s"
	require.Equal(t, []string{"members=5 kill@e:4s-9s"}, shrink(t, d, "kill@e:4s-9s"))
	require.Equal(t, []string{"backup standby rot@s:5s"}, shrink(t, d, "rot@s:5s"))
}

func TestShrinkingKeepsOneOfTwoCauses(t *testing.T) {
	require.Equal(t, []string{"users"}, shrink(t, "tls users scrub", "tls", "users"))
}

func TestADayHasNoOmittedEvents(t *testing.T) {
	for seed := range uint64(500) {
		d := Draw(seed, Sicknesses...)
		require.Empty(t, d.Hit(Sicknesses...), d)
		require.GreaterOrEqual(t, len(d.Events), 2, d)
	}
}
