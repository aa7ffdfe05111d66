package main

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// keys writes random nodes with the v2 API.
type keys struct {
	*rand.Rand
	endpoint string
	// Hidden nodes are not listed, so they are read by their paths.
	hidden map[string]bool
}

// node is a file or a directory in an answer.
type node struct {
	Key           string
	Value         string
	Dir           bool
	TTL           int64
	ModifiedIndex uint64
	Nodes         []node
}

func newKeys(endpoint string, random *rand.Rand) *keys {
	return &keys{Rand: random, endpoint: endpoint, hidden: map[string]bool{}}
}

// path returns one of some hundred paths. Some have hidden parts or unusual characters.
func (k *keys) path() string {
	names := []string{"a", "b", "c d", "ü&+", "_hidden", "_x", "..."}
	var path string
	for depth := range 1 + k.IntN(4) {
		path += "/" + names[k.IntN(len(names))]
		if depth > 0 && k.IntN(4) > 0 {
			path += strconv.Itoa(k.IntN(20))
		}
		if strings.HasPrefix(filepath.Base(path), "_") {
			k.hidden[path] = true
		}
	}
	return path
}

func (k *keys) value() string {
	values := []string{"", "1", "2", "text with blanks + & = %", "<ü>\n\x00", strings.Repeat("long", 500)}
	return values[k.IntN(len(values))]
}

// ttl returns a TTL that ends before the import, or long after it.
func (k *keys) ttl() string { return []string{"1", "2", "5000", "90000"}[k.IntN(4)] }

// write sends one request. Many are refused, because they meet other nodes.
func (k *keys) write() error {
	path, method, form := k.path(), http.MethodPut, url.Values{}
	switch choice := k.IntN(20); {
	case choice < 8:
		form.Set("value", k.value())
	case choice < 10:
		form.Set("dir", "true")
	case choice < 11:
		method = http.MethodPost
		form.Set("value", k.value())
	case choice < 13:
		form.Set("prevExist", strconv.FormatBool(k.IntN(3) > 0))
		form.Set("value", k.value())
	case choice < 15:
		form.Set("value", k.value())
		form.Set("prevValue", []string{"1", "2"}[k.IntN(2)])
	case choice < 16:
		form.Set("value", "swapped")
		found, _, err := call(http.MethodGet, k.endpoint, path, nil)
		if err != nil {
			return err
		}
		form.Set("prevIndex", strconv.FormatUint(found.ModifiedIndex+uint64(k.IntN(2)), 10))
	case choice < 17:
		form.Set("refresh", "true")
		form.Set("prevExist", "true")
		form.Set("ttl", k.ttl())
	case choice < 18:
		method = http.MethodDelete
		form.Set([]string{"dir", "recursive"}[k.IntN(2)], "true")
	case choice < 19:
		method = http.MethodDelete
		form.Set("prevValue", "1")
	default:
		form.Set("value", k.value())
		form.Set("ttl", k.ttl())
	}
	if method != http.MethodDelete && k.IntN(4) == 0 {
		form.Set("ttl", k.ttl())
	}
	_, _, err := call(method, k.endpoint, path, form)
	return err
}

// settle waits until the short TTLs have ended, and writes once more, behind the last expiration.
func (k *keys) settle() error {
	time.Sleep(4 * time.Second)
	_, _, err := call(http.MethodPut, k.endpoint, "/last", url.Values{"value": {"1"}})
	return err
}

// read returns all nodes by path, and the index.
func (k *keys) read(endpoint string) (map[string]node, uint64, error) {
	found := map[string]node{}
	var index uint64
	for _, path := range append([]string{"/"}, sortedKeys(k.hidden)...) {
		root, at, err := call(http.MethodGet, endpoint, path, url.Values{"recursive": {"true"}, "quorum": {"true"}})
		if err != nil {
			return nil, 0, err
		}
		index = at
		collect(found, root)
	}
	return found, index, nil
}

func collect(found map[string]node, n node) {
	if n.Key != "" {
		found[n.Key] = n
	}
	for _, child := range n.Nodes {
		collect(found, child)
	}
}

func sortedKeys(set map[string]bool) []string {
	var all []string
	for key := range set {
		all = append(all, key)
	}
	return all
}

// call sends a request and returns the node of the answer, which is empty after a refusal.
func call(method, endpoint, path string, form url.Values) (node, uint64, error) {
	target := endpoint + "/v2/keys" + (&url.URL{Path: path}).EscapedPath()
	body := ""
	if method == http.MethodGet || method == http.MethodDelete {
		target += "?" + form.Encode()
	} else {
		body = form.Encode()
	}
	request, err := http.NewRequest(method, target, strings.NewReader(body))
	if err != nil {
		return node{}, 0, err
	}
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return node{}, 0, err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		return node{}, 0, err
	}
	var answer struct{ Node node }
	// etcd 3.5 refuses updates of directories with status 500.
	isRefused := response.StatusCode < 500 || strings.Contains(string(text), "Not a file")
	if err := json.Unmarshal(text, &answer); err != nil || !isRefused {
		return node{}, 0, fmt.Errorf("%s %s %s: status %d: %s", method, path, form.Encode(), response.StatusCode, text)
	}
	index, err := strconv.ParseUint(response.Header.Get("X-Etcd-Index"), 10, 64)
	return answer.Node, index, err
}

// difference compares two stores. TTLs run on while the data moves.
func difference(expected, found map[string]node) error {
	for path, want := range expected {
		got, exists := found[path]
		if !exists {
			return fmt.Errorf("%s is missing", path)
		}
		ttl := want.TTL - got.TTL
		if got.Value != want.Value || got.Dir != want.Dir || (want.TTL == 0) != (got.TTL == 0) || ttl < -2 || ttl > 300 {
			return fmt.Errorf("%s: expected %+v, found %+v", path, want, got)
		}
	}
	for path := range found {
		if _, exists := expected[path]; !exists {
			return fmt.Errorf("%s has appeared", path)
		}
	}
	return nil
}

// contents returns a checksum of all files in a directory, with their names.
func contents(dir string) ([]byte, error) {
	sum := sha256.New()
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		text, err := os.ReadFile(path)
		fmt.Fprintf(sum, "%s %d\n", path, len(text))
		sum.Write(text)
		return err
	})
	return sum.Sum(nil), err
}
