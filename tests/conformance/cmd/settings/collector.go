package main

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"

	export "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	common "go.opentelemetry.io/proto/otlp/common/v1"
	trace "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/grpc"
)

// collector is OpenTelemetry's gRPC service. It keeps all spans.
type collector struct {
	export.UnimplementedTraceServiceServer
	server *grpc.Server
	// stalled holds up all requests while it is locked.
	stalled sync.RWMutex

	lock     sync.Mutex
	spans    []*trace.Span
	resource string
}

func newCollector() *collector {
	c := &collector{server: grpc.NewServer()}
	export.RegisterTraceServiceServer(c.server, c)
	return c
}

func (c *collector) listen(port int) error {
	listener, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
	if err == nil {
		go func() { _ = c.server.Serve(listener) }()
	}
	return err
}

func (c *collector) Export(_ context.Context, request *export.ExportTraceServiceRequest) (*export.ExportTraceServiceResponse, error) {
	c.stalled.RLock()
	defer c.stalled.RUnlock()
	c.lock.Lock()
	defer c.lock.Unlock()
	for _, resource := range request.ResourceSpans {
		c.resource = attributes(resource.Resource.Attributes)
		for _, scope := range resource.ScopeSpans {
			c.spans = append(c.spans, scope.Spans...)
		}
	}
	return &export.ExportTraceServiceResponse{}, nil
}

// children returns the spans below a span, in the order of their arrival.
func (c *collector) children(id []byte) []*trace.Span {
	c.lock.Lock()
	defer c.lock.Unlock()
	return slices.DeleteFunc(slices.Clone(c.spans), func(span *trace.Span) bool { return !slices.Equal(span.ParentSpanId, id) })
}

// tree describes the spans below a span, without their times and the phases of writes.
func (c *collector) tree(id []byte) string {
	var lines []string
	for _, span := range c.children(id) {
		if slices.Contains(phases, span.Name) {
			continue
		}
		var events []string
		for _, event := range span.Events {
			if event.Name != "exception" {
				events = append(events, event.Name)
			}
		}
		lines = append(lines, fmt.Sprintf("%s %s trace %x %q flags %x status %d %s %q [%s]", span.Name, span.Kind, span.TraceId, span.TraceState,
			span.Flags, span.Status.GetCode(), attributes(span.Attributes), events, c.tree(span.SpanId)))
	}
	slices.Sort(lines)
	return strings.Join(lines, "; ")
}

// attributes omits the listener's address, which Stanchion does not record.
func attributes(all []*common.KeyValue) string {
	var texts []string
	for _, one := range all {
		if !strings.HasPrefix(one.Key, "server.") {
			texts = append(texts, fmt.Sprintf("%s=%v", one.Key, one.Value.Value))
		}
	}
	slices.Sort(texts)
	return strings.Join(texts, ",")
}
