// Tests the console in headless Chromium. Three members with TLS and access control serve it. The program clients/node/console.js
// uses the pages and prints one line for each check.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"

	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/members"
	"stanchion.invalid/conformance/internal/pki"
)

const (
	// batch is the number of keys in one transaction.
	batch = 1000
	// writers is the number of transactions at the same time.
	writers = 8
	// password is that of all users.
	password = "pass word"
)

func main() {
	harness.Run("console", func(j *harness.Judge) error {
		a, err := pki.New(j.Temp("ca"))
		if err != nil {
			return err
		}
		c := &members.Cluster{Dir: j.Temp()}
		defer c.End()
		archive := j.Temp("archive")
		if err := os.Mkdir(archive, 0o700); err != nil {
			return err
		}
		for i := range 3 {
			// The last member does not allow changes.
			if err := add(a, c, fmt.Sprintf("m%d", i), archive, i < 2); err != nil {
				return err
			}
		}
		if err := c.StartAll(); err != nil {
			return err
		}
		keys := harness.Share(1_000_000)
		first := c.Members()[0]
		if err := c.Lead(first); err != nil {
			return err
		}
		client, err := first.Connect()
		if err != nil {
			return err
		}
		defer client.Close()
		if err := errors.Join(fill(client, keys), restrict(client)); err != nil {
			return err
		}
		return browse(j, c, a.CA(), keys)
	})
}

// add creates a member with TLS, a backup and the console.
func add(a *pki.Authority, c *members.Cluster, name, archive string, allowsChanges bool) error {
	m, err := members.New(c.Dir, name, harness.Ours)
	if err != nil {
		return err
	}
	own, err := a.Issue(name, nil)
	if err != nil {
		return err
	}
	config, err := a.Client(nil)
	if err != nil {
		return err
	}
	m.Secure(config, "--cert-file="+own.Cert, "--key-file="+own.Key, "--peer-cert-file="+own.Cert, "--peer-key-file="+own.Key,
		"--peer-trusted-ca-file="+a.CA(), "--peer-client-cert-auth", "--enable-console", "--backup-to="+archive,
		fmt.Sprintf("--console-writes=%t", allowsChanges), fmt.Sprintf("--max-txn-ops=%d", batch))
	c.Append(m)
	return nil
}

// fill writes the keys /million/GROUP/NUMBER.
func fill(client *clientv3.Client, keys int) error {
	var running sync.WaitGroup
	failures := make([]error, writers)
	for writer := range writers {
		running.Go(func() {
			for start := writer * batch; start < keys; start += writers * batch {
				ops := make([]clientv3.Op, 0, batch)
				for number := start; number < min(start+batch, keys); number++ {
					ops = append(ops, clientv3.OpPut(fmt.Sprintf("/million/%03d/%07d", number%100, number), "value"))
				}
				if _, err := client.Txn(context.Background()).Then(ops...).Commit(); err != nil {
					failures[writer] = err
					return
				}
			}
		})
	}
	running.Wait()
	return errors.Join(failures...)
}

// restrict enables access control with the users root and reader. The latter may read /app/ only.
func restrict(client *clientv3.Client) error {
	ctx := context.Background()
	for _, user := range []string{"root", "reader"} {
		_, added := client.UserAdd(ctx, user, password)
		_, created := client.RoleAdd(ctx, user)
		_, granted := client.UserGrantRole(ctx, user, user)
		if err := errors.Join(added, created, granted); err != nil {
			return err
		}
	}
	_, granted := client.RoleGrantPermission(ctx, "reader", "/app/", "/app0", clientv3.PermissionType(clientv3.PermRead))
	_, enabled := client.AuthEnable(ctx)
	return errors.Join(granted, enabled)
}

// browse runs the browser and reports its checks.
func browse(j *harness.Judge, c *members.Cluster, ca string, keys int) error {
	type member struct {
		Name string `json:"name"`
		URL  string `json:"url"`
		PID  int    `json:"pid"`
	}
	settings := struct {
		Members  []member `json:"members"`
		Keys     int      `json:"keys"`
		Password string   `json:"password"`
		Dir      string   `json:"dir"`
		CA       string   `json:"ca"`
		Etcdctl  string   `json:"etcdctl"`
		Etcdutl  string   `json:"etcdutl"`
		Program  string   `json:"program"`
		Seed     uint64   `json:"seed"`
	}{
		Keys: keys, Password: password, Dir: j.Temp(), CA: ca, Etcdctl: harness.Tool("3.7", "etcdctl"), Etcdutl: harness.Tool("3.7", "etcdutl"),
		Program: harness.Binary(), Seed: harness.Seed(),
	}
	for _, m := range c.Members() {
		settings.Members = append(settings.Members, member{m.Name, m.Client, m.PID()})
	}
	text, err := json.Marshal(settings)
	if err != nil {
		return err
	}
	browser := exec.Command("node", filepath.Join(harness.Root(), "clients/node/console.js"), string(text))
	browser.Env = append(os.Environ(), "NODE_PATH="+filepath.Join(harness.Root(), ".work/clients/node/node_modules"))
	browser.Stderr = os.Stderr
	out, err := browser.StdoutPipe()
	if err != nil {
		return err
	}
	if err := browser.Start(); err != nil {
		return err
	}
	lines := bufio.NewScanner(out)
	for lines.Scan() {
		var check struct{ Name, Error string }
		if err := json.Unmarshal(lines.Bytes(), &check); err != nil {
			return fmt.Errorf("%w in %q", err, lines.Text())
		}
		var failure error
		if check.Error != "" {
			failure = errors.New(check.Error)
		}
		j.Check(failure, "%s", check.Name)
	}
	return errors.Join(lines.Err(), browser.Wait())
}
