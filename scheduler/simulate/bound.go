package simulate

import (
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// lowerBound computes the fewest hosts that could hold a demand if containers were divisible. It counts the largest
// hosts needed for each resource and takes the maximum.
type lowerBound struct{ sums [3][]int64 }

func parts(r cluster.Resources) [3]int64 { return [3]int64{r.MilliCPU, r.RAM, r.Disk} }

func newLowerBound(hosts []*cluster.Host) *lowerBound {
	b := &lowerBound{}
	for k := range b.sums {
		var sizes []int64
		for _, h := range hosts {
			sizes = append(sizes, min(parts(h.Capacity)[k], 1<<48)) // an unlimited resource must not overflow the sum
		}
		slices.SortFunc(sizes, func(x, y int64) int { return int(max(min(y-x, 1), -1)) })
		sum := int64(0)
		for _, s := range sizes {
			sum += s
			b.sums[k] = append(b.sums[k], sum)
		}
	}
	return b
}

func (b *lowerBound) hosts(demand cluster.Resources) int {
	most := 0
	for k, need := range parts(demand) {
		n, _ := slices.BinarySearch(b.sums[k], need)
		if need <= 0 {
			continue
		}
		most = max(most, n+1)
	}
	return most
}
