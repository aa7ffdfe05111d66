package main

import (
	"errors"
	"fmt"
	"strconv"
	"time"

	"stanchion.invalid/conformance/internal/harness"
)

// scripts are fixed series of requests, each for new servers.
var scripts = []struct {
	name string
	run  func(*pair) error
}{
	{"expiry", expiry},
	{"streams", streams},
	{"access", access},
	{"roles", roles},
}

func form(method, path, body string) request {
	return request{method: method, path: "/v2/keys" + path, kind: "application/x-www-form-urlencoded", body: body}
}

// all sends all requests and returns all differences.
func (p *pair) all(requests ...request) error {
	var errs []error
	for _, r := range requests {
		_, err := p.compare(r)
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// expiry compares the events of nodes that expire: their order, directories with content, a TTL of 0, and refreshes.
func expiry(p *pair) error {
	err := p.all(
		form("PUT", "/short", "value=1&ttl=10"),
		form("PUT", "/kept", "value=1&ttl=10"),
		form("PUT", "/kept", "value=2"),
		form("PUT", "/refreshed", "value=1&ttl=10"),
		form("PUT", "/refreshed", "refresh=true&ttl=5000&prevExist=true"),
		form("PUT", "/missing", "refresh=true&ttl=5"),
		form("PUT", "/dir", "dir=true&ttl=12"),
		form("PUT", "/dir/file", "value=1&ttl=5000"),
		form("PUT", "/dir/inner/file", "value=1"),
		form("PUT", "/plain/file", "value=1"),
		form("PUT", "/updated", "value=1"),
		form("PUT", "/updated", "value=2&ttl=5000&dir=true&prevExist=true"),
		form("PUT", "/plain", "ttl=12&prevExist=true"),
		form("PUT", "/plain", "refresh=true&ttl=12&prevExist=true"),
		form("POST", "/queue", "value=1&ttl=12"),
	)
	if err != nil {
		return err
	}
	if _, err := p.compare(form("PUT", "/last", "value=1&ttl=12")); err != nil {
		return err
	}
	created, err := p.compare(form("PUT", "/now", "value=1&ttl=0"))
	if err != nil {
		return err
	}
	// During the pause, the end of its lease would remove this node.
	if err := p.awaitMissing("/now"); err != nil {
		return err
	}
	index, err := strconv.Atoi(created.Headers["X-Etcd-Index"])
	if err != nil {
		return err
	}
	waits, err := p.wait(request{method: "GET", path: "/v2/keys/last", query: fmt.Sprintf("wait=true&waitIndex={%d}", index+1)})
	if err != nil {
		return err
	}
	defer waits.cancel()
	// After a pause, each server removes all nodes at once. The order is that of the times.
	if err := p.pause(13 * time.Second); err != nil {
		return err
	}
	if err := waits.compare(harness.Patience); err != nil {
		return err
	}
	for index := range 20 {
		r := request{method: "GET", path: "/v2/keys/", query: fmt.Sprintf("recursive=true&wait=true&waitIndex={%d}", index+1)}
		if _, err := p.compare(r); err != nil {
			return err
		}
	}
	return p.all(request{method: "GET", path: "/v2/keys/", query: "recursive=true"})
}

// streams compares a series of events.
func streams(p *pair) error {
	waits, err := p.wait(request{method: "GET", path: "/v2/keys/s", query: "wait=true&recursive=true"})
	if err != nil {
		return err
	}
	defer waits.cancel()
	if err := p.all(form("PUT", "/s/_hidden/a", "value=1"), form("PUT", "/s/a", "value=2")); err != nil {
		return err
	}
	return waits.compare(harness.Patience)
}
