package load

import (
	"math"
	"time"
)

// Histogram records how long a quantity had each value. Buckets grow exponentially and samples decay with a half-life,
// so that percentiles follow the present but remember yesterday's peaks. The recommenders of Borg (Rzadca et al.,
// Autopilot: workload autoscaling at Google, EuroSys 2020, section 3.2.1) and of the Kubernetes Vertical Pod Autoscaler
// work the same way.
type Histogram struct {
	Least    float64       `json:"least"` // upper bound of the first bucket
	HalfLife time.Duration `json:"half_life"`
	Since    time.Time     `json:"since"`   // reference time, at which a sample weighs its duration
	Weights  []float32     `json:"weights"` // seconds, by bucket
}

// bucketRatio is the growth factor of the buckets, and thus the error of a percentile.
const bucketRatio = 1.1

// buckets limits memory use. The last bucket starts at about 70,000,000 times the first bound.
const buckets = 190

// maxHalvings is the number of half-lives after which weights are rescaled to avoid overflow.
const maxHalvings = 20

// Add records that the quantity had value for the elapsed time.
func (h *Histogram) Add(value float64, elapsed time.Duration, at time.Time) {
	if h.Since.IsZero() {
		h.Since = at
	}
	halvings := float64(at.Sub(h.Since)) / float64(h.HalfLife)
	if halvings > maxHalvings {
		for i := range h.Weights {
			h.Weights[i] *= float32(math.Exp2(-halvings))
		}
		h.Since = at
		halvings = 0
	}
	i := 0
	if value > h.Least {
		i = min(int(math.Ceil(math.Log(value/h.Least)/math.Log(bucketRatio))), buckets-1)
	}
	for len(h.Weights) <= i {
		h.Weights = append(h.Weights, 0)
	}
	h.Weights[i] += float32(elapsed.Seconds() * math.Exp2(halvings))
}

// Quantile returns the quantile, rounded up to the end of its bucket. It returns 0 without samples or for the first
// bucket.
func (h *Histogram) Quantile(part float64) float64 {
	total := 0.0
	for _, w := range h.Weights {
		total += float64(w)
	}
	below := 0.0
	for i, w := range h.Weights {
		below += float64(w)
		if below >= part*total && w > 0 {
			if i == 0 {
				return 0
			}
			return h.Least * math.Pow(bucketRatio, float64(i))
		}
	}
	return 0
}
