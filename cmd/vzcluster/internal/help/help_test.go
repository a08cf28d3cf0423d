package help

import (
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/urfave/cli/v2"
	"pgregory.net/rapid"
)

func describeOne(c *cli.Command) *Command {
	return Describe(&cli.App{Name: "vzcluster", Commands: []*cli.Command{c}}).Commands[0]
}

func TestAnyTextFits(t *testing.T) {
	text := rapid.StringMatching(`(([a-zé,\[\]]{1,9} {1,2}){1,6}|[a-z,]{70,120} ){1,8}`)
	rapid.Check(t, func(t *rapid.T) {
		usage := text.Draw(t, "usage")
		screen := describeOne(&cli.Command{
			Name: "x", Usage: text.Draw(t, "summary"), ArgsUsage: text.Draw(t, "arguments"),
			Description: text.Draw(t, "paragraph") + "\n  " + text.Draw(t, "indented"),
			Flags: []cli.Flag{
				&cli.BoolFlag{Name: rapid.StringMatching(`[a-z]{2,90}`).Draw(t, "name"), Usage: usage},
			},
		}).Text()
		for line := range strings.SplitSeq(screen, "\n") {
			if columns(line) > Width {
				t.Fatalf("too wide: %q", line)
			}
		}
		if letters := strings.NewReplacer(" ", "", "\n", "").Replace; !strings.Contains(letters(screen),
			letters(usage)) {
			t.Fatalf("the flag's text is incomplete:\n%s", screen)
		}
	})
}

func TestFlagWithoutGroupComesLast(t *testing.T) {
	screen := describeOne(&cli.Command{Name: "run", Flags: []cli.Flag{
		&cli.BoolFlag{Name: "new", Usage: "do more"},
		&cli.BoolFlag{Name: "secret", Hidden: true},
		&cli.StringFlag{Name: "ram", Aliases: []string{"m"}, Value: "1G", Usage: "use `SIZE`"},
	}}).Text()
	const want = `
Common flags:
  -m, --ram SIZE  use SIZE (default: 1G)

Other flags:
  --new           do more

`
	if !strings.Contains(screen, want) {
		t.Errorf("got:\n%s", screen)
	}
}

func TestBrokenExampleMeansTheSame(t *testing.T) {
	const command = `printf '<%s>' --window "sat,sun  22:00-04:00" -- 'a  # b' --label a="b c" - x#y # a comment`
	run := func(script string) string {
		out, err := exec.Command("sh", "-c", script).CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v: %s", script, err, out)
		}
		return string(out)
	}
	want := run(command)
	for width := 20; width < len(command); width += 7 {
		if script := strings.Join(breakCommands([]string{command}, width), "\n"); run(script) != want ||
			!strings.Contains(script, "\n") {
			t.Errorf("at %d columns:\n%s", width, script)
		}
	}
}

func TestReferenceDescribesSharedFlagsOnce(t *testing.T) {
	command := func(name, letters string) *cli.Command {
		c := &cli.Command{Name: name}
		for _, letter := range letters {
			c.Flags = append(c.Flags, &cli.BoolFlag{Name: "f" + string(letter), Usage: "do " + string(letter)})
		}
		return c
	}
	page := Describe(&cli.App{Name: "vz", Commands: []*cli.Command{
		command("most", "abcdx"), command("all", "abcdef"), command("few", "ef"),
	}}).Markdown()

	const link = "| `--fx` | do x |\n\nFlags, as for [`all`](#vz-all): `--fa`, `--fb`, `--fc`, `--fd`.\n"
	for text, want := range map[string]int{link: 1, "| do a |": 1, "| do e |": 2} {
		if got := strings.Count(page, text); got != want {
			t.Errorf("%q occurs %d times, want %d:\n%s", text, got, want, page)
		}
	}
}

func TestMarkupIsEscaped(t *testing.T) {
	c := describeOne(&cli.Command{
		Name: "x", Description: ".profile has a \\n",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "in", Usage: "read `A|B` as ct<ID>; see 'vzcluster ls' or the host's *.log"},
		},
	})
	if got, want := c.Markdown(),
		"| `--in A\\|B` | read A\\|B as ct\\<ID>; see `vzcluster ls` or the host's \\*.log |"; !strings.Contains(got,
		want) {
		t.Errorf("got:\n%s\nwant %s", got, want)
	}
	if got, want := c.ManPages("1", time.Time{})["vzcluster-x.1"], "\n\\&.profile has a \\en\n"; !strings.Contains(got,
		want) {
		t.Errorf("got:\n%s\nwant %s", got, want)
	}
}
