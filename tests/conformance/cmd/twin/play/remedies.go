package play

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"stanchion.invalid/conformance/cmd/twin/day"
	"stanchion.invalid/conformance/cmd/twin/record"
	"stanchion.invalid/conformance/internal/harness"
)

// mostRemedies limits the remedies of one day, because one may lead to the next.
const mostRemedies = 4

var (
	// commands matches a remedy from its first command on. A command in parentheses or after "watch" only shows something.
	commands = regexp.MustCompile(`(?:^|: )((?:ETCDCTL_\w+=\S+ )*stanchion (?:ctl|util) .*)`)
	// compaction matches a command that compacts.
	compaction = regexp.MustCompile(`ctl compact (\d+)`)
	// removal matches a command that removes a member, and deletion one that deletes keys or files.
	removal  = regexp.MustCompile(`member (?:remove|replace) (\w+)`)
	deletion = regexp.MustCompile(`ctl del |\brm `)
	// blanks are words for which the operator has no value.
	blanks = regexp.MustCompile(`\b(NAME|HOST|URL|FILE)\b`)
)

// remedy is the text of a remedy, as an operator understands it.
type remedy struct {
	// script has the commands. It is empty if there are none that can run.
	script string
	// onlyIfLost: they are meant for a member whose data is lost.
	onlyIfLost bool
	// recovers: they are `util recover` for the stopped member.
	recovers bool
	// replacesMember: the text has no commands, and asks for the runbook that replaces a member.
	replacesMember bool
	// comparesSides: the text leaves it to the operator to find the members with wrong data.
	comparesSides bool
	// rejoins: the text asks for a start with --auto-join and without data.
	rejoins bool
}

func readRemedy(text string) remedy {
	if strings.Contains(text, "--auto-join and an empty data directory") {
		return remedy{rejoins: true, onlyIfLost: true}
	}
	found := commands.FindStringSubmatchIndex(text)
	if found == nil || blanks.MatchString(text[found[2]:]) {
		return remedy{replacesMember: strings.HasSuffix(text, "replace the member"), comparesSides: strings.HasPrefix(text, "remove no member, because")}
	}
	before := text[:found[2]]
	if strings.HasSuffix(before, "watch: ") {
		return remedy{}
	}
	script, _, _ := strings.Cut(text[found[2]:], " # ")
	return remedy{script: script, onlyIfLost: strings.Contains(before, "lost for good"), recovers: strings.HasPrefix(script, recoverCommand)}
}

func (p *play) noteFounders() {
	p.founders = map[string]string{}
	prepare("the list of members", func(ctx context.Context) error {
		list, err := p.machines[0].admin.MemberList(ctx)
		if err == nil {
			for _, m := range list.Members {
				p.founders[fmt.Sprintf("%x", m.ID)], p.founders[m.Name] = m.Name, m.Name
			}
		}
		return err
	})
}

// isHarmful returns whether the remedy of a finding would delete data, or remove a member that has its data. The judge only
// reads the remedies during the day, because they would make the twins differ.
func (p *play) isHarmful(a record.Advice) bool {
	r := readRemedy(a.Remedy)
	isSpared := func(name string) bool {
		return name != "" && !strings.Contains(p.day.Destroyed(), name) && !(r.onlyIfLost && name == a.Subject)
	}
	return (r.replacesMember || deletion.MatchString(r.script)) && isSpared(a.Subject) ||
		slices.ContainsFunc(removal.FindAllStringSubmatch(r.script, -1), func(found []string) bool { return isSpared(p.founders[found[1]]) })
}

// treat does what `doctor` advises, one remedy after the other. Its `systemctl start` is left to the service manager.
func (p *play) treat() {
	var tried []record.Advice
	for findings, began := p.findings(), p.now(); len(tried) < mostRemedies; {
		next := slices.IndexFunc(findings, func(a record.Advice) bool { return p.applies(a) && !slices.ContainsFunc(tried, a.IsLike) })
		if next < 0 {
			// A member that ends after each start can look sound in between, so the operator asks again.
			if p.now() > began+patience || within(time.Second, p.isWhole) == nil {
				return
			}
			findings = p.findings()
			continue
		}
		t := record.Treatment{Advice: findings[next], Time: p.now()}
		// It explains exits from its beginning on.
		p.note(func(r *record.Record) { r.Treatments = append(r.Treatments, t) })
		t.Output, t.Removed = p.apply(t.Advice)
		tried, findings = append(tried, t.Advice), nil
		// Without a report, nothing shows that the remedy has helped.
		if after := p.doctor(true); after != nil {
			findings, t.Helped = after.Findings, !slices.ContainsFunc(after.Findings, t.Advice.IsLike)
		}
		p.note(func(r *record.Record) { r.Treatments[len(r.Treatments)-1] = t })
	}
}

func (p *play) findings() []record.Advice {
	if report := p.doctor(true); report != nil {
		return report.Findings
	}
	return nil
}

// remedyOf reads the remedy of a finding. If all other members run etcd, none adds an empty one, and the fact has the commands.
func (p *play) remedyOf(a record.Advice) remedy {
	if len(p.day.Etcd) == p.day.Size-1 && strings.Contains(a.Fact, "run 'member remove' for a former id") {
		return remedy{replacesMember: true, onlyIfLost: true}
	}
	return readRemedy(a.Remedy)
}

// applies returns whether the operator would run the commands of a finding.
func (p *play) applies(a record.Advice) bool {
	r := p.remedyOf(a)
	isLost := len(a.Subject) == 1 && strings.Contains(p.day.Destroyed(), a.Subject)
	// A note is about something that may be intended. No day intends a learner.
	return (r.script != "" || r.replacesMember || r.comparesSides || r.rejoins) && (isLost || !r.onlyIfLost) && (a.Severity != "note" || a.Check == "learner")
}

// apply follows a remedy, and waits until all members serve.
func (p *play) apply(a record.Advice) (output, removed string) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*patience)
	defer cancel()
	var err error
	switch r := p.remedyOf(a); {
	case r.replacesMember:
		removed, err = a.Subject, p.replace(ctx, p.machine(a.Subject))
	case r.rejoins:
		p.machine(a.Subject).rejoin()
	case r.comparesSides:
		err = p.replaceWrongSide(ctx)
	case r.recovers:
		err = p.recoverDamaged(ctx, p.machine(a.Subject))
	default:
		output, removed = p.runScript(ctx, r)
	}
	if err = errors.Join(err, p.awaitWhole(ctx)); err != nil {
		output += "; " + err.Error()
	}
	return output, removed
}

// rejoin starts Stanchion with --auto-join on an empty volume, also in place of etcd.
func (m *machine) rejoin() {
	defer m.halt(syscall.SIGKILL)()
	m.volume.replace("")
	if !m.isOurs() {
		m.Release, m.Flags = harness.Ours, append(m.Flags, "--auto-join")
	}
}

// replaceWrongSide follows "Members with different data" in docs/emergencies.md. The wrong side has the data of a damaged member of
// etcd. Any other difference remains, and fails the day.
func (p *play) replaceWrongSide(ctx context.Context) error {
	var sides map[uint32]string
	if err := insist(ctx, func(ctx context.Context) (err error) {
		sides, err = p.membersByHash(ctx)
		return err
	}); err != nil {
		return err
	}
	isSource := func(name rune) bool {
		return strings.ContainsRune(p.day.Etcd, name) && strings.ContainsRune(p.day.Destroyed(), name)
	}
	var right, wrong string
	for _, side := range sides {
		if strings.ContainsFunc(side, isSource) {
			wrong += side
		} else {
			right += side
		}
	}
	if right == "" || wrong == "" {
		return fmt.Errorf("damage at etcd does not explain the sides %v", sides)
	}
	// A new member copies the leader's database.
	p.lead(p.machine(right[:1]))
	for _, name := range day.Each(wrong) {
		if err := p.replace(ctx, p.machine(name)); err != nil {
			return err
		}
	}
	return nil
}

// runScript runs the commands of a remedy as they are printed. Members that they remove are added again with empty volumes.
func (p *play) runScript(ctx context.Context, r remedy) (output, removed string) {
	for _, found := range compaction.FindAllStringSubmatch(r.script, -1) {
		revision, err := strconv.ParseInt(found[1], 10, 64)
		must("the revision of a remedy", err)
		p.ledger.compact(revision)
	}
	programs := p.newDirectory("bin")
	must("a link to the program", os.Symlink(harness.Binary(), filepath.Join(programs, "stanchion")))
	// A cluster refuses some commands for a few seconds after a restart, and an operator would try again.
	for attempt := 0; ; attempt++ {
		cmd := p.command(ctx, "", "sh", "-c", fmt.Sprintf("PATH=%s:$PATH\n%s", programs, r.script))
		text, err := cmd.CombinedOutput()
		if output = fmt.Sprintf("%.600s", strings.TrimSpace(string(text))); !hasFailed(err) || attempt == 2 || !pause(ctx, timeout/2) {
			break
		}
	}
	for _, m := range p.machines {
		if p.isRemoved(m) {
			removed += m.Name
			if err := p.replace(ctx, m); err != nil {
				output += fmt.Sprintf("; the new %s: %v", m.Name, err)
			}
		}
	}
	return output, removed
}

func (p *play) isRemoved(m *machine) bool {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	if len(p.machines) == 1 {
		return false
	}
	asked, err := p.anyServing(ctx, m)
	if err != nil {
		return false
	}
	entry, err := entryOf(ctx, asked.admin, m)
	return err == nil && entry == nil
}
