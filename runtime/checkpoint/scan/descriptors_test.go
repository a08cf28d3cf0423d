package scan

import (
	"bufio"
	"fmt"
	"os/exec"
	"testing"
)

// Unsettled postpones the freeze while a process has too few free descriptors.
func TestAProcessAtItsFileLimit(t *testing.T) {
	const standardStreams = 3
	for free, want := range map[int]bool{0: true, parasiteDescriptors - 1: true, parasiteDescriptors: false} {
		cmd := exec.Command("sh", "-c", fmt.Sprintf("ulimit -n %d; echo ready; read line", standardStreams+free))
		stdin, err := cmd.StdinPipe()
		if err != nil {
			t.Fatal(err)
		}
		stdout, err := cmd.StdoutPipe()
		if err == nil {
			err = cmd.Start()
		}
		if err != nil {
			t.Fatal(err)
		}
		pid := cmd.Process.Pid
		if _, err := bufio.NewReader(stdout).ReadString('\n'); err != nil {
			t.Error(err)
		}
		if got := atFileLimit(pid); got != want {
			t.Errorf("with %d free descriptors atFileLimit is %v", free, got)
		}
		if want {
			if busy, err := (Scanner{}).Unsettled(pid, []int{pid}); !busy || err != nil {
				t.Errorf("with %d free descriptors Unsettled is %v, %v", free, busy, err)
			}
		}
		stdin.Close()
		_ = cmd.Wait() // read fails at the end of its input
	}
}
