package main

import (
	"context"
	"fmt"
	"os"
	"reflect"
	"strings"

	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/members"
)

// memberLists compares the lists of members and machines. Both clusters run one after the other with the same addresses,
// so their members have the same ids. Each member has two client URLs, whose order differs from that of the members.
func memberLists(j *harness.Judge) error {
	var founders []*members.Member
	for i := range 3 {
		member, err := members.New("", fmt.Sprintf("m%d", i), "3.4")
		if err != nil {
			return err
		}
		founders = append(founders, member)
	}
	var lists [2][]answer
	for i, release := range []string{"3.4", harness.Ours} {
		var err error
		if lists[i], err = listsOf(j.Temp("members-"+release), release, founders); err != nil {
			return err
		}
	}
	if !reflect.DeepEqual(lists[0], lists[1]) {
		return fmt.Errorf("\n  etcd %+v\n  ours %+v", lists[0], lists[1])
	}
	return nil
}

// listsOf starts a cluster and returns the answers of all its members.
func listsOf(dir, release string, founders []*members.Member) ([]answer, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	cluster := &members.Cluster{Dir: dir}
	defer cluster.End()
	for _, founder := range founders {
		member := founder.Heir(release)
		member.Dir = dir + "/" + member.Name
		urls := strings.Replace(member.Client, "127.0.0.1", "localhost", 1) + "," + member.Client
		member.Flags = []string{"--enable-v2", "--advertise-client-urls=" + urls}
		cluster.Append(member)
	}
	if err := cluster.StartAll(); err != nil {
		return nil, err
	}
	var answers []answer
	for _, member := range cluster.Members() {
		// After this read, the member knows the URLs of all others.
		if err := member.AwaitReady(); err != nil {
			return nil, err
		}
		asked := &server{etcd: &harness.Etcd{Endpoint: member.Client}}
		for _, path := range []string{"/v2/members", "/v2/machines"} {
			response, err := asked.send(context.Background(), request{method: "GET", path: path})
			if err != nil {
				return nil, err
			}
			listed, err := asked.read(response, true)
			if err != nil {
				return nil, err
			}
			answers = append(answers, listed)
		}
	}
	return answers, nil
}
