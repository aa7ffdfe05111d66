// Tests the alert rules and the dashboard of `deploy/monitoring/` with a real Prometheus. It observes a cluster of Stanchion and, in
// complete runs, one of etcd 3.7. Each rule must fire during the fault that it is for, and end after the repair.
package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/members"
)

// quiet is the time in which a healthy cluster under load must not raise an alert.
const quiet = 3 * time.Second

const backupDiffers = "EtcdBackupDiffers"

func main() {
	harness.Run("alerts", func(j *harness.Judge) error {
		clusters := []*cluster{newCluster("stanchion"), newCluster("etcd")}
		clusters = clusters[:harness.Share(len(clusters))]
		releases := []string{harness.Ours, "3.7"}
		targets := map[string][]string{}
		for i, c := range clusters {
			defer c.end()
			if err := c.start(j.Temp(c.job), releases[i]); err != nil {
				return err
			}
			targets[c.job] = c.addresses()
		}
		// A follower looks for the archive only after its start, so this fault has a cluster of its own.
		split := newCluster("stanchion-split")
		split.isSplit = true
		defer split.end()
		if err := split.start(j.Temp(split.job), harness.Ours); err != nil {
			return err
		}
		split.endLoad()
		targets[split.job] = split.addresses()
		p, rules, err := startPrometheus(j.Temp("prometheus"), targets)
		if err != nil {
			return err
		}
		defer p.end()
		dashboard(j, p, clusters)

		var running sync.WaitGroup
		for _, c := range clusters {
			c.prometheus = p
			running.Go(func() { c.judge(j) })
		}
		running.Go(func() {
			j.Check(split.namesLastMember(p), "a member with another archive raises %s", backupDiffers)
			split.End()
		})
		running.Wait()
		for _, rule := range rules {
			if rule != backupDiffers && !slices.ContainsFunc(slices.Concat(faults...), func(f fault) bool { return slices.Contains(f.alerts, rule) }) {
				j.Check(errors.New("no fault tests it"), "%s", rule)
			}
		}
		return nil
	})
}

// namesLastMember waits until the alert about the archive fires for the last member, and for no other one.
func (c *cluster) namesLastMember(p *prometheus) error {
	firing := fmt.Sprintf(`ALERTS{alertname=%q, alertstate="firing", job=%q`, backupDiffers, c.job)
	last := c.addresses()[2]
	alone := fmt.Sprintf(`%s, instance=%q} unless on (job) %s, instance!=%q}`, firing, last, firing, last)
	return members.Retry(2*time.Minute, func() error { return p.awaitData(alone) })
}

// dashboard checks that each query of the dashboard has data of each cluster.
func dashboard(j *harness.Judge, p *prometheus, clusters []*cluster) {
	queries, err := dashboardQueries()
	if len(queries) == 0 {
		j.Check(errors.Join(errors.New("no queries"), err), "dashboard")
	}
	for _, c := range clusters {
		var missing error
		for _, query := range queries {
			missing = errors.Join(missing, p.awaitData(strings.ReplaceAll(query, "$job", c.job)))
		}
		j.Check(missing, "%s: %d queries of the dashboard have data", c.job, len(queries))
	}
}

// judge injects all faults into one cluster, one group after the other.
func (c *cluster) judge(j *harness.Judge) {
	p := c.prometheus
	err := p.await(c.job, nil)
	if err == nil {
		time.Sleep(quiet)
		err = p.await(c.job, nil)
	}
	j.Check(err, "%s: no alert without a fault", c.job)
	for _, group := range faults {
		group = c.faultsOf(group)
		var repairs []repair
		began := time.Now()
		for _, f := range group {
			repair, err := f.inject(c)
			if repair != nil {
				repairs = append(repairs, repair)
			}
			if err != nil {
				j.Check(err, "%s: %s", c.job, f.name)
			}
		}
		for _, f := range group {
			err := p.await(c.job, f.alerts)
			j.Check(err, "%s: %s raises %s after %.0f s", c.job, f.name, strings.Join(f.alerts, " and "), time.Since(began).Seconds())
		}
		for _, repair := range repairs {
			if err := repair(); err != nil {
				j.Check(err, "%s: repair of %s", c.job, group[0].name)
			}
		}
	}
	j.Check(p.await(c.job, nil), "%s: all alerts end after the repairs", c.job)
}
