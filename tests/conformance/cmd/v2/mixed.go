package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/members"
)

// mixed writes through the only member with the v2 API. The other members, of etcd 3.7, must have the same history.
func mixed(j *harness.Judge) error {
	cluster := &members.Cluster{Dir: j.Temp("mixed")}
	if err := os.MkdirAll(cluster.Dir, 0o755); err != nil {
		return err
	}
	defer cluster.End()
	for i, release := range []string{"3.7", harness.Ours, "3.7"} {
		member, err := members.New(cluster.Dir, fmt.Sprintf("m%d", i), release)
		if err != nil {
			return err
		}
		if release == harness.Ours {
			member.Flags = append(member.Flags, "--enable-v2", "--quota-backend-bytes=16000000")
		}
		cluster.Append(member)
	}
	if err := cluster.StartAll(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), harness.Patience)
	defer cancel()
	ours := &server{etcd: &harness.Etcd{Endpoint: cluster.Members()[1].Client}}
	for _, r := range []request{
		form("PUT", "/a/b", "value=1"),
		form("PUT", "/a/b", "value=2&prevValue=1"),
		form("PUT", "/a/d", "dir=true&ttl=1"),
		form("PUT", "/a/t", "value=1&ttl=1"),
		form("POST", "/a/q", "value=1"),
		form("DELETE", "/a/q", ""),
		{method: "DELETE", path: "/v2/keys/a/q", query: "recursive=true"},
		// Both nodes have expired afterwards, whichever member leads.
		{method: "GET", path: "/v2/keys/a/d", query: "wait=true&waitIndex=5"},
		{method: "GET", path: "/v2/keys/a/t", query: "wait=true&waitIndex=6"},
	} {
		response, err := ours.send(ctx, r)
		if err != nil {
			return err
		}
		answer, err := ours.read(response, true)
		if err != nil {
			return err
		}
		isRefused := r.method == "DELETE" && r.query == ""
		if (answer.Status >= 300) != isRefused {
			return fmt.Errorf("%+v: %+v", r, answer)
		}
		if r.method == "GET" && !strings.Contains(fmt.Sprint(answer.Body), "action:expire") {
			return fmt.Errorf("%+v: %+v", r, answer)
		}
	}
	// These writes exceed twice a sixteenth of the quota, so the member compacts the history of all three.
	for range 25 {
		response, err := ours.send(ctx, form("PUT", "/large", "value="+strings.Repeat("x", 100_000)))
		if err != nil {
			return err
		}
		response.Body.Close()
	}
	for _, member := range cluster.Members() {
		err := member.Calmly(func(ctx context.Context, c *clientv3.Client) error {
			if _, err := c.Get(ctx, "/a/b", clientv3.WithRev(2)); !errors.Is(err, rpctypes.ErrCompacted) {
				return fmt.Errorf("%s has not compacted: %v", member, err)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return cluster.SameHistory()
}
