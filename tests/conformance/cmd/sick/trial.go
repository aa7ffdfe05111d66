package main

// The verdicts. They wait for states, and compare no times.

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/health/grpc_health_v1"

	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/members"
)

var (
	sickSample      = regexp.MustCompile(`stanchion_member_condition\{cause="(slow-log|hung-log|hung-database|cut-off)"\} 1`)
	forwardedSample = regexp.MustCompile(`(?m)^stanchion_forwarded_calls_total [1-9]`)
)

// trial is a running scenario.
type trial struct {
	scenario
	*cluster
	// member is the sick one. The session `lone` knows only this member, and `all` has all endpoints and the load.
	member    *members.Member
	all, lone *session
	load      load
	// plain has a JSON watch at the sick member, which is never opened again. It writes through `all`.
	plain *session
	// sound ends with the first failure.
	sound context.Context
	fail  func(error)
}

// play starts a cluster with its clients, and runs `body`. Each worker pauses after each put.
func play(dir string, s scenario, pause time.Duration, body func(*trial) error) (err error) {
	t := &trial{scenario: s, cluster: &cluster{Cluster: members.Cluster{Dir: dir}}}
	t.sound, t.fail = context.WithCancelCause(context.Background())
	defer t.end()
	if err := t.start(s); err != nil {
		return err
	}
	t.member = t.Members()[s.sick]
	if t.all, err = t.open("the client of all members", t.fail, t.Endpoints()...); err != nil {
		return err
	}
	if t.lone, err = t.open("the client of the sick member", t.fail, t.member.Client); err != nil {
		return err
	}
	t.plain = &session{Client: t.all.Client}
	t.load.start(t.all, pause)
	return body(t)
}

func (t *trial) judge() error {
	t.await("the clients begin", t.load.succeeds(), t.all.watches(), t.lone.watches())
	if !t.hasUsers && !t.beginsEarlier {
		t.await("a watched key has no history", t.lone.watchesQuietKey(t.fail), t.lone.watches(), t.lone.watches(), t.all.watches(), t.compacts)
	}
	// A restart of its member would end this watch.
	if !t.beginsEarlier {
		t.await("the JSON watch begins", t.opensPlainWatch, t.plain.watches())
	}
	verdict := t.verdict
	if verdict == nil {
		verdict = (*trial).judgeLastingFault
	}
	if err := verdict(t); err != nil {
		t.fail(err)
	}
	t.await("the member returns", t.shows(""), t.probes(true), t.puts(app, prefix, ""))
	t.await("the clients continue after the repair", t.load.succeeds(), t.all.watches(), t.lone.watches(), t.plain.watches())
	t.await("the members have equal data", func(context.Context) error { return t.SameHistory() })
	return context.Cause(t.sound)
}

func (t *trial) judgeLastingFault() error {
	before, err := t.Members()[bystander].Status()
	if err != nil {
		return err
	}
	defer t.fault(t.cluster)()
	if t.advice == (advice{}) {
		t.judgeInaction()
	} else {
		t.judgeReaction()
	}
	after, err := t.Members()[bystander].Status()
	if err != nil {
		return err
	}
	return expect(!t.keepsLeader || after.RaftTerm == before.RaftTerm, "the fault has caused an election")
}

func (t *trial) judgeReaction() {
	if t.handsOver {
		t.await("the leader hands over", t.hasOtherLeader)
	}
	isReady := t.cause == "" || t.cause == "slow-log"
	t.await("the member shows its condition", t.shows(t.cause), t.probes(isReady))
	allRenews, loneRenews := t.all.renews(), t.lone.renews()
	if t.etcds == 2 {
		t.await("calls wait, as with etcd", t.letsPutWait)
	} else {
		t.await("the client of all members continues", t.load.succeeds(), t.all.watches())
		t.await("the clients of the sick member continue", t.puts(app, prefix, ""), t.lone.watches(), t.plain.watches())
		if t.cause != "" {
			t.await("the member counts forwarded calls", t.hasForwarded)
		}
	}
	if t.hasUsers {
		t.await("forwarded calls keep their user", t.puts(app, "/other", "permission denied"), t.puts(nameless, prefix, "user name is empty"))
	}
	if !isReady {
		t.await("etcdctl shows the member", t.isUnhealthy)
	}
	t.await("the log tells the reaction", t.hasLogged)
	t.await("doctor names the member and the cause", t.isDiagnosed)
	t.await("the leases are renewed", allRenews, loneRenews)
	if t.handsOver {
		t.await("the leadership stays away", t.hasOtherLeader)
	}
}

func (t *trial) judgeInaction() {
	began := time.Now()
	// No state shows that nothing will happen. A reaction is due within half of this time.
	time.Sleep(timeout)
	t.await("the clients continue", t.load.succeeds(), t.puts(app, prefix, ""), t.probes(true))
	for _, m := range t.Members() {
		reactions, err := m.Reactions()
		reactions = slices.DeleteFunc(reactions, func(r members.Reaction) bool { return r.Time.Before(began) })
		if err = errors.Join(err, expect(len(reactions) == 0, "%s has reacted: %v", m, reactions)); err != nil {
			t.fail(err)
		}
	}
}

// await repeats each check until it passes. It does nothing after a failure.
func (t *trial) await(state string, checks ...func(context.Context) error) {
	for _, check := range checks {
		if err := members.Retry(*patience, func() error {
			if t.sound.Err() != nil {
				return nil
			}
			ctx, cancel := context.WithTimeout(t.sound, 2*timeout)
			defer cancel()
			err := check(ctx)
			if err != nil {
				time.Sleep(200 * time.Millisecond)
			}
			return err
		}); err != nil {
			t.fail(fmt.Errorf("waited in vain until %s: %w", state, err))
		}
	}
}

// compacts removes the history that both sessions have watched.
func (t *trial) compacts(ctx context.Context) error {
	_, err := t.all.Compact(ctx, min(t.all.watched.Load(), t.lone.watched.Load()))
	return err
}

func (t *trial) hasOtherLeader(context.Context) error {
	own, errOwn := t.member.Status()
	other, errOther := t.Members()[bystander].Status()
	if err := errors.Join(errOwn, errOther); err != nil {
		return err
	}
	return expect(other.Leader != 0 && other.Leader != own.Header.MemberId, "the leader is %x", other.Leader)
}

func (t *trial) hasLogged(context.Context) error {
	reactions, err := t.member.Reactions()
	isRight := func(r members.Reaction) bool { return r.Cause == t.cause || t.cause == "" && r.BlamesLinks }
	return errors.Join(err, expect(slices.ContainsFunc(reactions, isRight), "it has %v", reactions))
}

// shows checks the sickness in the member's metrics. A sound member has the empty one.
func (t *trial) shows(cause string) func(context.Context) error {
	return func(ctx context.Context) error {
		page, err := t.fetch(ctx, "/metrics", "", nil)
		var shown string
		for _, sample := range sickSample.FindAllSubmatch(page, -1) {
			shown += string(sample[1])
		}
		return errors.Join(err, expect(shown == cause, "its sickness is %q instead of %q", shown, cause))
	}
}

func (t *trial) hasForwarded(ctx context.Context) error {
	page, err := t.fetch(ctx, "/metrics", "", nil)
	return errors.Join(err, expect(forwardedSample.Match(page), "it has counted none"))
}

// probes checks the answers of /readyz and of gRPC's health service.
func (t *trial) probes(pass bool) func(context.Context) error {
	return func(ctx context.Context) error {
		health, err := grpc_health_v1.NewHealthClient(t.lone.ActiveConnection()).Check(ctx, &grpc_health_v1.HealthCheckRequest{})
		if err != nil || (health.Status == grpc_health_v1.HealthCheckResponse_SERVING) != pass {
			return fmt.Errorf("gRPC health: %v, error: %v", health, err)
		}
		if _, err = t.fetch(ctx, "/readyz", "", nil); pass {
			return err
		}
		return expectError(err, "503 Service Unavailable")
	}
}

func (t *trial) isUnhealthy(context.Context) error {
	args := append([]string{"endpoint", "health", "--command-timeout=1s", "--endpoints=" + t.member.Client}, t.ctlFlags...)
	output, _ := exec.Command(harness.Tool(etcd, "etcdctl"), args...).CombinedOutput()
	return expect(strings.Contains(string(output), "is unhealthy"), "it prints %s", output)
}

// puts checks that a put at the sick member succeeds with gRPC and JSON, or else gets the refusal.
func (t *trial) puts(user, key, refusal string) func(context.Context) error {
	return func(ctx context.Context) error {
		grpc, gateway := t.putGRPC(ctx, user, key), t.putJSON(ctx, user, key)
		if refusal == "" {
			return errors.Join(grpc, gateway)
		}
		if t.hasUsers && (grpc == nil || gateway == nil) {
			t.fail(fmt.Errorf("%s has written %s without the permission; gRPC: %v, JSON: %v", user, key, grpc, gateway))
		}
		return errors.Join(expectError(grpc, refusal), expectError(gateway, refusal))
	}
}

// advice is a finding of `ctl doctor`. A scenario names a part of the fact.
type advice struct{ Check, Subject, Fact string }

func (t *trial) isDiagnosed(context.Context) error {
	args := append([]string{"ctl", "--write-out=json", "--endpoints=" + strings.Join(t.Endpoints(), ",")}, t.ctlFlags...)
	// The exit code repeats a part of the report.
	output, exit := harness.Output(nil, harness.Binary(), append(args, "doctor", "--skip-data")...)
	var report struct{ Findings []advice }
	if err := json.Unmarshal(output, &report); err != nil {
		return errors.Join(exit, err)
	}
	isRight := func(a advice) bool {
		return a.Check == t.advice.Check && a.Subject == t.member.Name && strings.Contains(a.Fact, t.advice.Fact)
	}
	isWrong := func(a advice) bool { return a.Check == "sick" && !isRight(a) }
	return expect(slices.ContainsFunc(report.Findings, isRight) && !slices.ContainsFunc(report.Findings, isWrong), "it reports %v", report.Findings)
}

func expect(holds bool, format string, args ...any) error {
	if holds {
		return nil
	}
	return fmt.Errorf(format, args...)
}

func expectError(err error, text string) error {
	return expect(err != nil && strings.Contains(err.Error(), text), "the error is %v instead of %q", err, text)
}
