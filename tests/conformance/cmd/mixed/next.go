package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/members"
)

// next is the release after the one that Stanchion follows. A cluster keeps the older version while it has a member of Stanchion.
const next = "3.8"

// directoryOfNext lets Stanchion take over a directory of the next release after a downgrade, and gives it back. The `.snap`
// files are deleted before each start, because that release does not need them any more.
func directoryOfNext(j *harness.Judge) error {
	dir := j.Temp("directory", "data")
	history := harness.NewHistory(harness.Seed())
	// turn runs a release on the directory. It must find the state that the previous one has left.
	var left *harness.State
	turn := func(release string, then func(*harness.Etcd) error) error {
		files, _ := filepath.Glob(filepath.Join(dir, "member", "snap", "*.snap"))
		for _, file := range files {
			if err := os.Remove(file); err != nil {
				return err
			}
		}
		member, err := harness.Start(release, dir, "--snapshot-count=20")
		if err != nil {
			return err
		}
		defer member.Kill()
		if left != nil {
			found, err := harness.ReadState(member)
			j.Check(errors.Join(err, left.Differs(found)), "%s continues on the directory without %d .snap files", release, len(files))
		}
		client, err := member.Client()
		if err != nil {
			return err
		}
		defer client.Close()
		if err := errors.Join(history.Write(context.Background(), client, 100), then(member)); err != nil {
			return err
		}
		state, err := harness.ReadState(member)
		left = &state
		return errors.Join(err, member.Stop())
	}
	nothing := func(*harness.Etcd) error { return nil }

	if err := turn(next, func(member *harness.Etcd) error { return awaitStorage(member, next) }); err != nil {
		return err
	}
	ours, err := harness.Start(harness.Ours, dir)
	if err == nil {
		ours.Kill()
		err = errors.New("it starts")
	} else if strings.Contains(err.Error(), "downgrade") {
		err = nil
	}
	j.Check(err, "a directory with the version %s is refused, and the message names the downgrade", next)
	if err := turn(next, downgrade); err != nil {
		return err
	}
	if err := turn(harness.Ours, nothing); err != nil {
		return err
	}
	return turn(next, nothing)
}

func downgrade(member *harness.Etcd) error {
	_, err := harness.Output(nil, harness.Tool("3.7", "etcdctl"), "--endpoints="+member.Endpoint, "--command-timeout=60s",
		"downgrade", "enable", "3.7")
	if err != nil {
		return err
	}
	return awaitStorage(member, "3.7")
}

// awaitStorage waits until the files of a member have the version of a release.
func awaitStorage(member *harness.Etcd, release string) error {
	client, err := member.Client()
	if err != nil {
		return err
	}
	defer client.Close()
	return members.Retry(harness.Patience, func() error {
		status, err := client.Status(context.Background(), member.Endpoint)
		if err == nil && status.StorageVersion != release+".0" {
			err = fmt.Errorf("the storage version is %q instead of %s", status.StorageVersion, release)
		}
		return err
	})
}
