package cluster

import (
	"math"
	"testing"
)

func TestVersionOrder(t *testing.T) {
	backup := Version("").Branch(1).Next()
	later, restarted, restored := backup.Next(), backup.Next().Branch(2), backup.Branch(3).Next().Next()
	ancient := restarted
	for i := range maxBranches {
		ancient = ancient.Branch(math.MaxUint32 - uint32(i))
	}
	for name, c := range map[string]struct {
		a, b Version
		want Order
	}{
		"equal":                        {later, later, NotOlder},
		"more syncs":                   {later, backup, NotOlder},
		"fewer syncs":                  {backup, later, Older},
		"a later branch":               {restarted, backup, NotOlder},
		"an earlier branch":            {backup, restarted, Older},
		"used after a restore":         {restored, later, Diverged},
		"two branches":                 {restarted, restored, Diverged},
		"unrelated":                    {Version("").Branch(9), backup, Diverged},
		"no history":                   {"", backup, Older},
		"against no history":           {backup, "", NotOlder},
		"damaged":                      {backup, "0 \x00\x00", NotOlder},
		"includes a tip":               {restarted.Next(), restarted.Tip(), NotOlder},
		"before a tip":                 {backup, restarted.Tip(), Older},
		"the common part was dropped":  {ancient, backup, MuchLonger},
		"before a history that is cut": {backup, ancient, Older},
	} {
		if got := c.a.Compare(c.b); got != c.want {
			t.Errorf("%s: %q against %q is %d, want %d", name, c.a, c.b, got, c.want)
		}
	}
	if longest := len("4294967295") + maxBranches*len(" ffffffff.4294967295"); longest > 512 || len(ancient) > longest {
		t.Errorf("a version can take %d bytes, which is more than a sector", longest)
	}
}
