package process

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func TestDataInTheQueueOfAUnixListenerIsAnObstacle(t *testing.T) {
	testenv.NeedRoot(t)
	expect := func(words string) {
		t.Helper()
		in, err := takeInventory(Container{PIDs: []int{os.Getpid()}})
		if err != nil {
			t.Fatal(err)
		}
		defer in.close()
		c := &checker{inventory: in}
		err = c.checkUnixPending()
		if err != nil || len(c.found) != min(len(words), 1) ||
			words != "" && !strings.Contains(c.found[0].What, words) {
			t.Errorf("want %q, got %v, %v", words, c.found, err)
		}
	}
	l, err := net.Listen("unix", filepath.Join(t.TempDir(), "s"))
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	client, err := net.Dial("unix", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	expect("")
	if _, err := client.Write([]byte("request")); err != nil {
		t.Error(err)
	}
	expect("has sent data")
	client.Close()
	expect("whose client has closed it")
}
