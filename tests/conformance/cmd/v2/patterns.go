package main

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"

	"stanchion.invalid/conformance/internal/harness"
)

// patterns are all forms of a pattern around the node /app/d. Their order as text differs from that of their keys.
var patterns = []string{"*", "/*", "/", "/app", "/app*", "/app/", "/app/*", "/app/d", "/app/d*", "/app/d/", "/app/d/*", "/app/d!", "/app/d/f", "/app/d/f*"}

// roleChanges is the number of random changes of roles and users. patternRequests is that of requests with a password.
const roleChanges, patternRequests = 400, 200

// roles compares random changes of roles and users, and then requests of users with each pattern.
func roles(p *pair) error {
	g := &generator{Rand: rand.New(rand.NewPCG(harness.Seed(), 4)), pair: p}
	p.servers[0].keepsFormOfLists = true
	if err := g.changeRoles(); err != nil {
		return fmt.Errorf("%w\nbefore it:\n%s", err, p.recent())
	}
	setup := []request{manage("PUT", "users/root", `{"user":"root","password":"secret"}`)}
	for i, pattern := range patterns {
		name := fmt.Sprintf("p%d", i)
		setup = append(setup,
			change("role", name, "permissions", kv([]string{pattern}, []string{pattern})),
			manage("PUT", "users/"+name, fmt.Sprintf(`{"user":%q,"password":"p","roles":[%[1]q]}`, name)))
	}
	if err := p.all(append(setup, manage("PUT", "enable", ""))...); err != nil {
		return err
	}
	for i := range max(len(patterns), harness.Share(patternRequests)) {
		if err := g.requestWith(i % len(patterns)); err != nil {
			return err
		}
	}
	return nil
}

// change returns a request that sets fields of a user or a role. They are pairs of a name and a value.
func change(kind, name string, fields ...any) request {
	body := map[string]any{kind: name}
	for field := range slices.Chunk(fields, 2) {
		body[field[0].(string)] = field[1]
	}
	text, _ := json.Marshal(body)
	return manage("PUT", kind+"s/"+name, string(text))
}

func kv(read, write []string) any {
	return map[string]any{"kv": map[string]any{"read": read, "write": write}}
}

// some returns between least and most different elements in random order.
func (g *generator) some(all []string, least, most int) []string {
	all = slices.Clone(all)
	g.Shuffle(len(all), func(a, b int) { all[a], all[b] = all[b], all[a] })
	return all[:least+g.IntN(most-least+1)]
}

func (g *generator) changeRoles() error {
	names := []string{"b", "a", "B", "a-", "a0"}
	lists := func(least, most int) any { return kv(g.some(patterns, least, most), g.some(patterns, 0, most)) }
	var requests []request
	for _, name := range names {
		// etcd sorts the lists at the first change.
		requests = append(requests, change("role", name, "permissions", lists(0, 6)), change("role", name, "grant", kv([]string{"/first"}, nil)))
	}
	requests = append(requests, change("user", "u", "password", "p", "roles", g.some(names, 2, 4)))
	for range harness.Share(roleChanges) {
		name, held := pick(g, names...), g.some(names, 1, 3)
		split := g.IntN(len(held) + 1)
		requests = append(requests, pick(g,
			change("role", name, "grant", lists(1, 2)),
			change("role", name, "revoke", lists(1, 4)),
			change("role", name, "grant", lists(1, 2), "revoke", lists(1, 4)),
			change("user", "u", "grant", held[:split], "revoke", held[split:]),
			manage("GET", pick(g, "roles", "roles/"+name), ""),
		))
	}
	for _, r := range requests {
		if _, err := g.pair.compare(r); err != nil {
			return err
		}
	}
	return nil
}

// attempt is a request for the node /app/d of a user with one pattern.
type attempt struct {
	pattern string
	// node is "missing", "file" or "directory".
	node                string
	method, slash, form string
}

func (a attempt) has(parameter string) bool { return strings.Contains(a.form, parameter) }

// etcdPermits is etcd's rule: the pattern matches the text of the path, and only a prefix allows recursive requests.
func (a attempt) etcdPermits() bool {
	if prefix, isPrefix := strings.CutSuffix(a.pattern, "*"); isPrefix {
		return strings.HasPrefix("/app/d"+a.slash, prefix)
	}
	return a.pattern == "/app/d"+a.slash && !a.has("recursive")
}

// wePermit is the rule of docs/v2.md: a file needs its key, and a directory its prefix.
func (a attempt) wePermit() bool {
	prefix, isPrefix := strings.CutSuffix(a.pattern, "*")
	file := a.pattern == "/app/d" || isPrefix && strings.HasPrefix("/app/d", prefix)
	directory := isPrefix && strings.HasPrefix("/app/d/", prefix)
	existing := map[string]bool{"missing": file || directory, "file": file, "directory": directory}[a.node]
	switch {
	case a.has("wait"):
		return directory || file && !a.has("recursive")
	case a.method == "POST" || a.method == "PUT" && a.has("dir"):
		return existing && directory
	case a.method == "PUT" && a.node == "missing":
		return file
	}
	return existing
}

// isUsual tells whether the request names a directory with a slash, or a file without. Then both rules must agree.
func (a attempt) isUsual() bool {
	if a.slash == "/" {
		return a.node != "file" && strings.HasSuffix(a.pattern, "*") && (a.method != "PUT" || a.has("dir"))
	}
	return a.node == "file" && a.method != "POST" && !a.has("dir") && !a.has("recursive") && !a.has("wait")
}

// requestWith sends a random request of the user with this pattern. The answers must be equal if both rules give the same
// verdict. Otherwise each server must follow its rule.
func (g *generator) requestWith(user int) error {
	kind := pick(g, "GET ", "GET recursive=true", "GET wait=true", "GET wait=true&recursive=true", "PUT value=v", "PUT dir=true",
		"POST value=v", "DELETE ", "DELETE dir=true", "DELETE recursive=true")
	a := attempt{pattern: patterns[user], node: pick(g, "missing", "file", "directory"), slash: pick(g, "", "/")}
	a.method, a.form, _ = strings.Cut(kind, " ")
	if err := g.pair.prepare(a.node); err != nil {
		return err
	}
	r := request{method: a.method, path: "/v2/keys/app/d" + a.slash, query: a.form, authorization: as(fmt.Sprintf("p%d", user), "p")}
	verdicts := [2]bool{a.etcdPermits(), a.wePermit()}
	if verdicts[0] != verdicts[1] && a.isUsual() {
		return fmt.Errorf("%+v: the rules differ", a)
	}
	var statuses [2]int
	if verdicts[0] == verdicts[1] && !a.has("wait") {
		answer, err := g.pair.compare(r)
		if err != nil {
			return fmt.Errorf("%+v: %w", a, err)
		}
		statuses = [2]int{answer.Status, answer.Status}
	} else {
		for i, server := range g.pair.servers {
			response, err := server.send(context.Background(), r)
			if err != nil {
				return err
			}
			response.Body.Close()
			statuses[i] = response.StatusCode
		}
	}
	for i, status := range statuses {
		if (status != http.StatusUnauthorized) != verdicts[i] {
			return fmt.Errorf("%+v: %s answers %d", a, g.pair.servers[i].etcd.Release, status)
		}
	}
	return nil
}

// prepare makes /app/d a node of this kind. etcd's role guest may do so without the time for a password.
func (p *pair) prepare(node string) error {
	for i, authorization := range []string{"", root} {
		server := p.servers[i]
		file := map[string]string{"missing": "/app/other", "file": "/app/d", "directory": "/app/d/f"}[node]
		for _, r := range []request{{method: "DELETE", path: "/v2/keys/app", query: "recursive=true"}, form("PUT", file, "value=old")} {
			r.authorization = authorization
			response, err := server.send(context.Background(), r)
			if err != nil {
				return err
			}
			response.Body.Close()
		}
		if err := server.measure(authorization); err != nil {
			return err
		}
	}
	return nil
}

// sortLists gives etcd's lists of patterns and roles the form of ours: sorted, and null only if a role has no pattern.
func sortLists(object map[string]any) {
	_, isRole := object["read"]
	if isRole {
		read, _ := object["read"].([]any)
		write, _ := object["write"].([]any)
		if len(read)+len(write) == 0 {
			object["read"], object["write"] = nil, nil
			return
		}
		object["read"], object["write"] = append([]any{}, read...), append([]any{}, write...)
	}
	for _, field := range []string{"read", "write", "roles"} {
		if list, _ := object[field].([]any); len(list) > 0 {
			if _, isText := list[0].(string); isText {
				slices.SortFunc(list, func(a, b any) int { return strings.Compare(a.(string), b.(string)) })
			}
		}
	}
}
