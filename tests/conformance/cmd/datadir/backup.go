package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"stanchion.invalid/conformance/internal/harness"
)

// skipped is the number of revisions that a restore skips by default.
const skipped = 1_000_000_000

// restored restores a past state from the archive of a member with --backup-to. etcd 3.7 must start on it and show the
// same keys, leases, hash and users.
func restored(j *harness.Judge) error {
	archive := j.Temp("archive")
	if err := os.MkdirAll(archive, 0o700); err != nil {
		return err
	}
	e, err := start(harness.Ours, j.Temp("archived"), "--backup-to="+archive)
	if err != nil {
		return err
	}
	defer e.Kill()
	if err := awaitBase(archive); err != nil {
		return err
	}
	c, err := e.Client()
	if err != nil {
		return err
	}
	defer c.Close()
	if err := addUsers(c); err != nil {
		return err
	}
	h := harness.NewHistory(9)
	if err := h.Write(context.Background(), c, 300); err != nil {
		return err
	}
	// The state of a revision is the one directly after its write.
	err = harness.Again(context.Background(), func(ctx context.Context) error {
		_, err := c.Put(ctx, "last", "value")
		return err
	})
	if err != nil {
		return err
	}
	expected, err := harness.ReadState(e)
	if err != nil {
		return err
	}
	if err := h.Write(context.Background(), c, 60); err != nil {
		return err
	}
	if err := e.Stop(); err != nil {
		return err
	}

	whole, bumped := j.Temp("restored"), j.Temp("restored-later")
	for dir, bump := range map[string]int{whole: 0, bumped: skipped} {
		_, err := harness.Output(nil, harness.Binary(), "util", "restore", "--from", archive, "--data-dir", dir,
			"--at", fmt.Sprint(expected.Revision), "--bump-revision", fmt.Sprint(bump))
		if err != nil {
			return err
		}
	}
	found, err := under37(whole)
	if err == nil {
		err = expected.Differs(found)
	}
	j.Check(err, "etcd 3.7 shows the state of revision %d that ours restored from its archive", expected.Revision)
	found, err = under37(bumped)
	if err == nil && (found.Revision < skipped || !slices.Equal(found.Pairs, expected.Pairs) ||
		!slices.Equal(found.Leases, expected.Leases)) {
		err = fmt.Errorf("revision %d, %d keys and leases %v; expected %d keys and leases %v",
			found.Revision, len(found.Pairs), found.Leases, len(expected.Pairs), expected.Leases)
	}
	j.Check(err, "and the same keys and leases after the revisions that a restore skips")
	return nil
}

// awaitBase waits until states of the archive can be restored.
func awaitBase(archive string) error {
	deadline := time.Now().Add(harness.Patience)
	for {
		out, err := harness.Output(nil, harness.Binary(), "util", "backup", "list", "--from", archive, "-w", "json")
		if err == nil && strings.Contains(string(out), "last_revision") {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("no base after %s: %s %v", harness.Patience, out, err)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// addUsers adds root, and a user who may only read the key "last".
func addUsers(c *clientv3.Client) error {
	ctx, cancel := context.WithTimeout(context.Background(), harness.Patience)
	defer cancel()
	for name, roles := range map[string]string{"root": "root", "ann": "reader"} {
		if _, err := c.RoleAdd(ctx, roles); err != nil {
			return err
		}
		if _, err := c.UserAdd(ctx, name, "password of "+name); err != nil {
			return err
		}
		if _, err := c.UserGrantRole(ctx, name, roles); err != nil {
			return err
		}
	}
	_, err := c.RoleGrantPermission(ctx, "reader", "last", "", clientv3.PermissionType(clientv3.PermRead))
	return err
}

// under37 starts etcd 3.7 on a restored directory and reads its state. Then the users log in with their passwords.
func under37(dir string) (harness.State, error) {
	e, err := start("3.7", dir)
	if err != nil {
		return harness.State{}, err
	}
	defer e.Kill()
	state, err := harness.ReadState(e)
	if err != nil {
		return state, err
	}
	c, err := e.Client()
	if err != nil {
		return state, err
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(context.Background(), harness.Patience)
	defer cancel()
	if _, err := c.AuthEnable(ctx); err != nil {
		return state, err
	}
	ann, err := clientv3.New(clientv3.Config{
		Context: ctx, Endpoints: []string{e.Endpoint}, Username: "ann", Password: "password of ann",
		DialTimeout: harness.Patience,
	})
	if err != nil {
		return state, fmt.Errorf("log in: %w", err)
	}
	defer ann.Close()
	if _, err := ann.Get(ctx, "last"); err != nil {
		return state, fmt.Errorf("read with permission: %w", err)
	}
	if _, err := ann.Get(ctx, "key/000"); !errors.Is(err, rpctypes.ErrPermissionDenied) {
		return state, fmt.Errorf("read without permission: %v", err)
	}
	return state, nil
}
