package main

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/members"
	"stanchion.invalid/conformance/internal/pki"
	"stanchion.invalid/conformance/internal/relay"
)

// longestGap is the longest time for which a proxy is missing. It is shorter than an election timeout.
const longestGap = 300 * time.Millisecond

// calm disturbs the connections between the members of a healthy cluster with TLS: it resets them, restarts the proxies in
// front of one or all members, and renews certificates. None of this may cause an election.
func calm(j *harness.Judge, release string) error {
	seconds := 60
	if n, err := strconv.Atoi(os.Getenv("FAILOVER_CALM_SECONDS")); err == nil {
		seconds = n
	}
	a, err := pki.New(j.Temp("calm-" + release))
	if err != nil {
		return err
	}
	proxies := relay.New()
	defer proxies.Close()
	c := &members.Cluster{Dir: a.Dir}
	defer c.End()
	open := func(bool) bool { return true }
	for i := range 3 {
		m, err := members.New(c.Dir, fmt.Sprintf("m%d", i), release)
		if err != nil {
			return err
		}
		own, err := a.Issue(m.Name, nil)
		if err != nil {
			return err
		}
		client, err := a.Client(&own)
		if err != nil {
			return err
		}
		m.Secure(client, secured(a, own)...)
		address, err := proxies.Clients(strings.TrimPrefix(m.Listen, "https://"), open)
		if err != nil {
			return err
		}
		m.Peer = "https://" + address
		c.Append(m)
	}
	if err := c.StartAll(); err != nil {
		return err
	}
	before, err := c.Members()[0].Status()
	if err != nil {
		return err
	}
	disturbances := 0
	for deadline := time.Now().Add(time.Duration(seconds) * time.Second); time.Now().Before(deadline); disturbances++ {
		if err := disturb(c, a, proxies); err != nil {
			return err
		}
		time.Sleep(time.Duration(200+rand.IntN(1000)) * time.Millisecond)
	}
	after, err := c.Members()[0].Status()
	if err == nil && (after.RaftTerm != before.RaftTerm || after.Leader != before.Leader) {
		err = fmt.Errorf("%d elections", after.RaftTerm-before.RaftTerm)
	}
	j.Check(err, "%s keeps its leader during %d disturbances of its connections", release, disturbances)
	return nil
}

func disturb(c *members.Cluster, a *pki.Authority, proxies *relay.Relays) error {
	gap := time.Duration(rand.Int64N(int64(longestGap)))
	// Short gaps end while the members still judge the loss of their connections.
	if rand.IntN(2) == 0 {
		gap /= 10
	}
	switch rand.IntN(4) {
	case 0:
		proxies.Reset()
	case 1:
		return proxies.Restart(rand.IntN(3), gap)
	case 2:
		var all sync.WaitGroup
		errs := make([]error, 3)
		for i := range errs {
			all.Go(func() { errs[i] = proxies.Restart(i, gap) })
		}
		all.Wait()
		for _, err := range errs {
			if err != nil {
				return err
			}
		}
	default:
		for _, m := range c.Members() {
			if _, err := a.Issue(m.Name, nil); err != nil {
				return err
			}
		}
	}
	return nil
}

// secured returns the flags of a member with TLS for clients and peers.
func secured(a *pki.Authority, own pki.Pair) []string {
	var flags []string
	for _, kind := range []string{"--", "--peer-"} {
		flags = append(flags, kind+"cert-file="+own.Cert, kind+"key-file="+own.Key, kind+"trusted-ca-file="+a.CA())
	}
	return flags
}
