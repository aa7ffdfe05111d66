package play

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"stanchion.invalid/conformance/cmd/twin/day"
	"stanchion.invalid/conformance/cmd/twin/record"
	"stanchion.invalid/conformance/internal/harness"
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

// list returns a read of a prefix.
func (c *client) list(prefix string) func(context.Context) error {
	return func(ctx context.Context) error {
		_, err := c.Get(ctx, prefix, clientv3.WithPrefix())
		return err
	}
}

// lists loads ten parts at once, as a controller does at its start. Next to it, a fast client lists the whole catalog.
func lists(c *client) {
	p := c.play
	p.needCatalog()
	p.at(rush-time.Second, func() {
		together(10, func(i int) { c.doWithin(listTimeout, "list", c.list(catalogPart(i))) })
	})
	neighbour := p.newClient("lists-neighbour", c.at, day.Fast)
	p.everyFrom(rush+time.Second, 5*time.Second, func() { neighbour.do("list", neighbour.list(catalog)) })
}

// txnRanges sends 24 transactions at once. Their compare fails, so each returns the catalog instead of writing.
func txnRanges(c *client) {
	const key = "/catalog/marker"
	c.play.needCatalog()
	c.play.at(rush, func() {
		together(24, func(int) {
			c.doWithin(listTimeout, "txn", func(ctx context.Context) error {
				exists := clientv3.Compare(clientv3.Version(key), ">", 0)
				txn, err := c.Txn(ctx).If(exists).Then(clientv3.OpPut(key, "")).Else(clientv3.OpGet(catalog, clientv3.WithPrefix())).Commit()
				if err == nil && txn.Succeeded {
					c.play.breach(record.RightAnswers, c.at, fmt.Errorf("a compare finds %s, which nobody has written", key))
				}
				return err
			})
		})
	})
}

// jsonLists uses the JSON gateway over HTTP/1.1: small puts, and lists on many connections at once.
func jsonLists(c *client) {
	p, endpoints := c.play, c.Endpoints()
	p.needCatalog()
	g := &gateway{client: c, http: &http.Client{Transport: &http.Transport{
		TLSClientConfig: p.clientTLS,
		DialContext:     func(ctx context.Context, _, address string) (net.Conn, error) { return c.line.dial(ctx, address) },
	}}}
	p.every(time.Second, func() {
		g.do(timeout, "put", endpoints[0], "kv/put", &pb.PutRequest{Key: []byte("/json/key"), Value: []byte(filler(20))}, &pb.PutResponse{})
	})
	// A fast client would only keep the processors busy with the whole catalog.
	prefix := catalog
	if c.line.pace == day.Fast {
		prefix = catalogPart(0)
	}
	all := &pb.RangeRequest{Key: []byte(prefix), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(prefix))}
	p.at(rush, func() {
		together(16, func(i int) {
			g.do(listTimeout, "list", endpoints[i%len(endpoints)], "kv/range", all, &pb.RangeResponse{})
		})
	})
}

// gateway is a client of the JSON gateway.
type gateway struct {
	client *client
	http   *http.Client
	// decoding leaves the other processors to the members.
	decoding sync.Mutex
}

// do makes a request to one of the client's endpoints. It checks the answer after the call, because decoding takes long.
func (g *gateway) do(limit time.Duration, name, endpoint, route string, request, answer proto.Message) {
	p := g.client.play
	x := p.ledger.open(request, p.now())
	var text bytes.Buffer
	succeeded := g.client.doWithin(limit, name, func(ctx context.Context) error {
		token, err := g.signIn(ctx, endpoint)
		if err != nil {
			return err
		}
		text.Reset()
		return g.post(ctx, endpoint+"/v3/"+route, token, request, &text)
	})
	if !succeeded || p.release != harness.Ours {
		return
	}
	g.decoding.Lock()
	defer g.decoding.Unlock()
	err := protojson.Unmarshal(text.Bytes(), answer)
	p.breach(record.RightAnswers, record.MemberAt(endpoint), err)
	p.blame(record.MemberAt(endpoint), x.close(answer, err, p.now()))
}

// signIn returns a token on a day with users.
func (g *gateway) signIn(ctx context.Context, endpoint string) (string, error) {
	if !g.client.play.day.Has(day.Users) {
		return "", nil
	}
	var answer bytes.Buffer
	var login struct{ Token string }
	err := g.post(ctx, endpoint+"/v3/auth/authenticate", "", map[string]string{"name": g.client.name, "password": password}, &answer)
	if err == nil {
		err = json.Unmarshal(answer.Bytes(), &login)
	}
	return login.Token, err
}

// post returns errors in the form of the Go client.
func (g *gateway) post(ctx context.Context, url, token string, body any, answer io.Writer) error {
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
		return rpctypes.Error(status.Error(cmp.Or(refusal.Code, codes.Unknown), refusal.Message))
	}
	if err != nil {
		return status.Error(codes.Unavailable, err.Error())
	}
	return nil
}

// unlessCompacted drops the error for a compacted revision. The ledger checks that somebody has asked for that compaction.
func unlessCompacted(err error) error {
	if errors.Is(err, rpctypes.ErrCompacted) {
		return nil
	}
	return err
}
