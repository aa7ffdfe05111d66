package harness

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Patience is the time limit for operations that normally take a moment. It is long because a busy machine
// may pause for twenty seconds, and a single sync may take seconds.
const Patience = 3 * time.Minute

// Transient returns whether an error is temporary: there is no leader, the leader has changed, the disk is
// slow, or the connection has ended. The request may have been executed nevertheless.
func Transient(err error) bool {
	if errors.Is(err, context.DeadlineExceeded) {
		return true
	}
	code := status.Code(err)
	if told := (rpctypes.EtcdError{}); errors.As(err, &told) {
		code = told.Code()
	}
	return code == codes.Unavailable || code == codes.DeadlineExceeded
}

// Again repeats a call while its error is transient. The request may be executed several times. Each attempt
// has 30 seconds.
func Again(ctx context.Context, call func(context.Context) error) error {
	for deadline := time.Now().Add(Patience); ; {
		short, cancel := context.WithTimeout(ctx, 30*time.Second)
		err := call(short)
		cancel()
		if err == nil || !Transient(err) || ctx.Err() != nil || time.Now().After(deadline) {
			return err
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// WhileItRuns makes a call whose result depends on time, such as the renewal of a lease. If it fails and the
// machine paused for longer than `most` meanwhile, the call is repeated, up to five times. The call gets the
// number of the attempt, so that it can start again from the beginning.
func WhileItRuns(most time.Duration, call func(try int) error) error {
	for try := 1; ; try++ {
		var still atomic.Int64
		done := make(chan struct{})
		go func() {
			for last := time.Now(); ; {
				select {
				case <-done:
					return
				case <-time.After(50 * time.Millisecond):
				}
				now := time.Now()
				still.Store(max(still.Load(), int64(now.Sub(last))))
				last = now
			}
		}()
		err := call(try)
		close(done)
		if err == nil || time.Duration(still.Load()) < most || try == 5 {
			return err
		}
	}
}
