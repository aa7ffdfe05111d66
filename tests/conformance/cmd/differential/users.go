package main

import (
	"context"
	"fmt"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	grpcmeta "google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
)

// Rounds with authentication. Users, roles and permissions change at random, and each request comes from a
// random user. Both members must allow and refuse the same requests.

const (
	authService = "/etcdserverpb.Auth/"
	// anonymous is the sender of requests without a token.
	anonymous = "-"
	root      = "root"
)

// users is the generator's copy of the members' users.
type users struct {
	enabled bool
	// passwords by user name; empty for users without a password.
	passwords map[string]string
}

var (
	userNames = []string{root, "u1", "u2", "u3", "u4", ""}
	roleNames = []string{root, "r1", "r2", "r3", "r4", ""}
)

// withToken adds the token of the request's user.
func (p *pair) withToken(ctx context.Context, side int, r request) context.Context {
	if r.as == "" || r.as == anonymous {
		return ctx
	}
	token, ok := p.tokens[side][r.as]
	if !ok {
		token = "unknown.1"
	}
	return grpcmeta.AppendToOutgoingContext(ctx, "token", token)
}

// keepTokens stores the tokens of a login and equalizes the responses.
func (p *pair) keepTokens(r request, answers [2]answer) {
	login, ok := r.message.(*pb.AuthenticateRequest)
	if !ok {
		return
	}
	for side, a := range answers {
		if a.status.Code() != codes.OK {
			continue
		}
		response := a.messages[0].(*pb.AuthenticateResponse)
		if p.tokens[side] == nil {
			p.tokens[side] = map[string]string{}
		}
		p.tokens[side][login.Name] = response.Token
		response.Token = "token"
	}
}

// prepareUsers creates the first users and roles, and enables authentication.
func (r *round) prepareUsers(ctx context.Context) {
	change := func(method string, m proto.Message) { r.ask(ctx, request{path: authService + method, message: m}) }
	for _, name := range []string{root, "u1", "u2", "u3"} {
		change("UserAdd", &pb.AuthUserAddRequest{Name: name, Password: "p"})
	}
	change("UserGrantRole", &pb.AuthUserGrantRoleRequest{User: root, Role: root})
	for _, name := range []string{"r1", "r2", "r3"} {
		change("RoleAdd", &pb.AuthRoleAddRequest{Name: name})
		change("UserGrantRole", &pb.AuthUserGrantRoleRequest{User: "u" + name[1:], Role: name})
	}
	for _, g := range []*pb.AuthRoleGrantPermissionRequest{
		{Name: "r1", Perm: &authpb.Permission{PermType: authpb.READWRITE, Key: []byte("k"), RangeEnd: []byte("l")}},
		{Name: "r2", Perm: &authpb.Permission{PermType: authpb.READ, Key: []byte{0}, RangeEnd: []byte{0}}},
	} {
		change("RoleGrantPermission", g)
	}
	change("AuthEnable", &pb.AuthEnableRequest{})
	r.logIn(ctx, root)
}

func (r *round) logIn(ctx context.Context, name string) {
	login := &pb.AuthenticateRequest{Name: name, Password: r.gen.users.passwords[name]}
	r.ask(ctx, request{path: authService + "Authenticate", message: login})
}

// learnUsers applies the accepted changes to the generator's copy.
func (r *round) learnUsers(ctx context.Context, q request, a answer) {
	u := r.gen.users
	if a.status.Code() == codes.Unauthenticated && q.as != anonymous {
		if _, known := u.passwords[q.as]; known && (q.as == root || r.gen.chance(3)) {
			r.logIn(ctx, q.as)
		}
		return
	}
	if a.status.Code() != codes.OK {
		return
	}
	switch m := q.message.(type) {
	case *pb.AuthEnableRequest:
		u.enabled = true
	case *pb.AuthDisableRequest:
		u.enabled = false
	case *pb.AuthUserAddRequest:
		if !m.GetOptions().GetNoPassword() {
			u.passwords[m.Name] = m.Password
		}
	case *pb.AuthUserChangePasswordRequest:
		if _, known := u.passwords[m.Name]; known {
			u.passwords[m.Name] = m.Password
		}
	case *pb.AuthUserDeleteRequest:
		delete(u.passwords, m.Name)
	}
}

// sender chooses the user of a request.
func (g *generator) sender(q request) string {
	switch q.message.(type) {
	case *pb.AuthDisableRequest, *pb.AuthEnableRequest:
		return root
	}
	switch n := g.rng.IntN(20); {
	case n < 5:
		return root
	case n == 5:
		return anonymous
	}
	return pick(g, "u1", "u1", "u2", "u2", "u3", "u4")
}

// permission returns a mostly valid permission for keys that requests use.
func (g *generator) permission() *authpb.Permission {
	key := g.key()
	return &authpb.Permission{PermType: authpb.Permission_Type(g.rng.IntN(3)), Key: key, RangeEnd: g.rangeEnd(key)}
}

// userChange changes or lists users, roles or permissions.
func (g *generator) userChange() request {
	user, role := pick(g, userNames...), pick(g, roleNames...)
	if user == root && !g.users.enabled {
		user = "u1" // without root, authentication would stay off
	}
	at := func(method string, m proto.Message) request { return request{path: authService + method, message: m} }
	switch n := g.rng.IntN(100); {
	case n < 8:
		m := &pb.AuthUserAddRequest{Name: user, Password: pick(g, "p", "q")}
		if g.chance(5) {
			m.Password, m.Options = "", &authpb.UserAddOptions{NoPassword: true}
		}
		return at("UserAdd", m)
	case n < 12:
		return at("UserDelete", &pb.AuthUserDeleteRequest{Name: user})
	case n < 15:
		return at("UserChangePassword", &pb.AuthUserChangePasswordRequest{Name: user, Password: pick(g, "p", "q")})
	case n < 25:
		return at("UserGrantRole", &pb.AuthUserGrantRoleRequest{User: user, Role: role})
	case n < 29:
		return at("UserRevokeRole", &pb.AuthUserRevokeRoleRequest{Name: user, Role: role})
	case n < 35:
		return at("RoleAdd", &pb.AuthRoleAddRequest{Name: role})
	case n < 37:
		return at("RoleDelete", &pb.AuthRoleDeleteRequest{Role: role})
	case n < 60:
		m := &pb.AuthRoleGrantPermissionRequest{Name: role, Perm: g.permission()}
		if g.chance(30) {
			m.Perm = nil
		}
		return at("RoleGrantPermission", m)
	case n < 70:
		p := g.permission()
		return at("RoleRevokePermission", &pb.AuthRoleRevokePermissionRequest{Role: role, Key: p.Key, RangeEnd: p.RangeEnd})
	case n < 75:
		return at("UserGet", &pb.AuthUserGetRequest{Name: user})
	case n < 80:
		return at("RoleGet", &pb.AuthRoleGetRequest{Role: role})
	case n < 83:
		return at("UserList", &pb.AuthUserListRequest{})
	case n < 86:
		return at("RoleList", &pb.AuthRoleListRequest{})
	case n < 90:
		return at("AuthStatus", &pb.AuthStatusRequest{})
	case n < 91:
		return at("AuthDisable", &pb.AuthDisableRequest{})
	}
	return at("Authenticate", &pb.AuthenticateRequest{Name: user, Password: pick(g, g.users.passwords[user], "wrong", "")})
}

// userStep performs one step of a round with users.
func (g *generator) userStep() request {
	if !g.users.enabled && g.chance(4) {
		return request{path: authService + "AuthEnable", message: &pb.AuthEnableRequest{}, as: root}
	}
	if g.chance(6) {
		q := g.userChange()
		q.as = g.sender(q)
		if g.chance(2) {
			q.as = root
		}
		return q
	}
	q := g.step()
	q.as = g.sender(q)
	switch q.path {
	case "/v3lockpb.Lock/Lock", "/v3electionpb.Election/Campaign":
		// etcd leaves a lock's queue without the caller's token, so a refused wait leaves a key behind.
		q.as = root
	}
	return q
}

// compareUsers compares all users and roles.
func (r *round) compareUsers(ctx context.Context) {
	for _, name := range userNames {
		r.ask(ctx, request{path: authService + "UserGet", message: &pb.AuthUserGetRequest{Name: name}})
	}
	for _, name := range roleNames {
		r.ask(ctx, request{path: authService + "RoleGet", message: &pb.AuthRoleGetRequest{Role: name}})
	}
	answers := r.ask(ctx, request{path: authService + "AuthStatus", message: &pb.AuthStatusRequest{}})
	if answers[theirs].status.Code() != codes.OK {
		r.report(fmt.Errorf("the auth revisions cannot be compared: %s", answers[theirs]))
	}
}
