package lease

import "sync"

// coalescer runs one function at a time for each key. Its zero value is ready to use.
type coalescer struct {
	mu    sync.Mutex
	again map[string]bool // has the keys whose function runs
}

// do calls f. If a function runs for the key, do returns at once, and that function is called once more when it has
// ended.
func (c *coalescer) do(key string, f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.again == nil {
		c.again = map[string]bool{}
	}
	_, running := c.again[key]
	c.again[key] = true
	if running {
		return
	}
	for c.again[key] {
		c.again[key] = false
		c.mu.Unlock()
		f()
		c.mu.Lock()
	}
	delete(c.again, key)
}
