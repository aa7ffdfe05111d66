// Package registers records operations on single keys, and checks that their history is linearizable.
package registers

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// Kind is the kind of an operation.
type Kind int

const (
	Read Kind = iota
	Write
	CompareAndSwap
	Remove
)

// Input is an operation.
type Input struct {
	Kind Kind
	Key  string
	// Old is the expected value of a CompareAndSwap, and Value the written one; "" = no value.
	Old, Value string
}

// output is the result that the client received.
type output struct {
	// unknown: there was no response, so the operation may take effect at any later time or never.
	unknown bool
	// value is the result of a read.
	value string
	// done: the swap succeeded, or the removed key existed.
	done bool
}

// model is a key with an optional value. Each key has a separate history.
var model = porcupine.Model{
	Partition: func(history []porcupine.Operation) [][]porcupine.Operation {
		byKey := map[string][]porcupine.Operation{}
		var keys []string
		for _, op := range history {
			key := op.Input.(Input).Key
			if _, known := byKey[key]; !known {
				keys = append(keys, key)
			}
			byKey[key] = append(byKey[key], op)
		}
		parts := make([][]porcupine.Operation, 0, len(keys))
		for _, key := range keys {
			parts = append(parts, byKey[key])
		}
		return parts
	},
	Init: func() any { return "" },
	Step: func(state, in, out any) (bool, any) {
		held, i, o := state.(string), in.(Input), out.(output)
		switch i.Kind {
		case Read:
			return o.value == held, held
		case Write:
			return true, i.Value
		case Remove:
			return o.unknown || o.done == (held != ""), ""
		default:
			swaps := held == i.Old
			if swaps {
				held = i.Value
			}
			return o.unknown || o.done == swaps, held
		}
	},
	DescribeOperation: func(in, out any) string {
		i, o := in.(Input), out.(output)
		return fmt.Sprintf("%s: %v(%q, %q) -> %+v", i.Key, i.Kind, i.Old, i.Value, o)
	},
}

// Recorder stores the history, with times in nanoseconds of one clock.
type Recorder struct {
	began time.Time

	mu      sync.Mutex
	history []porcupine.Operation
	clients int
	// acked contains the revision of each acknowledged value.
	acked map[Pair]int64
}

// NewRecorder returns an empty history.
func NewRecorder() *Recorder { return &Recorder{began: time.Now(), acked: map[Pair]int64{}} }

func (r *Recorder) now() int64 { return time.Since(r.began).Nanoseconds() }

// Client returns a number for a client that performs one operation at a time.
func (r *Recorder) Client() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.clients++
	return r.clients - 1
}

// Age returns the time since the beginning of the history.
func (r *Recorder) Age() time.Duration { return time.Since(r.began) }

// Do performs an operation and records it. After an error the operation may still take effect, so the client must continue
// under a new number.
func (r *Recorder) Do(ctx context.Context, client *clientv3.Client, number int, in Input) error {
	call := r.now()
	out, revision, err := perform(ctx, client, in)
	if err == nil {
		r.add(number, in, call, out, revision)
	} else if in.Kind != Read {
		r.add(number, in, call, output{unknown: true}, 0)
	}
	return err
}

// Keys returns the keys of all operations.
func (r *Recorder) Keys() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	keys := map[string]bool{}
	for _, op := range r.history {
		keys[op.Input.(Input).Key] = true
	}
	return slices.Sorted(maps.Keys(keys))
}

// Pair is a key with one of its values.
type Pair struct{ Key, Value string }

// Acknowledged returns the revision of each acknowledged write.
func (r *Recorder) Acknowledged() map[Pair]int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return maps.Clone(r.acked)
}

// FirstRevisionSince returns the lowest revision of the acknowledged writes that began at this [Recorder.Age] or later.
func (r *Recorder) FirstRevisionSince(age time.Duration) int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	first := never
	for _, op := range r.history {
		in := op.Input.(Input)
		if revision, isAcknowledged := r.acked[Pair{in.Key, in.Value}]; isAcknowledged && in.Kind != Read && op.Call >= age.Nanoseconds() {
			first = min(first, revision)
		}
	}
	return first
}

// never is later than the end of any operation.
const never = int64(1) << 62

func (r *Recorder) add(client int, in Input, call int64, out output, revision int64) {
	op := porcupine.Operation{ClientId: client, Input: in, Call: call, Output: out, Return: r.now()}
	if out.unknown {
		op.Return = never
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.history = append(r.history, op)
	if revision > 0 {
		r.acked[Pair{in.Key, in.Value}] = revision
	}
}

// Counts returns the numbers of answered operations and of those with an unknown result.
func (r *Recorder) Counts() (answered, unknown int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, op := range r.history {
		if op.Output.(output).unknown {
			unknown++
		} else {
			answered++
		}
	}
	return answered, unknown
}

// Judge searches for an order of all operations that explains every result.
func (r *Recorder) Judge(limit time.Duration) error {
	r.mu.Lock()
	history := r.history
	r.mu.Unlock()
	switch porcupine.CheckOperationsTimeout(model, history, limit) {
	case porcupine.Ok:
		return nil
	case porcupine.Unknown:
		return fmt.Errorf("no verdict on %d operations after %s", len(history), limit)
	default:
		return fmt.Errorf("no order of operations explains %s", firstIllegal(history))
	}
}

// perform executes an operation. It returns the revision of an acknowledged write, otherwise 0.
func perform(ctx context.Context, client *clientv3.Client, in Input) (output, int64, error) {
	switch in.Kind {
	case Read:
		got, err := client.Get(ctx, in.Key)
		if err != nil {
			return output{}, 0, err
		}
		if len(got.Kvs) == 0 {
			return output{}, 0, nil
		}
		return output{value: string(got.Kvs[0].Value)}, 0, nil
	case Write:
		put, err := client.Put(ctx, in.Key, in.Value)
		if err != nil {
			return output{}, 0, err
		}
		return output{}, put.Header.Revision, nil
	case Remove:
		deleted, err := client.Delete(ctx, in.Key)
		if err != nil {
			return output{}, 0, err
		}
		return output{done: deleted.Deleted > 0}, 0, nil
	default:
		expected := clientv3.Compare(clientv3.Value(in.Key), "=", in.Old)
		if in.Old == "" {
			expected = clientv3.Compare(clientv3.Version(in.Key), "=", 0)
		}
		txn, err := client.Txn(ctx).If(expected).Then(clientv3.OpPut(in.Key, in.Value)).Commit()
		if err != nil {
			return output{}, 0, err
		}
		if !txn.Succeeded {
			return output{}, 0, nil
		}
		return output{done: true}, txn.Header.Revision, nil
	}
}

// firstIllegal returns the name and operations of a register without a valid order.
func firstIllegal(history []porcupine.Operation) string {
	for _, part := range model.Partition(history) {
		if !porcupine.CheckOperations(model, part) {
			text := part[0].Input.(Input).Key
			for _, op := range part {
				text += fmt.Sprintf("\n      client %d [%d, %d] %s", op.ClientId, op.Call, op.Return,
					model.DescribeOperation(op.Input, op.Output))
			}
			return text
		}
	}
	return "the history"
}
