package storage

import "time"

// Stalls finds the images that do not respond. Unlike Health, it also asks their storage pools, because an idle image
// on a dead server has no request in flight, and yet cannot be unmounted.
type Stalls struct {
	Images Images

	suspects map[string]*suspect // by path
}

// suspect is an image with its latest lookup, which may never return.
type suspect struct {
	watchedImage
	asked  time.Time
	answer chan string // receives the name of the image's device, or ""
}

// Check returns for how long images have not responded, by path. It never blocks, and learns of a stall only by
// repeated calls. It forgets all other images. Calls must not overlap.
func (s *Stalls) Check(images []string) map[string]time.Duration {
	known := s.suspects
	s.suspects = make(map[string]*suspect, len(images))
	stalled := map[string]time.Duration{}
	for _, image := range images {
		w := known[image]
		if w == nil {
			w = &suspect{answer: make(chan string, 1)}
			w.answer <- ""
		}
		s.suspects[image] = w
		var unanswered time.Duration
		select {
		case w.device = <-w.answer:
			w.asked = time.Now()
			go func() { w.answer <- s.deviceName(image) }()
		default:
			unanswered = time.Since(w.asked)
		}
		if longest := max(unanswered, w.stalled()); longest > 0 {
			stalled[image] = longest
		}
	}
	return stalled
}

// Busy reports whether the device of an image has requests in flight. It blocks while the storage pool does. It may be
// called at any time.
func (s *Stalls) Busy(image string) bool {
	_, busy := countRequests(s.deviceName(image))
	return busy
}

// deviceName returns "" for an image without a device.
func (s *Stalls) deviceName(image string) string {
	dev, _ := s.Images.device(image) // a storage pool that returns errors does respond
	if dev == nil {
		return ""
	}
	defer dev.Close()
	return kernelName(dev)
}
