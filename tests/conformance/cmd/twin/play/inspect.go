package play

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health/grpc_health_v1"

	"stanchion.invalid/conformance/cmd/twin/day"
	"stanchion.invalid/conformance/cmd/twin/record"
	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/members"
)

// inspect records what `ctl status`, `ctl doctor`, the probes and the metrics say. Only the final inspection compares the data.
func (p *play) inspect(isFinal bool) {
	i := record.Inspection{Span: record.Span{From: p.now()}, Final: isFinal, Probes: map[string]record.Probes{}}
	var parts sync.WaitGroup
	parts.Go(func() { i.Status = report[record.Status](p, "status") })
	parts.Go(func() { i.Doctor = p.doctor(isFinal) })
	probes := make([]record.Probes, len(p.machines))
	together(len(p.machines), func(n int) { probes[n] = p.probe(p.machines[n]) })
	parts.Wait()
	for n, m := range p.machines {
		if m.isOurs() {
			i.Probes[m.Name] = probes[n]
		}
	}
	if i.Doctor != nil {
		i.Harmful = slices.DeleteFunc(slices.Clone(i.Doctor.Findings), func(a record.Advice) bool { return !p.isHarmful(a) })
		for _, m := range p.machines {
			if slices.ContainsFunc(i.Doctor.Findings, record.Advice{Severity: "error", Check: "endpoint", Subject: m.Client}.IsLike) {
				i.Unlisted += m.Name
			}
		}
	}
	i.To = p.now()
	p.note(func(r *record.Record) { r.Inspections = append(r.Inspections, i) })
}

var damageLine = regexp.MustCompile(`.*"msg":"(found damage|repaired damage|the repair of the).*`)

// panicsIn searches the whole logs of a play, because a task can panic in a process that goes on, or that is being stopped.
func panicsIn(dir string, d day.Day) (breaches []record.Breach) {
	for _, name := range day.Each(d.Members() + day.StandbyName) {
		log, _ := os.ReadFile(filepath.Join(dir, name+".log")) // A machine that has never started has none.
		if lines := panicLines.Find(log); lines != nil {
			breaches = append(breaches, record.Breach{Promise: record.NoPanics, Member: name, Time: day.Length, Detail: string(lines)})
		}
	}
	return breaches
}

// noteReactions records the reactions to damage and to sickness in the members' logs.
func (p *play) noteReactions() {
	for _, m := range p.machines {
		if lines := damageLine.FindAllString(m.log(), -1); lines != nil {
			p.note(func(r *record.Record) { r.FoundDamage += m.Name })
			var first, last struct {
				TS  time.Time
				Msg string
			}
			if json.Unmarshal([]byte(lines[0]), &first) == nil {
				p.note(func(r *record.Record) { r.FoundAt[m.Name] = p.timeOf(first.TS) })
			}
			if json.Unmarshal([]byte(lines[len(lines)-1]), &last) == nil && last.Msg == "repaired damage" {
				p.note(func(r *record.Record) { r.Repaired[m.Name] = p.timeOf(last.TS) })
			}
		}
		logged, err := m.Reactions()
		must("the log of "+m.Name, err)
		for _, line := range logged {
			if line.Cause == members.DamagedLeader {
				p.note(func(r *record.Record) { r.DamageHandovers = append(r.DamageHandovers, p.timeOf(line.Time)) })
				continue
			}
			reaction := record.Reaction{Member: m.Name, Cause: line.Cause, Time: p.timeOf(line.Time), BlamesLinks: line.BlamesLinks}
			for _, other := range p.machines {
				hasLed, err := other.HasLedAs(line.Transferee)
				if must("the log of "+other.Name, err); hasLed {
					reaction.Successor = other.Name
				}
			}
			p.note(func(r *record.Record) { r.Reactions = append(r.Reactions, reaction) })
		}
	}
}

// timeOf returns the time of the day for that of a log line. Clocks jump by whole hours.
func (p *play) timeOf(logged time.Time) time.Duration {
	since := logged.Sub(*p.began.Load())
	return since - since.Round(time.Hour)
}

func (p *play) doctor(comparesData bool) *record.Doctor {
	if comparesData {
		return report[record.Doctor](p, "doctor")
	}
	return report[record.Doctor](p, "doctor", "--skip-data")
}

// report runs a command of `stanchion ctl`. It returns nil if that prints no JSON.
func report[T interface{ IsFailure() bool }](p *play, args ...string) *T {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	output, err := p.command(ctx, "", harness.Binary(), append([]string{"ctl", "--write-out=json"}, args...)...).Output()
	var result T
	if json.Unmarshal(output, &result) != nil {
		return nil
	}
	if result.IsFailure() != hasFailed(err) && ctx.Err() == nil {
		p.note(func(r *record.Record) { r.WrongExitCodes = append(r.WrongExitCodes, args[0]) })
	}
	return &result
}

var sampleLine = regexp.MustCompile(`(?m)^(\w+) (\S+)$`)

// probe asks a member like a load balancer and a Prometheus. A probe without an answer has failed.
func (p *play) probe(m *machine) (probes record.Probes) {
	if since := m.volume.hungSince.Load(); since != nil {
		probes.Hung = time.Since(*since)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	var parts sync.WaitGroup
	parts.Go(func() { _, probes.Ready = p.fetch(ctx, m.Client+"/readyz") })
	parts.Go(func() { probes.Serving = p.isServing(ctx, m) })
	var isLive, isHealthy bool
	parts.Go(func() { _, isLive = p.fetch(ctx, m.Client+"/livez") })
	parts.Go(func() { _, isHealthy = p.fetch(ctx, m.Client+"/health") })
	page, _ := p.fetch(ctx, m.Client+"/metrics")
	parts.Wait()
	probes.Paths = map[string]bool{"/livez": isLive, "/health": isHealthy}
	probes.Metrics = map[string]float64{}
	for _, sample := range sampleLine.FindAllStringSubmatch(page, -1) {
		if value, err := strconv.ParseFloat(sample[2], 64); err == nil && record.IsJudged(sample[1]) {
			probes.Metrics[sample[1]] = value
		}
	}
	return probes
}

func (p *play) fetch(ctx context.Context, url string) (page string, isOK bool) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	must("a probe", err)
	response, err := (&http.Transport{TLSClientConfig: p.clientTLS, DisableKeepAlives: true}).RoundTrip(request)
	if err != nil {
		return "", false
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	return string(body), err == nil && response.StatusCode == http.StatusOK
}

func (p *play) isServing(ctx context.Context, m *machine) bool {
	security := insecure.NewCredentials()
	if p.clientTLS != nil {
		security = credentials.NewTLS(p.clientTLS)
	}
	conn, err := grpc.NewClient(hostOf.FindString(m.Client), grpc.WithTransportCredentials(security))
	must("a probe", err)
	defer conn.Close()
	answer, err := grpc_health_v1.NewHealthClient(conn).Check(ctx, &grpc_health_v1.HealthCheckRequest{})
	return err == nil && answer.Status == grpc_health_v1.HealthCheckResponse_SERVING
}

var hostOf = regexp.MustCompile(`[^/]*$`)
