package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"stanchion.invalid/conformance/internal/harness"
	"stanchion.invalid/conformance/internal/members"
)

// The test shortens the times in the rules by these factors. A range must contain several samples, also on a busy machine.
const (
	fasterFor   = 30
	fasterRange = 20
	// A backup is up to 5 s late without a fault.
	fasterAge = 5
)

// prometheus is a running server.
type prometheus struct {
	url string
	cmd *exec.Cmd
}

// monitoring returns the path of a shipped file.
func monitoring(name string) string {
	return filepath.Join(harness.Root(), "..", "..", "deploy", "monitoring", name)
}

var (
	duration = regexp.MustCompile(`(\[|for: )(\d+)m\b`)
	age      = regexp.MustCompile(`(expr: time\(\) - .* [<>] )(\d+)`)
	ruleName = regexp.MustCompile(`(?m)- alert: (\w+)$`)
)

// shortened returns the rules with shorter times.
func shortened(rules string) string {
	rules = age.ReplaceAllStringFunc(rules, func(found string) string {
		parts := age.FindStringSubmatch(found)
		seconds, _ := strconv.Atoi(parts[2])
		return parts[1] + strconv.Itoa(seconds/fasterAge)
	})
	return duration.ReplaceAllStringFunc(rules, func(found string) string {
		parts := duration.FindStringSubmatch(found)
		minutes, _ := strconv.Atoi(parts[2])
		factor := fasterFor
		if parts[1] == "[" {
			factor = fasterRange
		}
		return fmt.Sprintf("%s%dms", parts[1], minutes*60_000/factor)
	})
}

// startPrometheus starts a server with the shipped rules, and returns their names.
func startPrometheus(dir string, targets map[string][]string) (*prometheus, []string, error) {
	rules, err := os.ReadFile(monitoring("alerts.yml"))
	if err != nil {
		return nil, nil, err
	}
	config := "global: {scrape_interval: 1s, scrape_timeout: 1s, evaluation_interval: 500ms}\nrule_files: [rules.yml]\nscrape_configs:\n"
	for job, addresses := range targets {
		config += fmt.Sprintf("  - {job_name: %s, static_configs: [{targets: ['%s']}]}\n", job, strings.Join(addresses, "', '"))
	}
	err = errors.Join(os.Mkdir(dir, 0o755),
		os.WriteFile(filepath.Join(dir, "rules.yml"), []byte(shortened(string(rules))), 0o644),
		os.WriteFile(filepath.Join(dir, "prometheus.yml"), []byte(config), 0o644))
	if err != nil {
		return nil, nil, err
	}
	port, err := harness.FreePort()
	if err != nil {
		return nil, nil, err
	}
	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		return nil, nil, err
	}
	defer log.Close()
	address := fmt.Sprintf("127.0.0.1:%d", port)
	p := &prometheus{url: "http://" + address, cmd: exec.Command(filepath.Join(harness.Root(), ".work", "bin", "prometheus"),
		"--config.file=prometheus.yml", "--storage.tsdb.path=data", "--web.listen-address="+address)}
	p.cmd.Dir, p.cmd.Stdout, p.cmd.Stderr = dir, log, log
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := p.cmd.Start(); err != nil {
		return nil, nil, err
	}
	var names []string
	for _, found := range ruleName.FindAllStringSubmatch(string(rules), -1) {
		names = append(names, found[1])
	}
	err = members.Retry(time.Minute, func() error {
		response, err := http.Get(p.url + "/-/ready")
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if response.StatusCode != http.StatusOK {
			return errors.New(response.Status)
		}
		return nil
	})
	if err != nil {
		p.end()
		return nil, nil, fmt.Errorf("prometheus is not ready, see %s: %w", log.Name(), err)
	}
	return p, names, nil
}

func (p *prometheus) end() {
	_ = p.cmd.Process.Kill()
	_ = p.cmd.Wait()
}

// get reads a result of the HTTP API.
func (p *prometheus) get(path string, result any) error {
	response, err := http.Get(p.url + path)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	answer := struct {
		Error string
		Data  any
	}{Data: result}
	if err := json.NewDecoder(response.Body).Decode(&answer); err != nil {
		return err
	}
	if answer.Error != "" {
		return errors.New(answer.Error)
	}
	return nil
}

// query returns the number of series that an expression has now.
func (p *prometheus) query(expression string) (int, error) {
	var data struct{ Result []any }
	err := p.get("/api/v1/query?query="+url.QueryEscape(expression), &data)
	return len(data.Result), err
}

// awaitData waits until an expression has data.
func (p *prometheus) awaitData(expression string) error {
	return members.Retry(30*time.Second, func() error {
		found, err := p.query(expression)
		if err == nil && found == 0 {
			err = fmt.Errorf("%s: no data", expression)
		}
		return err
	})
}

// firing returns the names of the active alerts of a job.
func (p *prometheus) firing(job string) ([]string, error) {
	var data struct {
		Alerts []struct {
			State  string
			Labels map[string]string
		}
	}
	err := p.get("/api/v1/alerts", &data)
	var names []string
	for _, alert := range data.Alerts {
		if alert.State == "firing" && alert.Labels["job"] == job {
			names = append(names, alert.Labels["alertname"])
		}
	}
	slices.Sort(names)
	return slices.Compact(names), err
}

// await waits until all these alerts of a job fire, or until none does if the list is empty.
func (p *prometheus) await(job string, wanted []string) error {
	return members.Retry(time.Minute, func() error {
		names, err := p.firing(job)
		if err != nil {
			return err
		}
		if len(wanted) == 0 && len(names) > 0 {
			return fmt.Errorf("%s still fire", strings.Join(names, ", "))
		}
		for _, name := range wanted {
			if !slices.Contains(names, name) {
				return fmt.Errorf("%s does not fire; firing: %s", name, strings.Join(names, ", "))
			}
		}
		return nil
	})
}

// dashboardQueries returns the expressions of all panels. `$job` remains in them.
func dashboardQueries() ([]string, error) {
	text, err := os.ReadFile(monitoring("dashboard.json"))
	if err != nil {
		return nil, err
	}
	var board struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	if err := json.Unmarshal(text, &board); err != nil {
		return nil, err
	}
	var queries []string
	for _, panel := range board.Panels {
		for _, target := range panel.Targets {
			queries = append(queries, strings.ReplaceAll(target.Expr, "$__rate_interval", "15s"))
		}
	}
	return queries, nil
}
