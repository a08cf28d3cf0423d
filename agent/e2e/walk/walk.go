// Package walk runs random commands against a lab with real containers, up to three at once and with faults of hosts.
// After each step, it compares the cluster and its guests with package model. Package commands chooses the commands.
//
// The one rule for callers: give a walk an empty lab of its own, with three hosts and shared storage.
package walk

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/e2e/walk/commands"
	"github.com/vzcluster/vzcluster/agent/e2e/walk/model"
	"github.com/vzcluster/vzcluster/agent/lab"
)

// Options configures a walk.
type Options struct {
	Lab    *lab.Lab
	Binary string // the vzcluster that runs the commands
	Work   string // an empty directory that the lab's hosts can see

	// Docker is the archive of a Debian template with Docker, through which each guest then answers; empty: BusyBox.
	Docker string

	Seed     uint64         // fixes the choices, but not the timing
	Steps    int            // the most random steps; 0: no limit
	Duration time.Duration  // the time for random steps; 0: no limit
	Only     *regexp.Regexp // selects commands by their names, besides run; nil: all

	// Calm means one command at a time, which is never interrupted.
	Calm bool
	// Faults is the share of Duration, at its end, in which hosts have faults.
	Faults float64

	Logf func(format string, args ...any)
}

// Finding is a behavior that contradicts the model.
type Finding struct {
	Step   int
	Text   string
	Script string // for sh; it repeats the steps that concern the containers of the finding
}

// Report is the result of a walk.
type Report struct {
	Steps    int // including remedies and the end
	Outcomes map[commands.Outcome]int
	Pairs    *Pairs
	Findings []Finding
	Script   string // for sh; it repeats all steps
}

// String returns the figures.
func (r Report) String() string {
	return fmt.Sprintf("%d steps; commands: %d done, %d refused, %d unknown; %s; %d findings", r.Steps,
		r.Outcomes[commands.Done], r.Outcomes[commands.Refused], r.Outcomes[commands.Unknown], r.Pairs, len(r.Findings))
}

// themeSteps is the number of random steps with one theme.
const themeSteps = 20

// walk is a walk in progress.
type walk struct {
	Options
	random   *rand.Rand
	observer *observer
	runner   runner

	worlds  []model.World // each agrees with all observations so far
	seen    model.World   // the last observation
	focus   string        // the container of the last step
	theme   commands.Theme
	history []*step
	report  Report
}

// Run walks, and then reads and deletes everything. After a finding, it adopts what it sees and goes on. An error means
// that it could not go on; the report then has the findings so far.
func Run(ctx context.Context, o Options) (Report, error) {
	w := &walk{
		Options: o, random: rand.New(rand.NewPCG(o.Seed, 0)), runner: runner{o.Lab, o.Binary},
		report: Report{Outcomes: map[commands.Outcome]int{}, Pairs: newPairs(commands.Names())},
	}
	err := w.run(ctx)
	w.report.Steps = len(w.history)
	w.report.Script = script(w.history, w.Work, w.usesBackups())
	return w.report, err
}

func (w *walk) run(ctx context.Context) (err error) {
	if w.observer, err = newObserver(w.Lab); err != nil {
		return err
	}
	defer w.observer.close()
	if err := w.setUp(ctx); err != nil {
		return fmt.Errorf("failed to set up the walk: %w", err)
	}

	began := time.Now()
	for n := 0; w.Steps == 0 || n < w.Steps; n++ {
		left := w.Duration - time.Since(began)
		if w.Duration > 0 && left <= 0 {
			break
		}
		if !w.Calm && n%themeSteps == 0 {
			w.theme = commands.NewTheme(w.random)
		}
		withFaults := w.Duration > 0 && left.Seconds() < w.Faults*w.Duration.Seconds()
		if err := w.takeWithRemedies(ctx, w.drawStep(withFaults)); err != nil {
			return err
		}
	}
	return w.finish(ctx)
}

func (w *walk) selected(name string) bool {
	return w.Only == nil || name == "run" || w.Only.MatchString(name)
}

func (w *walk) usesBackups() bool { return w.selected("backup create") }

func (w *walk) setUp(ctx context.Context) error {
	shell := w.runner.process(ctx, "host1", "sh", "-ec", setUpScript(w.usesBackups()))
	shell.Env = append(shell.Env, "vz="+w.Binary, "lab="+w.Lab.Name(), "work="+w.Work, "docker="+w.Docker)
	if out, err := shell.CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	seen, busy, err := w.observer.settle(ctx, 0)
	if err != nil || len(busy) > 0 {
		return cmp.Or(err, fmt.Errorf("the lab is not idle: %v", busy))
	}
	first := seen.Clone()
	digest := seen.Get(model.Template, "default/"+commands.BaseTemplate)[model.Digest]
	first.Put(model.Image, digest, model.Facts{model.Files: model.Empty, model.Note: model.Empty})
	w.worlds = []model.World{first}
	w.seen = seen
	return nil
}

func (w *walk) chance(p float64) bool { return w.random.Float64() < p }

func (w *walk) pick(values []string) string {
	if len(values) == 0 {
		return ""
	}
	return values[w.random.IntN(len(values))]
}

// drawStep mostly stays with one container, because features meet in the same container.
func (w *walk) drawStep(withFaults bool) *step {
	world := model.Common(w.worlds)
	containers := world.IDs(model.Container)
	if focus := world.Get(model.Container, w.focus); focus[model.Trashed] != model.No || w.chance(0.2) {
		w.focus = w.pick(containers)
	}
	count := 1
	if !w.Calm {
		count = []int{1, 1, 1, 2, 2, 3}[w.random.IntN(6)]
	}

	s := &step{}
	for i := range count {
		ct := w.focus
		if i > 0 && w.chance(0.2) {
			ct = w.pick(containers)
		}
		situation := commands.Situation{
			World: world, Container: ct, Alone: count == 1, Patient: w.Calm, Work: w.Work, Docker: w.Docker != "",
			Theme: w.theme, Favor: func(name string) float64 { return w.favor(s, ct, name) },
		}
		if !w.Calm {
			situation.Succeeded = w.report.Pairs.hasSucceeded
		}
		if c, ok := commands.Draw(w.random, situation); ok {
			s.calls = append(s.calls, w.drawCall(c, i))
		}
	}
	if withFaults && w.chance(0.35) {
		s.fault = w.drawFault(world.Get(model.Container, w.focus)[model.Owner])
	}
	return s
}

// favor prefers the commands that make a new pair with the last one of the container, or with the first of the step.
func (w *walk) favor(s *step, ct, name string) float64 {
	const newPair = 3
	switch {
	case !w.selected(name):
		return 0
	case len(s.calls) == 0 && !w.report.Pairs.hasFollowed(ct, name):
		return newPair
	case len(s.calls) > 0 && !w.report.Pairs.haveOverlapped(s.calls[0].Name, name):
		return newPair
	}
	return 1
}

// soon returns a time up to limit, and mostly a short one.
func (w *walk) soon(limit time.Duration) time.Duration {
	share := w.random.Float64()
	return time.Duration(share * share * float64(limit)).Round(time.Millisecond)
}

func (w *walk) drawCall(c commands.Command, position int) *call {
	drawn := &call{Result: commands.Result{Command: c}, host: w.pick(w.Lab.Hosts())}
	if position > 0 {
		drawn.delay = w.soon(800 * time.Millisecond)
	}
	if !w.Calm && w.chance(0.15) {
		drawn.interrupt = 100*time.Millisecond + w.soon(1500*time.Millisecond)
	}
	return drawn
}

func (w *walk) drawFault(owner string) *fault {
	f := &fault{
		kind:  w.pick([]string{killAgent, killAgent, newHostname, powerOff, partition}),
		host:  cmp.Or(w.pick([]string{owner, w.observer.leader, ""}), w.pick(w.Lab.Hosts())),
		delay: w.soon(1500 * time.Millisecond),
	}
	if f.kind == powerOff || f.kind == partition {
		f.lasts = []time.Duration{time.Second, time.Second, 14 * time.Second}[w.random.IntN(3)] // or beyond a lease
	}
	return f
}

// find records a finding about the last step, which concerns the given containers and those of its commands.
func (w *walk) find(containers []string, format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	w.Logf("FINDING: %s", text)
	w.report.Findings = append(w.report.Findings, Finding{
		Step: len(w.history), Text: text,
		Script: script(concerning(w.history, containers), w.Work, w.usesBackups()) + comment(text),
	})
}

// takeWithRemedies takes a step. If it is one command, and that is refused, it follows the message.
func (w *walk) takeWithRemedies(ctx context.Context, s *step) error {
	if err := w.take(ctx, s); err != nil {
		return err
	}
	if !s.undisturbed() || s.calls[0].Outcome != commands.Refused {
		return nil
	}
	refused := s.calls[0]
	views, remedies := commands.Remedies(refused.message(), model.Common(w.worlds))
	for _, view := range views {
		c := &call{Result: commands.Result{Command: view}, host: refused.host}
		w.runner.call(ctx, c)
		if c.code == exitNotFound {
			w.find(nil, "%s names '%s', which fails: %s", refused, view, c.message())
		}
	}
	if len(remedies) == 0 {
		return nil
	}

	remedy := single(remedies[w.random.IntN(len(remedies))])
	if err := w.take(ctx, remedy); err != nil {
		return err
	}
	if tried := remedy.calls[0]; tried.Outcome != commands.Done {
		if tried.code == exitUsage || tried.code == exitNotFound {
			w.find(refused.Targets, "%s names a remedy that fails: %s: %s", refused, tried, tried.message())
		}
		return nil
	}

	again := single(refused.Command)
	again.calls[0].MustSucceed = false
	if err := w.take(ctx, again); err != nil {
		return err
	}
	// What a user frees need not be enough for a quota.
	if again.calls[0].message() == refused.message() && !strings.Contains(refused.message(), "quota") {
		w.find(nil, "%s is refused again after its remedy %s: %s", refused, remedy.calls[0], refused.message())
	}
	return nil
}

// single returns a step with one command.
func single(c commands.Command) *step {
	return &step{calls: []*call{{Result: commands.Result{Command: c}, host: "host1"}}}
}

// take runs a step, and checks everything that it may have changed.
func (w *walk) take(ctx context.Context, s *step) error {
	w.history = append(w.history, s)
	began := time.Now()
	if s.fault != nil {
		resuming, stop := context.WithCancel(ctx)
		defer stop()
		go w.observer.resumePlans(resuming)
	}
	if err := w.runner.step(ctx, s); err != nil {
		return err
	}
	seen, busy, err := w.observer.settle(ctx, s.rest())
	if err != nil {
		return err
	}
	if err := w.judge(ctx, s, began); err != nil {
		return err
	}
	for _, what := range busy {
		w.find([]string{what.container}, "the cluster does not come to rest: %s", what.text)
	}

	s.noteBirths(w.seen, seen)
	asked := w.askGuests(ctx, s, seen)
	w.compare(s, seen)
	w.write(ctx, s, asked)
	for _, text := range w.observer.audit() {
		w.find(nil, "%s", text)
	}
	w.report.Pairs.count(s)
	if len(s.born) > 0 && w.chance(0.5) {
		w.focus = s.born[0].id
	}
	return w.removeStuck(ctx, busy)
}

// judge gives each command its outcome, and checks its answer.
func (w *walk) judge(ctx context.Context, s *step, began time.Time) error {
	failed, err := w.observer.anyFailedSince(ctx, began)
	if err != nil {
		return err
	}
	if s.fault != nil {
		w.Logf("%d fault: %s", len(w.history), s.fault)
	}
	for _, c := range s.calls {
		c.Outcome = s.outcome(c, failed)
		w.report.Outcomes[c.Outcome]++
		w.Logf("%d %.1fs %s: %s %s", len(w.history), c.took.Seconds(), c, c.Outcome, c.message())

		timedOut := c.code == exitTimeout && !c.Has("timeout") && s.fault == nil
		switch {
		case alarming.MatchString(c.stderr):
			w.find(nil, "%s prints: %s", c, c.stderr)
		case c.hung, timedOut:
			w.find(nil, "%s has no result after %.0f s: %s", c, c.took.Seconds(), c.message())
		case c.MustSucceed && s.undisturbed() && c.Outcome == commands.Refused:
			w.find(nil, "%s must succeed: %s", c, c.message())
		}
	}
	return nil
}

// askGuests adds what guests see to the observation, and returns those that answered. It asks those that the step may
// have changed, and some others. It leaves some asleep, so that the next command finds them so.
func (w *walk) askGuests(ctx context.Context, s *step, seen model.World) (asked []string) {
	for _, ct := range seen.IDs(model.Container) {
		facts := seen.Get(model.Container, ct)
		was := w.seen.Get(model.Container, ct)
		differs := func(name string) bool { return was[name] != facts[name] }
		changed := differs(model.Owner) || differs(model.State) || differs("nic-add")
		concerned := changed || slices.Contains(s.containers(), ct) || w.chance(0.1)
		spared := facts[model.Asleep] == model.Yes && w.chance(0.6)
		if facts[model.State] != model.Up || s.fault == nil && !s.readAll && (!concerned || spared) {
			continue
		}
		problems, err := w.observer.readGuest(ctx, ct, facts)
		for _, text := range problems {
			w.find([]string{ct}, "container %s %s", ct, text)
		}
		if err != nil {
			w.find([]string{ct}, "container %s does not answer: %v", ct, err)
			continue
		}
		asked = append(asked, ct)
	}
	return asked
}

func (w *walk) compare(s *step, seen model.World) {
	var results []commands.Result
	for _, c := range s.calls {
		results = append(results, c.Result)
	}
	for _, world := range w.worlds {
		for _, ct := range world.IDs(model.Container) {
			world.Get(model.Container, ct).Forget(model.Asleep)
		}
	}
	possible := model.Predict(w.worlds, commands.Changes(results, seen))
	explained := len(possible) > 0
	if !explained {
		possible = w.worlds
	}
	if s.fault != nil {
		for _, world := range possible {
			world.AllowForFault(w.seen, seen, s.fault.poweredOff())
		}
	}

	var differences []model.Difference
	w.worlds, differences = model.Match(possible, seen)
	w.seen = seen
	var containers, texts []string
	for _, d := range differences {
		containers = append(containers, d.Object.ID)
		texts = append(texts, d.String())
	}
	switch {
	case !explained:
		w.find(containers, "no order of %v explains their results", s.calls)
	case len(differences) > 0:
		w.find(containers, "after %v: %s", s.calls, strings.Join(texts, "; "))
	}
}

// write lets guests write a word that no other write has, so that old data cannot pass for new.
func (w *walk) write(ctx context.Context, s *step, containers []string) {
	for _, ct := range containers {
		word := fmt.Sprintf("%d-%s", len(w.history), ct)
		s.writes = append(s.writes, write{ct, word})
		if err := w.observer.writeGuest(ctx, ct, word); err != nil {
			w.find([]string{ct}, "container %s cannot write: %v", ct, err)
		}
		for _, world := range w.worlds {
			world.Write(ct, word)
		}
	}
}

// removeStuck destroys the containers that do not come to rest, because every later step would wait for them.
func (w *walk) removeStuck(ctx context.Context, busy []unrest) error {
	if len(busy) == 0 {
		return nil
	}
	for _, what := range busy {
		if what.container != "" {
			w.runner.call(ctx, single(commands.On(what.container, "destroy", "yes", "force", "now")).calls[0])
		}
	}
	seen, busy, err := w.observer.settle(ctx, 0)
	if err != nil || len(busy) > 0 {
		return cmp.Or(err, fmt.Errorf("the walk cannot go on: %v", busy))
	}
	w.worlds, _ = model.Match(w.worlds, seen)
	w.seen = seen
	return nil
}

// Save writes the script of the whole walk and those of its findings to files whose names begin with prefix.
func (r Report) Save(prefix string) error {
	if err := os.MkdirAll(filepath.Dir(prefix), 0o755); err != nil {
		return err
	}
	for i, f := range r.Findings {
		if err := os.WriteFile(fmt.Sprintf("%s-finding-%d.sh", prefix, i+1), []byte(f.Script), 0o644); err != nil {
			return err
		}
	}
	return os.WriteFile(prefix+".sh", []byte(r.Script), 0o644)
}
