package main

import (
	"strings"
	"sync"

	"google.golang.org/grpc/codes"
)

// difference is an allowed difference: its condition and its reason.
type difference struct {
	name   string
	reason string
	holds  func(r request, etcd, ours answer) bool
}

// allowedDifferences is the complete list, apart from the defects of etcd in defects.go. Every other
// difference is a failure.
var allowedDifferences = []difference{
	{progressBesideCompacted, "ours answers a progress request although a watcher of the stream was told that it is compacted; " +
		"etcd is silent until the client has cancelled that watcher, too", func(request, answer, answer) bool { return false }},
	{invalidPath, "HTTP/2 forbids a path without a leading slash; our library resets its stream, and etcd answers Unimplemented",
		func(request, answer, answer) bool { return false }},
	{noAuthority, "ours serves a call without an authority, because it cannot tell that from the empty one of some Go clients",
		func(request, answer, answer) bool { return false }},
	{earlyHeaders, "ours sends the headers of a stream at once, so they name gzip also if no message follows",
		func(request, answer, answer) bool { return false }},
	{"form first", "etcd looks at the URLs of a new member before it looks at the caller, ours at the caller first",
		func(r request, etcd, ours answer) bool {
			return r.as != "" && r.path == "/etcdserverpb.Cluster/MemberAdd" &&
				etcd.status.Message() == "etcdserver: given member URLs are invalid" && ours.status.Code() != codes.OK
		}},
	{"wire types", "a known field in another wire type is taken by Go for an unknown field, and is refused by ours as damaged",
		func(r request, _, ours answer) bool {
			return r.raw != nil && ours.status.Code() == codes.Internal &&
				strings.Contains(ours.status.Message(), "invalid wire type")
		}},
	{"member twice", "a member's id is a hash of its URLs and the current second, so the refusal of a URL that is taken " +
		"depends on whether a new second has begun",
		func(r request, etcd, ours answer) bool {
			return r.path == "/etcdserverpb.Cluster/MemberAdd" && isTaken(etcd) && isTaken(ours)
		}},
}

// isTaken returns whether a response refuses a new member because of its id or URLs.
func isTaken(a answer) bool {
	text := a.status.Message()
	return text == "etcdserver: member ID already exist" || text == "etcdserver: Peer URLs already exists"
}

// progressBesideCompacted is detected by comparing streams, not by a single response.
const progressBesideCompacted = "progress"

// The scenario "odd calls" detects these.
const (
	invalidPath  = "invalid path"
	noAuthority  = "no authority"
	earlyHeaders = "early headers"
)

var (
	allowedCount = map[string]int{}
	allowedLock  sync.Mutex
)

// allowed returns the name of the difference that explains two responses, and counts it.
func allowed(r request, etcd, ours answer) string {
	for _, d := range allowedDifferences {
		if d.holds(r, etcd, ours) {
			count(d.name)
			return d.name
		}
	}
	return ""
}

func count(name string) {
	allowedLock.Lock()
	defer allowedLock.Unlock()
	allowedCount[name]++
}
