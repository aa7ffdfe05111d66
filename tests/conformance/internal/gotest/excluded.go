package gotest

import (
	"regexp"
	"strings"
)

const (
	failpoints = "it needs the failpoints of a special build of etcd"
	internals  = "it looks for log lines, metrics or file content of the Go program"
	passwords  = "it creates a user with an empty password, which our tool refuses"
	unsteady   = "it sometimes fails with etcd, too"
	v2         = "it looks for traces of the v2 API"
)

// Excluded contains etcd's end-to-end tests and cases that do not apply, with the reasons.
var Excluded = map[string]string{
	"TestAuthority": internals,
	"TestBreakConsistentIndexNewerThanSnapshot":     internals,
	"TestCtlV3AuthCertCN":                           passwords,
	"TestCtlV3AuthCertCNAndUsername":                passwords,
	"TestDefragNoSpace":                             failpoints,
	"TestEtcdPeerLocalAddr":                         "it connects to an address outside of the machine",
	"TestFailoverOnDefrag":                          failpoints,
	"TestIssue20271":                                failpoints,
	"TestLeaseRevoke_ClientSwitchToOtherMember":     failpoints,
	"TestLeaseRevoke_IgnoreOldLeader":               failpoints,
	"TestLeaseRevokeDuringRenew":                    failpoints,
	"TestMixVersionsSnapshotByMockingPartition":     internals,
	"TestNoMetricsMissing":                          internals,
	"TestReproduce17780":                            failpoints,
	"TestReproduce19406":                            failpoints,
	"TestResumeCompactionOnTombstone":               failpoints,
	"TestSnapDBDirSyncErrorRecovery":                failpoints,
	"TestSnapDBReceiveCrashWindow":                  failpoints,
	"TestSnapshotCatchupEntriesFlag":                internals,
	"TestV2DeprecationEnforceDefaultValue":          v2,
	"TestV2DeprecationNotYet":                       "it expects a refusal of a value that starts etcd 3.5",
	"TestV2DeprecationSnapshotMatches":              v2,
	"TestWatchDelayForEvent":                        unsteady,
	"TestWatchDelayForManualProgressNotification":   unsteady,
	"TestWatchDelayForPeriodicProgressNotification": unsteady,

	"TestEtcdDeprecatedFlags/v2-deprecation": "it expects a warning that the flag is ignored, but Stanchion applies the flag",

	"TestHTTPHealthHandler/overloaded_server_slow_apply":                  failpoints,
	"TestHTTPHealthHandler/raft_loop_deadlock":                            failpoints,
	"TestHTTPHealthHandler/slow_buffer_write_back_with_auth_enabled":      failpoints,
	"TestHTTPLivezReadyzHandler/overloaded_server_slow_apply":             failpoints,
	"TestHTTPLivezReadyzHandler/raft_loop_deadlock":                       failpoints,
	"TestHTTPLivezReadyzHandler/slow_buffer_write_back_with_auth_enabled": failpoints,

	"TestUserAdd_Simple/NoTLS/no_password_without_noPassword_set":                 passwords,
	"TestUserAdd_Simple/PeerTLS_and_ClientTLS/no_password_without_noPassword_set": passwords,
}

// Skip returns the pattern that omits excluded tests and cases.
func Skip() string {
	var patterns []string
	for name := range Excluded {
		var parts []string
		for part := range strings.SplitSeq(name, "/") {
			parts = append(parts, "^"+regexp.QuoteMeta(part)+"$")
		}
		patterns = append(patterns, strings.Join(parts, "/"))
	}
	return strings.Join(patterns, "|")
}
