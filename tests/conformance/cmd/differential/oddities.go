// This file lists the ways in which the scenario "odd calls" changes a valid call.

package main

import (
	"fmt"
	"slices"
	"strings"
)

// oddity is a change of a valid call, which has the given message.
type oddity struct {
	name  string
	apply func(c *rawCall, message []byte)
	// notForWatch is set if etcd's Watch sends nothing, or if its first response races with the end of the stream.
	notForWatch bool
	// expires is set if the call ends by its timeout.
	expires bool
	// hasInvalidPath is set if HTTP/2 forbids the path.
	hasInvalidPath bool
}

// receiveLimit is the default of --max-request-bytes plus etcd's allowance for gRPC.
const receiveLimit = 2 << 20

func (o oddity) exceptWatch() oddity {
	o.notForWatch = true
	return o
}

func (o oddity) and(other oddity) oddity {
	return oddity{name: o.name + ", " + other.name, apply: func(c *rawCall, message []byte) {
		o.apply(c, message)
		other.apply(c, message)
	}}
}

func withHeader(name string, values ...string) oddity {
	return oddity{name: fmt.Sprintf("%s %q", name, values), apply: func(c *rawCall, _ []byte) { c.set(name, values...) }}
}

func withEach(name string, values ...string) (all []oddity) {
	for _, value := range values {
		all = append(all, withHeader(name, value))
	}
	return all
}

func withInvalidPath(path string) oddity {
	odd := withHeader(":path", path)
	odd.hasInvalidPath = true
	return odd
}

func withBody(name string, body func(message []byte) []byte) oddity {
	return oddity{name: name, apply: func(c *rawCall, message []byte) { c.body = body(message) }}
}

func withGzip(name string, payload func(message []byte) []byte) oddity {
	return withHeader("grpc-encoding", "gzip").and(withBody(name, func(m []byte) []byte { return prefixed(1, payload(m)) }))
}

var (
	noMessage  = withBody("no message", func([]byte) []byte { return nil })
	compressed = withBody("compressed", func(m []byte) []byte { return prefixed(1, gzipped(m)) })
	openEnded  = oddity{name: "no end", apply: func(c *rawCall, _ []byte) { c.staysOpen = true }}
)

func oddHeaders() []oddity {
	return slices.Concat(
		withEach(":method", "POST", "GET", "PUT", "OPTIONS", "post"),
		withEach("content-type", "application/grpc+proto", "application/grpc+json", "application/grpc+", "application/grpc;charset=utf-8",
			"application/grpc-web", "application/grpcx", "Application/GRPC", "application/json", "text/plain", ""),
		withEach("grpc-timeout", "1H", "99999999H", "00000600S", "0n", "0S", "", "5", "S", "5s", "123456789S", "-5S", "+5S", "1.5S"),
		withEach("trace-bin", "YQ==", "YQ", "", "!!!!", "YQ=", "Y", "YW-_", "YQ,YQ"),
		withEach("hasleader", "true", "yes"),
		withEach("client-api-version", "\xff"),
		[]oddity{
			withHeader("content-type"),
			withHeader("content-type", "text/plain", "application/grpc"),
			withHeader("grpc-timeout", "0n", "1H"),
			withHeader("te"),
			withHeader("connection", "close"),
			withHeader(":scheme", "https"),
			withHeader(":authority"),
			withHeader(":authority").and(withHeader("host", "etcd")),
			withHeader("host", "other"),
			withHeader("host", "one", "two"),
			// Pairs of faults show the order of the checks.
			withHeader(":method", "GET").and(withHeader("content-type", "text/plain")),
			withHeader(":method", "GET").and(withHeader("grpc-timeout", "5")),
			withHeader(":method", "GET").and(withHeader("grpc-timeout", "0n")),
			withHeader("grpc-encoding", "snappy").and(withHeader("grpc-timeout", "0n")),
		},
	)
}

func oddMessages() []oddity {
	expiring := withHeader("grpc-timeout", "50m").and(noMessage).and(openEnded)
	expiring.expires = true
	tooLarge := withBody("length above the limit", func([]byte) []byte { return prefixed(0, make([]byte, receiveLimit+1))[:20] })
	return []oddity{
		expiring,
		tooLarge,
		tooLarge.and(openEnded),
		noMessage.exceptWatch(),
		{name: "frames of one byte", apply: func(c *rawCall, _ []byte) { c.frameSize = 1 }},
		withBody("empty message", func([]byte) []byte { return prefixed(0, nil) }).exceptWatch(),
		withBody("two messages", func(m []byte) []byte { return slices.Repeat(prefixed(0, m), 2) }).exceptWatch(),
		withBody("truncated second prefix", func(m []byte) []byte { return append(prefixed(0, m), 0, 0) }).exceptWatch(),
		withBody("truncated second message", func(m []byte) []byte { return append(prefixed(0, m), prefixed(0, m)[:6]...) }).exceptWatch(),
		withBody("truncated prefix", func(m []byte) []byte { return prefixed(0, m)[:3] }).exceptWatch(),
		withBody("only a prefix", func(m []byte) []byte { return prefixed(0, m)[:messagePrefix] }),
		withBody("truncated message", func(m []byte) []byte { return prefixed(0, m)[:messagePrefix+len(m)-1] }),
		withBody("largest length", func([]byte) []byte { return []byte{0, 255, 255, 255, 255} }),
		withBody("invalid protobuf", func([]byte) []byte { return prefixed(0, []byte{255}) }),
		withBody("flag 2", func(m []byte) []byte { return prefixed(2, m) }),
		withBody("flag 128", func(m []byte) []byte { return prefixed(128, m) }),
	}
}

func oddEncodings() []oddity {
	valid := withHeader("grpc-encoding", "gzip").and(compressed)
	return append(withEach("grpc-encoding", "gzip", "identity", "", "GZIP", "deflate"),
		valid,
		valid.and(withHeader("grpc-accept-encoding", "identity, gzip")),
		withHeader("grpc-accept-encoding"),
		compressed,
		withHeader("grpc-encoding", "identity").and(compressed),
		withHeader("grpc-encoding", "snappy").and(compressed),
		withGzip("two members", func(m []byte) []byte { return gzipped(m[:len(m)/2], m[len(m)/2:]) }),
		withGzip("empty first member", func(m []byte) []byte { return gzipped(nil, m) }),
		withGzip("no member", func([]byte) []byte { return nil }),
		withGzip("garbage", func([]byte) []byte { return []byte("this is not a gzip stream") }),
		withGzip("garbage at the end", func(m []byte) []byte { return append(gzipped(m), "this is not a gzip stream"...) }),
		withGzip("one byte at the end", func(m []byte) []byte { return append(gzipped(m), 0) }),
		withGzip("truncated header", func(m []byte) []byte { return gzipped(m)[:4] }),
		withGzip("truncated data", func(m []byte) []byte { return gzipped(m)[:12] }),
		withGzip("wrong checksum", func(m []byte) []byte {
			stream := gzipped(m)
			stream[len(stream)-8] ^= 1
			return stream
		}),
		withGzip("zeros up to the limit", func([]byte) []byte { return gzipped(make([]byte, receiveLimit)) }),
		withGzip("above the limit", func([]byte) []byte { return gzipped(make([]byte, receiveLimit+1)) }),
		withGzip("two members above the limit", func(m []byte) []byte { return gzipped(m, make([]byte, receiveLimit)) }),
	)
}

// oddPaths returns the wrong forms of a method's path.
func oddPaths(path string) []oddity {
	service := path[:strings.LastIndex(path, "/")]
	return append(
		withEach(":path", path+"x", path+"/", path+"?a=b", "/"+path, "/v3"+path, strings.ToLower(path),
			strings.Replace(path, ".", "%2E", 1), service, service+"/", "/", "/health", "/v3/kv/put"),
		withInvalidPath(path[1:]),
		withInvalidPath(""),
		withHeader(":path", path+"x").and(withHeader("grpc-encoding", "snappy")),
		withHeader(":path", path+"x").and(noMessage).and(openEnded),
	)
}
