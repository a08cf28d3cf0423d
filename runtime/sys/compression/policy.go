package compression

import (
	"sync"
	"time"
)

const (
	// A sample of the link ends after this much time in writes, or this many bytes. Both are well above what the buffer
	// of a socket hides.
	sampleTime  = 100 * time.Millisecond
	sampleBytes = 32 << 20
	// fastLink is the time per byte at 2 Gbit/s, in nanoseconds. One core compresses ordinary data hardly faster.
	fastLink = 4.0
	// The link is measured again after a period that doubles as long as the link stays slow.
	firstPeriod = time.Second
	maxPeriod   = 16 * time.Second
	// maxCredit is how much time the compression may lose on some blocks after it has gained that on others.
	maxCredit = 20 * time.Millisecond
)

// policy decides which blocks are compressed. It is safe for concurrent use, and reads no clock.
//
// Only uncompressed blocks measure the link. Compressed ones may not fill it, and would make a slow receiver look like
// an ever slower link.
type policy struct {
	mu sync.Mutex

	bytes int           // of the current sample
	took  time.Duration // of the current sample
	last  float64       // nanoseconds per byte in the previous sample
	link  float64       // the lower of the last two samples, so that a single stall counts for nothing

	period time.Duration
	until  time.Time     // when the link must be measured again
	steady bool          // it need not be
	credit time.Duration // the time that compression has saved on the link, minus the time that it took
}

// wants reports whether the next block should be compressed.
func (p *policy) wants(now time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	current := p.steady || now.Before(p.until)
	return current && p.link > fastLink && p.credit >= 0
}

// compressed records an attempt to compress a block. After a loss, the next attempt follows the next sample.
func (p *policy) compressed(savedBytes int, took time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	saved := time.Duration(float64(savedBytes) * p.link)
	p.credit = min(p.credit+saved-took, maxCredit)
}

// sentPlain records the write of an uncompressed block.
func (p *policy) sentPlain(bytes int, took time.Duration, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.bytes += bytes
	p.took += took
	if p.took < sampleTime && p.bytes < sampleBytes {
		return
	}

	sample := float64(p.took) / float64(p.bytes)
	p.link = min(sample, p.last)
	p.last = sample
	p.bytes = 0
	p.took = 0
	p.credit = max(p.credit, 0)
	switch {
	case p.link <= fastLink:
		p.period = 0
		p.until = now
	case !now.Before(p.until):
		p.period = min(max(2*p.period, firstPeriod), maxPeriod)
		p.until = now.Add(p.period)
	}
}

// hurry ends the measurements that interrupt the compression. If forget is set, the link counts as fast until new
// samples show otherwise.
func (p *policy) hurry(forget bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.steady = true
	p.credit = max(p.credit, 0)
	if forget {
		p.bytes = 0
		p.took = 0
		p.last = 0
		p.link = 0
	}
}
