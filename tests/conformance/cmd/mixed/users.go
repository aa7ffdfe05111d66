package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc/metadata"

	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/members"
)

type call = func(context.Context, *clientv3.Client) error

// usersAgree enables authentication, and changes users and permissions at different members. All members must
// allow the same requests and have the same auth revision. Authentication is off afterwards.
func usersAgree(c *members.Cluster) error {
	all := c.Members()
	changes := []call{
		func(ctx context.Context, cl *clientv3.Client) error { return second(cl.UserAdd(ctx, "root", "p")) },
		func(ctx context.Context, cl *clientv3.Client) error {
			return second(cl.UserGrantRole(ctx, "root", "root"))
		},
		func(ctx context.Context, cl *clientv3.Client) error { return second(cl.UserAdd(ctx, "ann", "p")) },
		func(ctx context.Context, cl *clientv3.Client) error { return second(cl.RoleAdd(ctx, "r")) },
		func(ctx context.Context, cl *clientv3.Client) error { return second(cl.UserGrantRole(ctx, "ann", "r")) },
		func(ctx context.Context, cl *clientv3.Client) error { return second(cl.AuthEnable(ctx)) },
	}
	for i, change := range changes {
		if err := all[i%len(all)].With(harness.Patience, change); err != nil {
			return fmt.Errorf("change %d at %s: %w", i, all[i%len(all)], err)
		}
	}
	// Several ranges begin at the same key. Their order follows from an unstable sort. Go before 1.19, which built this
	// release of etcd 3.5, sorts only short lists like later versions.
	grants := 20
	if slices.ContainsFunc(all, func(m *members.Member) bool { return m.Release == "3.5" }) {
		grants = 6
	}
	for i := range grants {
		key, end := fmt.Sprintf("a%d", i%5), fmt.Sprintf("b%d", i)
		grant := func(ctx context.Context, cl *clientv3.Client) error {
			return second(cl.RoleGrantPermission(ctx, "r", key, end, clientv3.PermissionType(clientv3.PermReadWrite)))
		}
		if err := as(all[i%len(all)], "root", grant); err != nil {
			return fmt.Errorf("grant %d at %s: %w", i, all[i%len(all)], err)
		}
	}
	states := make([]string, len(all))
	for i, m := range all {
		allowed := as(m, "ann", func(ctx context.Context, cl *clientv3.Client) error { return second(cl.Put(ctx, "a5", "v")) })
		denied := as(m, "ann", func(ctx context.Context, cl *clientv3.Client) error { return second(cl.Put(ctx, "x", "v")) })
		if allowed != nil || !errors.Is(denied, rpctypes.ErrPermissionDenied) {
			return fmt.Errorf("%s answers %v and %v", m, allowed, denied)
		}
		err := as(m, "root", func(ctx context.Context, cl *clientv3.Client) error {
			status, err := cl.AuthStatus(ctx)
			if err != nil {
				return err
			}
			role, err := cl.RoleGet(ctx, "r")
			if err == nil {
				states[i] = fmt.Sprint(status.AuthRevision, role.Perm)
			}
			return err
		})
		if err != nil {
			return fmt.Errorf("state of %s: %w", m, err)
		}
		if states[i] != states[0] {
			return fmt.Errorf("%s has %s, %s has %s", m, states[i], all[0], states[0])
		}
	}
	for _, issuer := range all {
		for _, other := range all {
			// This release of etcd 3.5 accepts only its own form of tokens.
			if other.Release == harness.Ours || issuer.Release == harness.Ours && other.Release != "3.5" {
				if err := tokenIsValid(issuer, other); err != nil {
					return fmt.Errorf("a token of %s at %s: %w", issuer, other, err)
				}
			}
		}
	}
	return disableAuth(all)
}

// disableAuth turns authentication off, and waits until each member has applied that. Until then, a member refuses a new watch.
func disableAuth(all []*members.Member) error {
	disable := func(ctx context.Context, cl *clientv3.Client) error { return second(cl.AuthDisable(ctx)) }
	if err := as(all[0], "root", disable); err != nil {
		return err
	}
	read := func(ctx context.Context, cl *clientv3.Client) error { return second(cl.Get(ctx, "x")) }
	for _, m := range all {
		if err := members.Retry(harness.Patience, func() error { return m.Calmly(read) }); err != nil {
			return fmt.Errorf("a read without a user at %s: %w", m, err)
		}
	}
	return nil
}

// tokenIsValid logs in at one member, and reads with that token at another one.
func tokenIsValid(issuer, other *members.Member) error {
	var token string
	err := issuer.With(harness.Patience, func(ctx context.Context, cl *clientv3.Client) error {
		login, err := cl.Authenticate(ctx, "ann", "p")
		if err == nil {
			token = login.Token
		}
		return err
	})
	if err != nil {
		return err
	}
	// etcd may refuse a token until it has applied its login. It has done so after this later login.
	if err := as(other, "ann", func(context.Context, *clientv3.Client) error { return nil }); err != nil {
		return err
	}
	return other.With(harness.Patience, func(ctx context.Context, cl *clientv3.Client) error {
		ctx = metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, token)
		return second(etcdserverpb.NewKVClient(cl.ActiveConnection()).Range(ctx, &etcdserverpb.RangeRequest{Key: []byte("a5")}))
	})
}

// second drops the first result of a call.
func second[T any](_ T, err error) error { return err }

// as calls a member as a user with the password "p".
func as(m *members.Member, user string, do call) error {
	ctx, cancel := context.WithTimeout(context.Background(), harness.Patience)
	defer cancel()
	client, err := clientv3.New(clientv3.Config{
		Context: ctx, Endpoints: []string{m.Client}, Username: user, Password: "p", DialTimeout: harness.Patience,
		Logger: zap.NewNop(),
	})
	if err != nil {
		return err
	}
	defer client.Close()
	return do(ctx, client)
}
