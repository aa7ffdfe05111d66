package main

import (
	"context"
	"fmt"
	"time"

	"stanchion.invalid/conformance/internal/harness"
)

// waits are two requests that wait for the same event.
type waits struct {
	request request
	cancel  context.CancelFunc
	events  [2]chan answer
}

// wait sends a request that waits, and returns when both servers have sent their headers.
func (p *pair) wait(r request) (*waits, error) {
	ctx, cancel := context.WithCancel(context.Background())
	w := &waits{request: r, cancel: cancel}
	for i, server := range p.servers {
		response, err := server.send(ctx, r)
		if err != nil {
			cancel()
			return nil, fmt.Errorf("%s: %+v: %w", server.etcd.Release, r, err)
		}
		events := make(chan answer, 1)
		w.events[i] = events
		go func() {
			if event, err := server.read(response, true); err == nil {
				events <- event
			}
		}()
	}
	return w, nil
}

// compare compares the events. If none arrives in time, there is none.
func (w *waits) compare(patience time.Duration) error {
	var answers [2]answer
	timer := time.After(patience)
	select {
	case answers[0] = <-w.events[0]:
	case answers[1] = <-w.events[1]:
	case <-timer:
		return nil
	}
	for i, events := range w.events {
		if answers[i].Status != 0 {
			continue
		}
		select {
		case answers[i] = <-events:
		case <-time.After(harness.Patience):
			return fmt.Errorf("%+v: only one server sent an event: etcd %+v, ours %+v", w.request, answers[0], answers[1])
		}
	}
	return equal(w.request, answers)
}
