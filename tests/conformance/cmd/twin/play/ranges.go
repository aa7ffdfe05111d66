package play

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"stanchion.invalid/conformance/cmd/twin/day"
	"stanchion.invalid/conformance/cmd/twin/record"
)

// The catalog has the data for large ranges: four parts of 3 MB.
const (
	catalog      = "/catalog/all/"
	catalogParts = 4
	partKeys     = 300
)

func catalogPart(i int) string { return fmt.Sprintf("%s%d/", catalog, i%catalogParts) }

// needCatalog writes the catalog, unless it exists.
func (p *play) needCatalog() {
	if !p.hasCatalog {
		p.writeCatalog()
	}
}

func (p *play) writeCatalog() {
	for i := range catalogParts {
		p.fill(catalogPart(i), partKeys, 10*kB)
	}
	p.hasCatalog = true
}

// list reads a prefix that always has this number of keys.
func (c *client) list(prefix string, keys int) func(context.Context) error {
	return func(ctx context.Context) error {
		got, err := c.Get(ctx, prefix, clientv3.WithPrefix())
		if err == nil && len(got.Kvs) != keys {
			c.play.breach(record.Linearizable, c.at, fmt.Errorf("a list of %s has %d keys", prefix, len(got.Kvs)))
		}
		return err
	}
}

// lists loads ten parts at once, as a controller does at its start. Next to it, a fast client lists the whole catalog.
func lists(c *client) {
	p := c.play
	p.needCatalog()
	p.at(rush-time.Second, func() {
		together(10, func(i int) { c.doWithin(listTimeout, "list", c.list(catalogPart(i), partKeys)) })
	})
	neighbour := p.newClient("lists-neighbour", c.at, day.Fast)
	p.everyFrom(rush+time.Second, 5*time.Second, func() { neighbour.do("list", neighbour.list(catalog, catalogParts*partKeys)) })
}

// txnRanges sends 24 transactions at once. Their compare fails, so each returns the catalog instead of writing.
func txnRanges(c *client) {
	const key = "/catalog/marker"
	c.play.needCatalog()
	c.play.at(rush, func() {
		together(24, func(int) {
			c.doWithin(listTimeout, "txn", func(ctx context.Context) error {
				exists := clientv3.Compare(clientv3.Version(key), ">", 0)
				_, err := c.Txn(ctx).If(exists).Then(clientv3.OpPut(key, "")).Else(clientv3.OpGet(catalog, clientv3.WithPrefix())).Commit()
				return err
			})
		})
	})
}

// jsonLists uses the JSON gateway over HTTP/1.1: small puts, and lists on many connections at once.
func jsonLists(c *client) {
	p := c.play
	p.needCatalog()
	g := gateway{c, &http.Client{Transport: &http.Transport{
		TLSClientConfig: p.clientTLS,
		DialContext:     func(ctx context.Context, _, address string) (net.Conn, error) { return c.line.dial(ctx, address) },
	}}}
	p.every(time.Second, func() { c.do("put", g.request(0, "kv/put", map[string][]byte{"key": []byte("/json/key")})) })
	// A fast client would only keep the processors busy with the whole catalog.
	prefix := catalog
	if c.line.pace == day.Fast {
		prefix = catalogPart(0)
	}
	all := map[string][]byte{"key": []byte(prefix), "range_end": []byte(clientv3.GetPrefixRangeEnd(prefix))}
	p.at(rush, func() {
		together(16, func(i int) { c.doWithin(listTimeout, "list", g.request(i, "kv/range", all)) })
	})
}

// gateway is a client of the JSON gateway.
type gateway struct {
	client *client
	http   *http.Client
}

// request returns a request to one of the client's endpoints. It signs in first on a day with users.
func (g gateway) request(number int, route string, body any) func(context.Context) error {
	endpoints := g.client.Endpoints()
	url := endpoints[number%len(endpoints)] + "/v3/"
	return func(ctx context.Context) error {
		var login struct{ Token string }
		if g.client.play.day.Has(day.Users) {
			var answer bytes.Buffer
			if err := g.post(ctx, url+"auth/authenticate", "", map[string]string{"name": g.client.name, "password": password}, &answer); err != nil {
				return err
			}
			if err := json.Unmarshal(answer.Bytes(), &login); err != nil {
				return err
			}
		}
		return g.post(ctx, url+route, login.Token, body, io.Discard)
	}
}

// post returns errors in the form of the Go client.
func (g gateway) post(ctx context.Context, url, token string, body any, answer io.Writer) error {
	text, err := json.Marshal(body)
	must("a request", err)
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(text))
	must("a request", err)
	if token != "" {
		request.Header.Set("Authorization", token)
	}
	response, err := g.http.Do(request)
	if err != nil {
		return status.Error(codes.Unavailable, err.Error())
	}
	defer response.Body.Close()
	var refusal struct {
		Code    codes.Code
		Message string
	}
	if response.StatusCode == http.StatusOK {
		_, err = io.Copy(answer, response.Body)
	} else if err = json.NewDecoder(response.Body).Decode(&refusal); err == nil {
		return rpctypes.Error(status.Error(refusal.Code, refusal.Message))
	}
	if err != nil {
		return status.Error(codes.Unavailable, err.Error())
	}
	return nil
}

// unlessCompacted makes a repeated compaction succeed.
func unlessCompacted(err error) error {
	if errors.Is(err, rpctypes.ErrCompacted) {
		return nil
	}
	return err
}
