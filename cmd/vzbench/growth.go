package main

import (
	"fmt"
	"slices"
)

// figure is the samples of one quantity.
type figure struct {
	name, unit string
	samples    []float64
}

// figures holds the measurements in the order of the report.
type figures []figure

// add adds samples to the figure with that name, which may be new.
func (fs *figures) add(name, unit string, samples ...float64) {
	if i := slices.IndexFunc(*fs, func(f figure) bool { return f.name == name }); i >= 0 {
		(*fs)[i].samples = append((*fs)[i].samples, samples...)
	} else {
		*fs = append(*fs, figure{name, unit, samples})
	}
}

// clusterSize is the size of a cluster in the set scale.
type clusterSize struct{ hosts, containers int }

func (s clusterSize) String() string {
	return fmt.Sprintf("%d hosts, %d containers", s.hosts, s.containers)
}

// growth measures a small and a large cluster. The small one is the baseline, so a ratio above that of the first two
// results, which are the sizes, shows a cost that grows faster than the cluster.
func growth(small, large clusterSize, measure func(clusterSize) (figures, error)) ([]result, error) {
	var both [2]figures
	for i, size := range []clusterSize{small, large} {
		measured, err := measure(size)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", size, err)
		}
		both[i].add("hosts", "", float64(size.hosts))
		both[i].add("containers", "", float64(size.containers))
		both[i] = append(both[i], measured...)
	}
	var rs []result
	for i, f := range both[1] {
		rs = append(rs, compare(f.name, f.samples, both[0][i].samples).withUnit(f.unit))
	}
	return rs, nil
}
