// This file has the scenario "odd calls". It compares how both sides accept, refuse and end unusual gRPC calls.

package main

import (
	"context"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

const (
	putPath   = "/etcdserverpb.KV/Put"
	watchPath = "/etcdserverpb.Watch/Watch"
)

// The calls read one key and write another one.
var readKey, writtenKey = []byte("read"), []byte("written")

// validCalls has a unary call, a stream of responses, and two streams in both directions.
var validCalls = []request{
	{path: putPath, message: &pb.PutRequest{Key: writtenKey, Value: []byte("a value")}},
	{path: "/etcdserverpb.KV/RangeStream", message: &pb.RangeRequest{Key: readKey}},
	{path: "/etcdserverpb.Lease/LeaseKeepAlive", message: &pb.LeaseKeepAliveRequest{ID: 4711}},
	{path: watchPath, message: &pb.WatchRequest{
		RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: readKey}},
	}},
}

func oddCalls(ctx context.Context, r *round) error {
	r.ask(ctx, request{path: putPath, message: &pb.PutRequest{Key: readKey, Value: []byte("v")}})
	for _, odd := range slices.Concat(oddHeaders(), oddMessages(), oddEncodings()) {
		for _, valid := range validCalls {
			if valid.path != watchPath || !odd.notForWatch {
				r.compareOddCall(ctx, valid, odd)
			}
		}
	}
	// Only a unary call does not wait for the end of its request.
	for _, odd := range append(oddPaths(putPath), openEnded) {
		r.compareOddCall(ctx, validCalls[0], odd)
	}
	return nil
}

func (r *round) compareOddCall(ctx context.Context, valid request, odd oddity) {
	r.sent++
	name := valid.path + " with " + odd.name
	var results [2]string
	for side := range results {
		var err error
		if results[side], err = r.pair.oddCall(ctx, side, valid, odd); err != nil {
			r.found = append(r.found, fmt.Errorf("%s: %s: %w", name, sideNames[side], err))
			return
		}
	}
	if *verbose {
		fmt.Printf("  %s: %s\n", name, results[theirs])
	}
	switch {
	case results[theirs] == results[ours]:
	case odd.hasInvalidPath && results[ours] == "RST_STREAM PROTOCOL_ERROR":
		count(invalidPath)
	case strings.Contains(results[theirs], "no host or :authority") && strings.Contains(results[ours], "{header:"):
		count(noAuthority)
	case !strings.Contains(results[ours], "{header:") && results[theirs] == strings.Replace(results[ours], "grpc-encoding gzip; ", "", 1):
		count(earlyHeaders)
	default:
		r.found = append(r.found, fmt.Errorf("%s:\n      etcd %s\n      ours %s", name, results[theirs], results[ours]))
	}
}

// oddCall makes a call at one side, and describes its response and its effect on the store.
func (p *pair) oddCall(ctx context.Context, side int, valid request, odd oddity) (string, error) {
	message, err := proto.Marshal(valid.message)
	if err != nil {
		return "", err
	}
	call := newRawCall(valid.path, message)
	odd.apply(call, message)
	response, err := call.send(p.members[side].Address())
	if err != nil {
		return "", err
	}
	result, err := describeResponse(valid.path, response)
	if err != nil {
		return "", err
	}
	// In etcd, the timer that resets the stream races with the handler that sends the status. That handler may see the
	// deadline (4) or the timer's cancellation (1).
	code := response.fields["grpc-status"]
	if odd.expires && (response.end == "RST_STREAM CANCEL" || code == "4" || side == theirs && code == "1") {
		result = fmt.Sprintf("expired after %d messages", len(response.messages))
	}
	deleted, err := pb.NewKVClient(p.conns[side]).DeleteRange(ctx, &pb.DeleteRangeRequest{Key: writtenKey, PrevKv: true})
	for _, pair := range deleted.GetPrevKvs() {
		result += fmt.Sprintf("; stored %q with version %d", pair.Value, pair.Version)
	}
	return result, err
}

func newRawCall(path string, message []byte) *rawCall {
	call := &rawCall{body: prefixed(0, message), frameSize: initialFrameSize}
	call.set(":method", "POST")
	call.set(":scheme", "http")
	call.set(":authority", "localhost")
	call.set(":path", path)
	call.set("content-type", "application/grpc")
	call.set("te", "trailers")
	// Unlike etcd, our server sends gzip only to a client that accepts it.
	call.set("grpc-accept-encoding", "gzip")
	// A watch continues after the end of its request.
	if path == watchPath {
		call.enough = 1
	}
	return call
}

// gzipText separates the words of the gzip library from those of the gRPC server.
var gzipText = regexp.MustCompile(`^(grpc: failed to (?:decompress the message|read decompressed data):).+`)

func describeResponse(path string, response rawResponse) (string, error) {
	var parts []string
	for _, name := range []string{":status", "content-type", "grpc-encoding", "grpc-status"} {
		if value, ok := response.fields[name]; ok {
			parts = append(parts, name+" "+value)
		}
	}
	reason, err := url.PathUnescape(response.fields["grpc-message"])
	if err != nil {
		return "", err
	}
	reason = gzipText.ReplaceAllString(withoutDecoderText(reason), "$1")
	if reason != "" {
		parts = append(parts, "`"+reason+"`")
	}
	for _, message := range response.messages {
		content, err := describeMessage(path, message)
		if err != nil {
			return "", err
		}
		parts = append(parts, content)
	}
	if len(response.rest) > 0 {
		parts = append(parts, fmt.Sprintf("other data %.100q", response.rest))
	}
	return strings.Join(append(parts, response.end), "; "), nil
}

// describeMessage omits the header. Its revision would repeat a difference of an earlier call.
func describeMessage(path string, raw rawMessage) (string, error) {
	method, err := methodOf(path)
	if err != nil {
		return "", err
	}
	payload, err := raw.decompress()
	if err != nil {
		return "", err
	}
	message := newMessage(method.Output())
	if err := proto.Unmarshal(payload, message); err != nil {
		return "", err
	}
	if chunk, ok := message.(*pb.RangeStreamResponse); ok {
		message = chunk.RangeResponse
	}
	if header := headerOf(message); header != nil {
		header.Reset()
	}
	if raw.compressed {
		return "compressed {" + text(message) + "}", nil
	}
	return "{" + text(message) + "}", nil
}
