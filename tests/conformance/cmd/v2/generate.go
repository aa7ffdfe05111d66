package main

import (
	"fmt"
	"math/rand/v2"
	"net/url"
	"strconv"
	"strings"
	"time"
)

// generator makes random requests, valid and invalid ones.
type generator struct {
	*rand.Rand
	pair *pair
	// index is the current index.
	index int64
	// ordered are paths that POST has made, with `#N#` for the name.
	ordered []string
	// events are paths and indexes of recent events.
	events []event
}

type event struct {
	path  string
	index int64
}

// names: none is the beginning of another one, because etcd's history confuses such siblings.
var names = []string{"a", "b", "c", "_h", "%C3%BC", "x%20y", "d+"}

func (g *generator) chance(percent int) bool { return g.IntN(100) < percent }

func pick[T any](g *generator, all ...T) T { return all[g.IntN(len(all))] }

func (g *generator) path() string {
	if len(g.ordered) > 0 && g.chance(8) {
		return pick(g, g.ordered...)
	}
	path := ""
	for range pick(g, 0, 1, 1, 1, 2, 2, 2, 2, 3, 3, 4) {
		path += "/" + pick(g, names...)
	}
	return path
}

func (g *generator) value() string {
	return pick(g, "v1", "v1", "v1", "v2", "", "ü<>&\"\\\n\x01", "v\xff\xfe", strings.Repeat("w", 30))
}

// near returns an index that is probably in use.
func (g *generator) near() string {
	if len(g.events) > 0 && g.chance(70) {
		return fmt.Sprintf("{%d}", pick(g, g.events...).index)
	}
	// The index 0 would mean that there is no condition.
	return fmt.Sprintf("{%d}", max(1, g.index-int64(g.IntN(20))))
}

func (g *generator) flag() string {
	if g.chance(2) {
		return pick(g, "yes", "", "tRue", " true")
	}
	return pick(g, "true", "true", "true", "1", "T", "false", "0")
}

// step sends one request, or waits for an event.
func (g *generator) step() error {
	if g.chance(3) && len(g.events) > 0 {
		return g.history()
	}
	if g.chance(1) {
		return g.wait()
	}
	r := g.request()
	answer, err := g.pair.compare(r)
	if err == nil {
		g.remember(r, answer)
	}
	return err
}

func (g *generator) request() request {
	r := request{
		method: pick(g, "GET", "GET", "GET", "GET", "PUT", "PUT", "PUT", "PUT", "PUT", "PUT", "PUT", "POST", "DELETE", "DELETE", "HEAD"),
		path:   "/v2/keys" + g.path(),
	}
	switch g.IntN(100) {
	case 0:
		r.path += "/"
	case 1:
		r.path = strings.Replace(r.path, "/v2/keys", "/v2/keys"+pick(g, "//", "/.", "/a/..", "/%2E%2E", "foo"), 1)
	case 2:
		r.method = pick(g, "PATCH", "OPTIONS")
	}
	query, form := url.Values{}, url.Values{}
	set := func(percent int, name string, value func() string) {
		if !g.chance(percent) {
			return
		}
		if (r.method == "PUT" || r.method == "POST") && g.chance(50) {
			form.Add(name, value())
		} else {
			query.Add(name, value())
		}
	}
	isRead := r.method == "GET" || r.method == "HEAD"
	if !isRead {
		set(12, "prevExist", g.flag)
		set(8, "prevValue", g.value)
		set(8, "prevIndex", func() string { return pick(g, g.near(), g.near(), g.near(), "0", "-1", "") })
		set(15, "dir", g.flag)
		set(3, "noValueOnSuccess", g.flag)
		set(5, "ttl", func() string { return pick(g, "5000", "100000", "7000000000", "", "x", "1.5", "+5") })
		set(4, "refresh", g.flag)
		if r.method != "DELETE" && g.chance(80) {
			form.Add("value", g.value())
		}
	}
	set(20, "recursive", g.flag)
	set(15, "sorted", func() string { return pick(g, "true", "false") })
	set(8, "quorum", g.flag)
	r.query, r.body = encode(query), encode(form)
	if r.body != "" {
		r.kind = pick(g, "application/x-www-form-urlencoded", "application/x-www-form-urlencoded",
			"application/x-www-form-urlencoded", "application/x-www-form-urlencoded; charset=utf-8")
		if g.chance(1) {
			r.kind = pick(g, "text/plain", "application/json")
		}
	}
	if g.chance(1) {
		r.query += pick(g, "&x=%zz", "&unknown=1")
	}
	return r
}

// encode keeps the placeholders of indexes.
func encode(values url.Values) string {
	return strings.NewReplacer("%7B", "{", "%7D", "}").Replace(values.Encode())
}

// remember notes the index, the event and the name of a successful write.
func (g *generator) remember(r request, a answer) {
	if index, err := strconv.ParseInt(a.Headers["X-Etcd-Index"], 10, 64); err == nil {
		g.index = index
	}
	isWrite := r.method == "PUT" || r.method == "POST" || r.method == "DELETE"
	if !isWrite || a.Status >= 300 || strings.Contains(r.query+r.body, "refresh") {
		return
	}
	path := r.path
	if r.method == "POST" {
		path = fmt.Sprintf("%s/#%d#", strings.TrimSuffix(r.path, "/"), g.index)
		g.ordered = append(g.ordered[max(0, len(g.ordered)-5):], strings.TrimPrefix(path, "/v2/keys"))
	}
	g.events = append(g.events[max(0, len(g.events)-40):], event{path, g.index})
}

// history waits for an event that has happened.
func (g *generator) history() error {
	event := pick(g, g.events...)
	r := request{method: "GET", path: event.path, query: fmt.Sprintf("wait=true&waitIndex={%d}", event.index)}
	if g.chance(20) && g.index > 1200 {
		r.query = fmt.Sprintf("wait=true&waitIndex={%d}", g.index-pick(g, int64(1000), 1001, 1100))
	}
	_, err := g.pair.compare(r)
	return err
}

// wait waits for the event of the next write. Both servers send it, or neither.
func (g *generator) wait() error {
	path := g.path()
	r := request{method: "GET", path: "/v2/keys" + path, query: "wait=true&recursive=" + pick(g, "true", "false")}
	waits, err := g.pair.wait(r)
	if err != nil {
		return err
	}
	defer waits.cancel()
	write := g.request()
	write.method = pick(g, "PUT", "DELETE", "POST")
	write.path = "/v2/keys" + path + pick(g, "", "", "/a", "/_h", "/b/c")
	written, err := g.pair.compare(write)
	if err != nil {
		return err
	}
	g.remember(write, written)
	return waits.compare(20 * time.Millisecond)
}
