package play

import (
	"testing"

	"github.com/stretchr/testify/require"

	"stanchion.invalid/conformance/cmd/twin/record"
)

func TestTheCauseOfAnExitNeedNotBeTheLastLine(t *testing.T) {
	for _, cause := range []string{`"msg":"fatal: raft"}`, `"signal":"removed from the cluster"`, "thread panicked at log.rs\nno entry"} {
		require.Equal(t, cause, causeOfExit("started\n"+cause+"\nstopped\n"))
	}
	require.Equal(t, "stopped", causeOfExit("started\nstopped\n"))
}

func TestLateOutputIsNoFailureOfACommand(t *testing.T) {
	p := &play{cluster: &cluster{}}
	require.NoError(t, execute(p.command(t.Context(), "", "sh", "-c", "sleep 2 &")))
	require.Error(t, execute(p.command(t.Context(), "", "sh", "-c", "exit 1")))
}

func TestAWatcherMustSeeEachWriteOnceAndInOrder(t *testing.T) {
	first, second, third := write{2, "k", 1}, write{3, "k", 2}, write{4, "k", 3}
	acknowledged := []entry{{write: first}, {write: third}}
	for problem, w := range map[string]*watcher{
		"follows":                 {next: 5, events: []write{first, third, third}},
		"follows that of k at re": {next: 4, events: []write{first, third, second}},
		"k at revision 2 without": {next: 5, events: []write{third}, skipped: []gap{{first: 1, last: 1}}},
		"k at revision 4 without": {next: 5, events: []write{first, {4, "k", 9}}},
	} {
		require.ErrorContains(t, w.check(acknowledged), problem)
	}
	for _, w := range []*watcher{
		{next: 5, events: []write{first, second, third}},
		{next: 3, events: []write{first}},
		{next: 5, events: []write{third}, skipped: []gap{{first: 1, last: 3}}},
	} {
		require.NoError(t, w.check(acknowledged))
	}
}

func TestTheCommandsOfARemedyAreFound(t *testing.T) {
	const remove, recovery = "ETCDCTL_USER=root stanchion ctl member remove 1f", "stanchion util recover --data-dir DIR --from ARCHIVE"
	for text, expected := range map[string]remedy{
		"stanchion ctl compact 7; stanchion ctl alarm disarm":                   {script: "stanchion ctl compact 7; stanchion ctl alarm disarm"},
		"on its machine: systemctl start it. If it is lost for good: " + remove: {script: remove, onlyIfLost: true},
		"stop it, and run: " + recovery + " # it prints a plan":                 {script: recovery, recovers: true},
		"start the missing members. If none is missing, replace the member":     {replacesMember: true},
		"remove no member, because it may have the right data":                  {comparesSides: true},
		"see what takes the space (stanchion ctl du), or raise the quota":       {},
		"stanchion ctl member add NAME --peer-urls=http://HOST:2380":            {},
		"check the load, and watch: stanchion ctl endpoint status":              {},
		"on both machines: timedatectl set-ntp true":                            {},
	} {
		require.Equal(t, expected, readRemedy(text), text)
	}
}

func TestOnlyALostMemberMayBeRemoved(t *testing.T) {
	p := &play{founders: map[string]string{"1a": "a", "1b": "b"}}
	for text, isHarmful := range map[string]bool{
		"if it is lost for good: stanchion ctl member remove 1b": false,
		"if it is lost for good: stanchion ctl member remove 1a": true,
		"stanchion ctl member remove 1b":                         true,
		"replace the member":                                     true,
		"stanchion ctl del --prefix /":                           true,
	} {
		require.Equal(t, isHarmful, p.isHarmful(record.Advice{Subject: "b", Remedy: text}), text)
	}
}
