package process

import "fmt"

// maxCopies limits the descriptors that repeat a socket or a pipe. CRIU sends each through a unix socket, and a restore
// of 200,000 has taken so long that the watchdog ended it.
const maxCopies = 1 << 17

// checkCopies finds a container whose processes share too many sockets and pipes.
func (c *checker) checkCopies() error {
	copies := 0
	for _, holders := range c.holders {
		copies += len(holders) - 1
	}
	if copies > maxCopies {
		what := fmt.Sprintf("its processes hold more than %d copies of shared sockets and pipes", maxCopies)
		c.lasting(c.init(), what, "run fewer workers, or migrate the container with --offline")
	}
	return nil
}
