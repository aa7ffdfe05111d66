package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"reflect"
	"regexp"
	"sort"
	"strconv"
	"strings"
	"syscall"
	"time"

	"stanchion.invalid/conformance/internal/harness"
)

// pair is an etcd 3.4.23 and a Stanchion that receive the same requests.
type pair struct {
	servers [2]*server
	log     []string
}

// server is one of them. Its indexes are start higher than those in the judge.
type server struct {
	etcd  *harness.Etcd
	start int64
	// keepsFormOfLists is set for etcd if roles are created with lists in any order. It keeps that until their first change.
	keepsFormOfLists bool
}

// request is a request in which `{N}` stands for the index N.
type request struct {
	method, path, query, kind, body string
	// authorization is the header with the credentials.
	authorization string
}

// answer is a response with the indexes of the judge and without times.
type answer struct {
	Status  int
	Headers map[string]string
	Body    any
}

func startPair(j *harness.Judge, name string) (*pair, error) {
	p := &pair{}
	for i, release := range []string{"3.4", harness.Ours} {
		etcd, err := harness.Start(release, j.Temp(name, release), "--enable-v2")
		if err != nil {
			p.kill()
			return nil, err
		}
		p.servers[i] = &server{etcd: etcd}
		if err := awaitVersion(etcd); err != nil {
			p.kill()
			return nil, err
		}
	}
	if err := p.measure(""); err != nil {
		p.kill()
		return nil, err
	}
	return p, nil
}

// measure makes the current index of each server the start of the judge's indexes.
func (p *pair) measure(authorization string) error {
	for _, server := range p.servers {
		if err := server.measure(authorization); err != nil {
			return err
		}
	}
	return nil
}

func (s *server) measure(authorization string) error {
	response, err := s.send(context.Background(), request{method: "GET", path: "/v2/keys/", authorization: authorization})
	if err != nil {
		return err
	}
	response.Body.Close()
	if s.start, err = strconv.ParseInt(response.Header.Get("X-Etcd-Index"), 10, 64); err != nil {
		return fmt.Errorf("%s: %s: %w", s.etcd.Release, response.Status, err)
	}
	return nil
}

// awaitVersion waits until the member has stored the version of its cluster. In etcd, this uses an index.
func awaitVersion(etcd *harness.Etcd) error {
	for deadline := time.Now().Add(harness.Patience); time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
		response, err := client.Get(etcd.Endpoint + "/version")
		if err != nil {
			return err
		}
		var versions struct{ EtcdServer, EtcdCluster string }
		err = json.NewDecoder(response.Body).Decode(&versions)
		response.Body.Close()
		if release := strings.SplitAfterN(versions.EtcdServer, ".", 3); err == nil && len(release) == 3 &&
			versions.EtcdCluster == release[0]+release[1]+"0" {
			return nil
		}
	}
	return fmt.Errorf("etcd %s has no cluster version", etcd.Release)
}

func (p *pair) kill() {
	for _, server := range p.servers {
		if server != nil {
			server.etcd.Kill()
		}
	}
}

// pause stops both servers for a time.
func (p *pair) pause(length time.Duration) error {
	var errs []error
	for _, server := range p.servers {
		errs = append(errs, syscall.Kill(server.etcd.PID(), syscall.SIGSTOP))
	}
	time.Sleep(length)
	for _, server := range p.servers {
		errs = append(errs, syscall.Kill(server.etcd.PID(), syscall.SIGCONT))
	}
	return errors.Join(errs...)
}

// awaitMissing waits until a node has expired on both servers.
func (p *pair) awaitMissing(path string) error {
	for _, server := range p.servers {
		for deadline := time.Now().Add(harness.Patience); ; time.Sleep(20 * time.Millisecond) {
			response, err := server.send(context.Background(), request{method: "GET", path: "/v2/keys" + path})
			if err != nil {
				return err
			}
			response.Body.Close()
			if response.StatusCode == http.StatusNotFound {
				break
			}
			if time.Now().After(deadline) {
				return fmt.Errorf("%s: %s has not expired", server.etcd.Release, path)
			}
		}
	}
	return nil
}

// recent returns the last requests.
func (p *pair) recent() string { return strings.Join(p.log[max(0, len(p.log)-12):], "\n") }

// answerPatience is the time after which a server that does not answer has a defect.
const answerPatience = 20 * time.Second

var client = &http.Client{
	CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	Transport:     &http.Transport{MaxIdleConnsPerHost: 16, DisableCompression: true},
}

var placeholder = regexp.MustCompile(`\{-?\d+\}`)

// real replaces the indexes of the judge with those of the server. In names from POST, they have 20 digits.
func (s *server) real(text string) string {
	return placeholder.ReplaceAllStringFunc(text, func(index string) string {
		n, _ := strconv.ParseInt(index[1:len(index)-1], 10, 64)
		return strconv.FormatInt(max(0, n+s.start), 10)
	})
}

func (s *server) name(n int64) string { return fmt.Sprintf("%020d", n+s.start) }

var orderedName = regexp.MustCompile(`#(\d+)#`)

func (s *server) send(ctx context.Context, r request) (*http.Response, error) {
	path := orderedName.ReplaceAllStringFunc(r.path, func(name string) string {
		n, _ := strconv.ParseInt(strings.Trim(name, "#"), 10, 64)
		return s.name(n)
	})
	req, err := http.NewRequestWithContext(ctx, r.method, s.etcd.Endpoint, strings.NewReader(s.real(r.body)))
	if err != nil {
		return nil, err
	}
	// The path is sent as it is.
	req.URL = &url.URL{Scheme: "http", Host: s.etcd.Address(), Opaque: path, RawQuery: s.real(r.query)}
	if r.kind != "" {
		req.Header.Set("Content-Type", r.kind)
	}
	if r.authorization != "" {
		req.Header.Set("Authorization", r.authorization)
	}
	return client.Do(req)
}

// read reads a response. sorted tells whether the order of nodes matters.
func (s *server) read(response *http.Response, sorted bool) (answer, error) {
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return answer{}, err
	}
	return s.normalize(response, body, sorted), nil
}

// compared are the headers with equal values; the others in present only have to exist.
var compared = []string{"Content-Type", "Allow", "Location", "Access-Control-Allow-Origin"}
var present = []string{"X-Etcd-Cluster-Id", "X-Raft-Index", "X-Raft-Term"}

func (s *server) normalize(response *http.Response, body []byte, sorted bool) answer {
	a := answer{Status: response.StatusCode, Headers: map[string]string{}}
	for _, name := range compared {
		a.Headers[name] = s.maskText(response.Header.Get(name))
	}
	for _, name := range present {
		a.Headers[name] = strconv.FormatBool(response.Header.Get(name) != "")
	}
	if index := response.Header.Get("X-Etcd-Index"); index != "" {
		n, _ := strconv.ParseInt(index, 10, 64)
		a.Headers["X-Etcd-Index"] = s.index(n)
	}
	decoder := json.NewDecoder(bytes.NewReader(body))
	decoder.UseNumber()
	if err := decoder.Decode(&a.Body); err != nil {
		a.Body = s.maskText(string(body))
		return a
	}
	a.Body = s.mask("", a.Body, sorted)
	return a
}

// index converts an index of the server. Errors without a read have the index 0.
func (s *server) index(n int64) string {
	if n == 0 {
		return "none"
	}
	return strconv.FormatInt(n-s.start, 10)
}

var indexInCause = regexp.MustCompile(`\d+`)
var numbersInCause = regexp.MustCompile(`\[\d+ != \d+\]|\[\d+/\d+\]`)
var ordered = regexp.MustCompile(`\d{20}`)

var indexInText = regexp.MustCompile(`\d{20}|Index=\d+`)

// maskText replaces indexes in the location of a redirect.
func (s *server) maskText(text string) string {
	return indexInText.ReplaceAllStringFunc(text, func(found string) string {
		name, digits, isParameter := strings.Cut(found, "=")
		if !isParameter {
			name, digits = "", found
		}
		n, _ := strconv.ParseInt(digits, 10, 64)
		return name + s.index(n)
	})
}

// mask replaces indexes and times in JSON, and sorts nodes unless their order matters.
func (s *server) mask(field string, value any, sorted bool) any {
	relative := func(digits string) string {
		n, _ := strconv.ParseInt(digits, 10, 64)
		return s.index(n)
	}
	switch value := value.(type) {
	case map[string]any:
		for name, inner := range value {
			value[name] = s.mask(name, inner, sorted)
		}
		if s.keepsFormOfLists {
			sortLists(value)
		}
		return value
	case []any:
		for i := range value {
			value[i] = s.mask(field, value[i], sorted)
		}
		if !sorted && field == "nodes" {
			key := func(i int) string { return fmt.Sprint(value[i].(map[string]any)["key"]) }
			sort.Slice(value, func(a, b int) bool { return key(a) < key(b) })
		}
		return value
	case json.Number:
		switch field {
		case "index", "modifiedIndex", "createdIndex":
			return relative(value.String())
		case "ttl":
			return "ttl"
		}
		return value.String()
	case string:
		if field == "expiration" {
			return "time"
		}
		if field == "cause" {
			value = numbersInCause.ReplaceAllStringFunc(value, func(numbers string) string {
				return indexInCause.ReplaceAllStringFunc(numbers, relative)
			})
		}
		if field == "cause" || field == "key" {
			value = ordered.ReplaceAllStringFunc(value, relative)
		}
		return value
	}
	return value
}

// compare sends a request to both servers and returns the common answer, or an error if the answers differ.
func (p *pair) compare(r request) (answer, error) {
	var answers [2]answer
	ctx, cancel := context.WithTimeout(context.Background(), answerPatience)
	defer cancel()
	for i, server := range p.servers {
		response, err := server.send(ctx, r)
		if err != nil {
			return answer{}, fmt.Errorf("%s: %+v: %w", server.etcd.Release, r, err)
		}
		if answers[i], err = server.read(response, strings.Contains(r.query+r.body, "sorted=true")); err != nil {
			return answer{}, fmt.Errorf("%s: %+v: %w", server.etcd.Release, r, err)
		}
	}
	p.log = append(p.log[max(0, len(p.log)-100):], fmt.Sprintf("%+v -> %d %v", r, answers[0].Status, answers[0].Body))
	return answers[0], equal(r, answers)
}

func equal(r request, answers [2]answer) error {
	if reflect.DeepEqual(answers[0], answers[1]) {
		return nil
	}
	return fmt.Errorf("%+v:\n  etcd %+v\n  ours %+v", r, answers[0], answers[1])
}
