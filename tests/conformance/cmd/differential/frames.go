// This file makes gRPC calls with HTTP/2 frames, because a gRPC library sends only valid calls.

package main

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"slices"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"stanchion.invalid/conformance/internal/harness"
)

const (
	// messagePrefix is the size of the flag and the length in front of a gRPC message.
	messagePrefix = 5
	// The initial limits of HTTP/2.
	initialFrameSize = 16384
	initialTableSize = 4096
)

// rawCall is a call on a connection of its own. Request and response must fit into the initial window of 64 KiB.
type rawCall struct {
	headers []hpack.HeaderField
	body    []byte
	// frameSize is the largest size of a DATA frame.
	frameSize int
	// staysOpen omits the end of the request.
	staysOpen bool
	// enough is the number of messages after which the client leaves. With 0, it waits for the end of the response.
	enough int
}

// rawResponse is all that the server has sent for a call.
type rawResponse struct {
	// fields has the headers and the trailers.
	fields   map[string]string
	messages []rawMessage
	// rest is the beginning of an incomplete message.
	rest []byte
	// end tells how the response has ended.
	end string
}

type rawMessage struct {
	compressed bool
	payload    []byte
}

// set replaces a header with one for each value.
func (c *rawCall) set(name string, values ...string) {
	c.headers = slices.DeleteFunc(c.headers, func(f hpack.HeaderField) bool { return f.Name == name })
	for _, value := range values {
		if field := (hpack.HeaderField{Name: name, Value: value}); field.IsPseudo() {
			c.headers = slices.Insert(c.headers, 0, field)
		} else {
			c.headers = append(c.headers, field)
		}
	}
}

// encode returns the preface of the connection and the frames of the request. Writes to a buffer cannot fail.
func (c *rawCall) encode() []byte {
	var block bytes.Buffer
	encoder := hpack.NewEncoder(&block)
	for _, field := range c.headers {
		_ = encoder.WriteField(field)
	}
	out := bytes.NewBufferString(http2.ClientPreface)
	framer := http2.NewFramer(out, nil)
	_ = framer.WriteSettings()
	_ = framer.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: block.Bytes(), EndHeaders: true})
	rest := c.body
	for ; len(rest) > c.frameSize; rest = rest[c.frameSize:] {
		_ = framer.WriteData(1, false, rest[:c.frameSize])
	}
	// This frame may be empty. etcd never answers a request that ends with its HEADERS frame.
	_ = framer.WriteData(1, !c.staysOpen, rest)
	return out.Bytes()
}

func (c *rawCall) send(address string) (rawResponse, error) {
	conn, err := net.Dial("tcp", address)
	if err != nil {
		return rawResponse{}, err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(harness.Patience / 6)); err != nil {
		return rawResponse{}, err
	}
	if _, err := conn.Write(c.encode()); err != nil {
		return rawResponse{}, err
	}
	return c.receive(http2.NewFramer(conn, conn))
}

func (c *rawCall) receive(framer *http2.Framer) (rawResponse, error) {
	framer.ReadMetaHeaders = hpack.NewDecoder(initialTableSize, nil)
	response := rawResponse{fields: map[string]string{}}
	for response.end == "" {
		frame, err := framer.ReadFrame()
		if err != nil {
			return response, fmt.Errorf("the response has no end: %w", err)
		}
		switch frame := frame.(type) {
		case *http2.SettingsFrame:
			if !frame.IsAck() {
				// If the server has closed the connection, the next reads tell why.
				_ = framer.WriteSettingsAck()
			}
		case *http2.MetaHeadersFrame:
			for _, field := range frame.Fields {
				response.fields[field.Name] = field.Value
			}
			if frame.StreamEnded() {
				response.end = "trailers"
			}
		case *http2.DataFrame:
			response.addData(frame.Data())
			if frame.StreamEnded() {
				response.end = "no trailers"
			} else if c.enough > 0 && len(response.messages) >= c.enough {
				response.end = "open"
			}
		case *http2.RSTStreamFrame:
			response.end = "RST_STREAM " + frame.ErrCode.String()
		case *http2.GoAwayFrame:
			response.end = "GOAWAY " + frame.ErrCode.String()
		}
	}
	return response, nil
}

func (r *rawResponse) addData(data []byte) {
	r.rest = append(r.rest, data...)
	for len(r.rest) >= messagePrefix {
		end := messagePrefix + int(binary.BigEndian.Uint32(r.rest[1:]))
		if end > len(r.rest) {
			return
		}
		r.messages = append(r.messages, rawMessage{r.rest[0] != 0, r.rest[messagePrefix:end]})
		r.rest = r.rest[end:]
	}
}

func (m rawMessage) decompress() ([]byte, error) {
	if !m.compressed {
		return m.payload, nil
	}
	reader, err := gzip.NewReader(bytes.NewReader(m.payload))
	if err != nil {
		return nil, err
	}
	return io.ReadAll(reader)
}

// prefixed puts a flag and the length in front of a message.
func prefixed(flag byte, message []byte) []byte {
	return append(binary.BigEndian.AppendUint32([]byte{flag}, uint32(len(message))), message...)
}

// gzipped returns a gzip stream with one member for each part.
func gzipped(parts ...[]byte) []byte {
	var out bytes.Buffer
	for _, part := range parts {
		writer := gzip.NewWriter(&out)
		_, _ = writer.Write(part)
		_ = writer.Close()
	}
	return out.Bytes()
}
