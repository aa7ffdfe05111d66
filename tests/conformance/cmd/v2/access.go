package main

import (
	"context"
	"encoding/base64"
	"fmt"
	"math/rand/v2"
	"net/http"

	"stanchion.invalid/conformance/internal/harness"
)

// guarded is the number of random requests with access control. etcd spends 50 ms on each password.
const guarded = 400

// as returns the header with a user's name and password.
func as(name, password string) string {
	return "Basic " + base64.StdEncoding.EncodeToString([]byte(name+":"+password))
}

var root = as("root", "secret")

func manage(method, path, body string) request {
	return request{method: method, path: "/v2/auth/" + path, kind: "application/json", body: body, authorization: root}
}

// access compares the management of users and roles, and then random requests of users.
func access(p *pair) error {
	err := p.all(
		manage("GET", "enable", ""),
		manage("PUT", "enable", ""),
		manage("DELETE", "enable", ""),
		manage("POST", "enable", ""),
		manage("GET", "users", ""),
		manage("GET", "users/", ""),
		manage("POST", "users", ""),
		manage("GET", "roles", ""),
		manage("GET", "roles/root", ""),
		manage("GET", "roles/none", ""),
		manage("GET", "users/none", ""),
		manage("DELETE", "roles/none", ""),
		manage("DELETE", "roles/root", ""),
		manage("DELETE", "users/none", ""),
		manage("PUT", "users/root", `{"user":"root","password":"secret"}`),
		manage("GET", "users/root", ""),
		manage("PUT", "roles/app", `{"role":"app"}`),
		manage("PUT", "roles/app", `{"role":"app"}`),
		manage("PUT", "roles/app", `{"role":"other"}`),
		manage("PUT", "roles/app", `{`),
		manage("PUT", "roles/none", `{"role":"none","grant":{"kv":{"read":["/x"]}}}`),
		manage("PUT", "roles/app", `{"role":"app","grant":{"kv":{"read":["/app*","/b"],"write":["/app*"]}}}`),
		manage("PUT", "roles/app", `{"role":"app","grant":{"kv":{"read":["/b"]}}}`),
		manage("PUT", "roles/app", `{"role":"app","revoke":{"kv":{"read":["/none"]}}}`),
		manage("PUT", "roles/app", `{"role":"app","revoke":{"kv":{"read":["/b"]}}}`),
		manage("PUT", "roles/reader", `{"role":"reader"}`),
		manage("PUT", "roles/reader", `{"role":"reader","grant":{"kv":{"read":["/one","/app*"],"write":["/one"]}}}`),
		manage("GET", "roles/reader", ""),
		manage("GET", "roles", ""),
		manage("PUT", "users/ann", `{"user":"ann","password":"a"}`),
		manage("PUT", "users/ann", `{"user":"ann","grant":["app"]}`),
		manage("PUT", "users/ann", `{"user":"ann","grant":["app"]}`),
		manage("PUT", "users/ann", `{"user":"ann","revoke":["reader"]}`),
		manage("PUT", "users/ann", `{"user":"ann","roles":["app"]}`),
		manage("PUT", "users/ann", `{"user":"bob"}`),
		manage("PUT", "users/bob", `{"user":"bob","grant":["app"]}`),
		manage("PUT", "users/bob", `{"user":"bob","password":"old","roles":["reader"]}`),
		manage("PUT", "users/bob", `{"user":"bob","password":"b"}`),
		manage("PUT", "users/eve", `{"user":"eve","password":"e"}`),
		manage("PUT", "users/eve", `{"user":"eve","password":"e","grant":["app"],"roles":["app"]}`),
		manage("PUT", "users/ann", `{"user":"ann"}`),
		manage("PUT", "users/tom", `{"user":"tom"}`),
		manage("PUT", "users/tom", `{"password":"t"}`),
		manage("PUT", "users/tom", `{"user":"tom","password":"t","grant":null,"roles":null}`),
		manage("PUT", "users/tom", `{"user":"tom","password":"t","grant":["app","reader"]}`),
		manage("PUT", "users/tom", `{"user":"tom","revoke":["reader","app"]}`),
		manage("DELETE", "users/tom", ""),
		manage("PUT", "roles/given", `{"role":"given","permissions":{"kv":{"read":["/g"],"write":["/g","/g/*"]}}}`),
		manage("PUT", "roles/given", `{"role":"given","permissions":{"kv":{"read":["/h"]}},"grant":{"kv":{"read":["/i"]}}}`),
		manage("PUT", "roles/given", `{"role":"given","grant":{"kv":{"read":[]}}}`),
		manage("GET", "roles/given", ""),
		manage("DELETE", "roles/given", ""),
		manage("GET", "users/ann", ""),
		manage("GET", "users/eve", ""),
		manage("GET", "users", ""),
		manage("GET", "", ""),
		manage("GET", "enable/x", ""),
		manage("PUT", "enable", ""),
		manage("PUT", "enable", ""),
	)
	if err != nil {
		return err
	}
	// Only etcd gives all permissions to requests without credentials.
	response, err := p.servers[0].send(context.Background(), manage("DELETE", "roles/guest", ""))
	if err != nil {
		return err
	}
	response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("the role guest remains: %s", response.Status)
	}
	for _, authorization := range []string{"", root, as("ann", "a"), as("root", "wrong")} {
		requests := []request{
			manage("GET", "enable", ""),
			manage("GET", "users", ""),
			manage("GET", "roles/app", ""),
			manage("PUT", "users/new", `{"user":"new","password":"n"}`),
			manage("DELETE", "users/new", ""),
			manage("DELETE", "users/root", ""),
			{method: "DELETE", path: "/v2/members/123"},
			{method: "POST", path: "/v2/members", kind: "application/json", body: `{"peerURLs":[]}`},
			{method: "PATCH", path: "/v2/members"},
			{method: "DELETE", path: "/v2/members"},
			{method: "PUT", path: "/v2/members/"},
			{method: "POST", path: "/v2/members/123"},
			{method: "GET", path: "/v2/members/123"},
		}
		for i := range requests {
			requests[i].authorization = authorization
		}
		if err := p.all(requests...); err != nil {
			return err
		}
	}
	g := &generator{Rand: rand.New(rand.NewPCG(harness.Seed(), 3)), pair: p}
	if err := g.guarded(harness.Share(guarded)); err != nil {
		return err
	}
	// Changes apply to the next request.
	err = p.all(
		manage("PUT", "users/ann", `{"user":"ann","revoke":["app"],"grant":["reader"]}`),
		manage("PUT", "roles/reader", `{"role":"reader","revoke":{"kv":{"read":["/app*"]}}}`),
		manage("PUT", "users/bob", `{"user":"bob","password":"new"}`),
		manage("DELETE", "users/eve", ""),
	)
	if err != nil {
		return err
	}
	if err := g.guarded(harness.Share(guarded / 4)); err != nil {
		return err
	}
	if err := p.all(manage("DELETE", "enable", "")); err != nil {
		return err
	}
	if err := p.measure(""); err != nil {
		return err
	}
	return p.all(request{method: "GET", path: "/v2/keys/none"})
}

// guarded sends requests with and without permissions. They avoid the known differences: etcd needs no permission to
// read for a write, and one for a prefix for each recursive request.
func (g *generator) guarded(requests int) error {
	// Changes of users count as indexes only in etcd, so nodes from before have others.
	for _, server := range g.pair.servers {
		for _, path := range []string{"/one", "/other", "/app", "/application", "/ap"} {
			old := request{method: "DELETE", path: "/v2/keys" + path, query: "recursive=true", authorization: root}
			response, err := server.send(context.Background(), old)
			if err != nil {
				return err
			}
			response.Body.Close()
		}
	}
	if err := g.pair.measure(root); err != nil {
		return err
	}
	for range requests {
		r := request{
			method:        pick(g, "GET", "GET", "HEAD", "PUT", "PUT", "DELETE"),
			path:          "/v2/keys" + pick(g, "/one", "/other", "/app/a", "/app/a", "/app/b/c", "/app/b", "/app", "/application", "/ap", "/"),
			authorization: pick(g, "", root, root, as("ann", "a"), as("ann", "a"), as("bob", "b"), as("bob", "b"), as("bob", "new"), as("eve", "e"), as("eve", "x"), as("none", "a"), "Basic ?", "Bearer a"),
		}
		if r.method == "PUT" {
			// Numbers in a cause would count as indexes.
			r.kind, r.body = "application/x-www-form-urlencoded", pick(g, "value=a", "value=b", "value=b&prevValue=a", "value=c&prevExist=true")
		}
		if r.path != "/v2/keys/one" && r.path != "/v2/keys/other" {
			r.query = pick(g, "", "recursive=true", "dir=true")
			// Nodes with a name of their own in the root directory would remain.
			if r.method == "PUT" && r.path != "/v2/keys/" && g.chance(20) {
				r.method = "POST"
			}
		}
		if _, err := g.pair.compare(r); err != nil {
			return fmt.Errorf("%w\nbefore it:\n%s", err, g.pair.recent())
		}
	}
	return nil
}
