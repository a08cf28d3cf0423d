package transfer

import (
	"bytes"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// difference makes dst, a copy of the base, one of src.
func difference(t *testing.T, src, dst string, base Base) Stats {
	t.Helper()
	var stream bytes.Buffer
	_, stats, err := SendDifference(t.Context(), &stream, src, base)
	must(t, err)
	_, _, err = Receive(t.Context(), &stream, dst, nil, Limits{})
	must(t, err)
	same(t, src, dst)
	return stats
}

// relatives are a layer, the receiver's copy of it, and one like it that a script has changed.
func relatives(t *testing.T, script string) (base, dst, src string, sent *Manifest) {
	t.Helper()
	base, dst = layers(t)
	src = t.TempDir()
	tricky(t, base)
	write(t, filepath.Join(base, "small"), strings.Repeat("s", chunk))
	write(t, filepath.Join(base, "large"), strings.Repeat("l", 20*chunk))
	write(t, filepath.Join(base, "note"), "one")
	sent, _ = pass(t, base, dst, nil)
	if out, err := exec.Command("sh", "-ec", `cp -a "$0/." "$1"; cd "$1"; `+script, base, src).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return base, dst, src, sent.old()
}

func TestDifference(t *testing.T) {
	for script, chunks := range map[string]int64{
		"true": 0,
		`printf two >note; touch -r "$0/note" note`:       0,
		"chown 7 note; chmod 400 large":                   0,
		"chmod 400 note; rm small; mkdir -p small/inside": 0,
		"touch -d 2001-01-01 note; rm large":              0,
		"ln note other; truncate -s 1M large":             0,
		"echo x | dd of=large seek=1000 conv=notrunc":     1,
		"echo x >>small": 1,
	} {
		for _, remembered := range []bool{false, true} {
			t.Run(fmt.Sprint(remembered), func(t *testing.T) {
				t.Log(script)
				base, dst, src, sent := relatives(t, script)
				if !remembered {
					sent = nil
				}
				if stats := difference(t, src, dst, Base{Dir: base, Sent: sent}); stats.Bytes/chunk != chunks {
					t.Errorf("%d bytes were sent, want %d chunks", stats.Bytes, chunks)
				}
			})
		}
	}
}

// What counts is what the receiver got, not what the base has become since.
func TestDifferenceToABaseThatIsWrittenTo(t *testing.T) {
	base, dst, src, sent := relatives(t, `printf other >note; echo x | dd of=large conv=notrunc; cp -a note large "$0"`)
	difference(t, src, dst, Base{Dir: base, Sent: sent})
}
