package process

import (
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func TestEmptyMessagesThatWouldBeLostAreObstacles(t *testing.T) {
	testenv.NeedRoot(t)
	for name, test := range map[string]struct {
		socketType            int
		messages              []string
		file, peeked, refused bool
	}{
		"alone":           {socketType: unix.SOCK_DGRAM, messages: []string{""}, file: true, peeked: true},
		"not peeked":      {socketType: unix.SOCK_DGRAM, messages: []string{"a", "", "b"}},
		"peeked":          {socketType: unix.SOCK_DGRAM, messages: []string{"a", ""}, peeked: true, refused: true},
		"before a file":   {socketType: unix.SOCK_DGRAM, messages: []string{"", "a"}, file: true, refused: true},
		"packets":         {socketType: unix.SOCK_SEQPACKET, messages: []string{"a", "b"}, peeked: true},
		"an empty packet": {socketType: unix.SOCK_SEQPACKET, messages: []string{"a", "", "b"}, refused: true},
	} {
		t.Run(name, func(t *testing.T) {
			must := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			pair, err := unix.Socketpair(unix.AF_UNIX, test.socketType|unix.SOCK_CLOEXEC, 0)
			must(err)
			defer closeAll(pair[:])
			var rights []byte
			if test.file {
				rights = unix.UnixRights(unix.Stdin)
			}
			for _, message := range test.messages {
				must(unix.Sendmsg(pair[1], []byte(message), rights, nil, 0))
			}
			in, err := takeInventory(Container{PIDs: []int{os.Getpid()}}, nil)
			must(err)
			defer in.close()
			c := &checker{inventory: in, frozen: true}
			if test.peeked {
				must(c.peek(pair[0], func([]int, string) {}))
			}

			must(c.checkUnixSockets())
			if refused := len(c.found) > 0; refused != test.refused {
				t.Errorf("the obstacles are %v", c.found)
			}
		})
	}
}
