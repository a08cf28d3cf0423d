package scheduler

import (
	"cmp"
	"math"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// Parameters of the waste table, tuned on public traces; see docs/internals/scheduler.md.
const (
	cpuCells         = 240   // table cells for the largest host's CPU
	ramCells         = 128   // table cells for its memory
	learnEvery       = 100   // containers between table rebuilds
	shapeDecay       = 0.998 // decay of a shape's weight per new container
	waitCost         = 0.03  // cost of waiting for a shape, times the squared mean size
	maxWaitCost      = 0.2   // ignore shapes whose waiting cost exceeds this fraction of a host
	batchWindow      = 200   // containers over which the share of batches is averaged
	scarcityExponent = 16    // how sharply the waste counts only the scarcer resource
	priorWeight      = 3     // initial weight of each prior shape
	priorDivisor     = 16    // prior shapes are the largest host divided by this
	ramSlack         = 0.3   // fraction of a cell by which a shape's memory may overhang
)

// wasteTable estimates, from a host's free CPU and memory, how much of the scarcer one will stay unused. It fills the
// free capacity with recently common shapes, each priced by the wait for it, and minimizes the loss. This separates
// usable capacity from fragments that nothing will fit.
type wasteTable struct {
	cpu, ram  float64 // cells per unit
	cpuWeight float64 // of unused CPU in the waste, from 0 to 1; memory has the rest
	table     []float32
	stale     bool    // the table is due for a rebuild
	last      shape   // of the latest container
	batched   float64 // recent share of containers that have a per-host limit and the shape of their predecessor
	shapes    map[shape]*weightedShape
	list      []*weightedShape // in order of first appearance; sums must not depend on map order
	weight    float64          // of the latest container; grows instead of decaying all others
	count     int
	size      float64 // sum of the sizes
	total     float64 // sum of the weights
}

// shape is the CPU and memory that a container needs.
type shape struct{ cpu, ram int64 }

type weightedShape struct {
	shape
	weight float64
}

func newWasteTable(offers []cluster.Resources) *wasteTable {
	w := &wasteTable{shapes: map[shape]*weightedShape{}, weight: 1}
	var limit cluster.Resources
	for _, o := range offers {
		limit.MilliCPU = max(limit.MilliCPU, o.MilliCPU)
		limit.RAM = max(limit.RAM, o.RAM)
	}
	w.cpu = cpuCells / float64(max(limit.MilliCPU, 1))
	w.ram = ramCells / float64(max(limit.RAM, 1))
	w.addPriors(limit)
	return w
}

// addPriors seeds the table with two small shapes: one in the host's proportions and one with half the memory. Without
// them, a uniform first batch would be packed in a way that wastes capacity.
func (w *wasteTable) addPriors(limit cluster.Resources) {
	for _, ram := range []int64{limit.RAM, limit.RAM / 2} {
		s := &weightedShape{shape: shape{limit.MilliCPU / priorDivisor, ram / priorDivisor}, weight: priorWeight}
		w.shapes[s.shape] = s
		w.list = append(w.list, s)
		w.total += priorWeight
	}
}

// shares returns CPU and memory as fractions of the largest host.
func (w *wasteTable) shares(r *cluster.Resources) (cpu, ram float64) {
	return float64(r.MilliCPU) * w.cpu / cpuCells, float64(r.RAM) * w.ram / ramCells
}

// weigh combines shares of CPU and memory into the unit of waste.
func (w *wasteTable) weigh(cpu, ram float64) float64 { return w.cpuWeight*cpu + (1-w.cpuWeight)*ram }

// waste returns the capacity expected to stay unused, as a fraction of the largest host.
func (w *wasteTable) waste(free *cluster.Resources) float64 {
	if w.table == nil {
		return 0
	}
	i := int(float64(free.MilliCPU)*w.cpu + 1e-9)
	j := int(float64(free.RAM)*w.ram + 1e-9)
	if i < 0 || j < 0 {
		return 0
	}
	return float64(w.table[min(i, cpuCells)*(ramCells+1)+min(j, ramCells)])
}

// learn records one container.
func (w *wasteTable) learn(it *Item) {
	key := shape{it.Need.MilliCPU, it.Need.RAM}
	repeat := 0.0
	if key == w.last && it.Rules.MaxPerHost > 0 {
		repeat = 1
	}
	w.last = key
	w.batched = w.batched + (repeat-w.batched)/batchWindow
	s := w.shapes[key]
	if s == nil {
		s = &weightedShape{shape: key}
		w.shapes[key] = s
		w.list = append(w.list, s)
	}
	w.weight /= shapeDecay
	s.weight += w.weight
	w.total += w.weight
	w.size += max(float64(key.cpu)*w.cpu/cpuCells, float64(key.ram)*w.ram/ramCells)
	w.count++
	if w.weight > 1e200 {
		for _, s := range w.list {
			s.weight /= w.weight
		}
		w.total = w.total / w.weight
		w.weight = 1
	}
	w.stale = w.stale || w.table == nil || w.count%learnEvery == 0
}

// filler is a shape, measured in cells, with its waiting cost.
type filler struct {
	cpu, ram int
	price    float32
}

func (w *wasteTable) fillers() []filler {
	mean := w.size / float64(w.count)
	var fs []filler
	for _, s := range w.list {
		price := waitCost * mean * mean * w.total / s.weight
		if price >= maxWaitCost || s.cpu <= 0 {
			continue
		}
		fs = append(fs, filler{
			int(math.Ceil(float64(s.cpu)*w.cpu - 1e-6)), int(max(math.Ceil(float64(s.ram)*w.ram-ramSlack), 0)),
			float32(price),
		})
	}
	slices.SortFunc(fs, func(a, b filler) int {
		return cmp.Or(cmp.Compare(a.cpu, b.cpu), cmp.Compare(a.ram, b.ram), cmp.Compare(a.price, b.price))
	})
	return fs
}

// rebuild fills the table by dynamic programming, smallest cell first. The waste of a cell is all its capacity, or
// the lowest waste that remains after adding one filler. demand and offer are those of the hosts in use.
func (w *wasteTable) rebuild(demand, offer cluster.Resources) {
	cpu := float64(demand.MilliCPU+1) / float64(max(offer.MilliCPU, 1))
	ram := float64(demand.RAM+1) / float64(max(offer.RAM, 1))
	w.cpuWeight = 1 / (1 + math.Pow(ram/cpu, scarcityExponent))
	w.stale = false
	if w.table == nil {
		w.table = make([]float32, (cpuCells+1)*(ramCells+1))
	}
	fs := w.fillers()
	const row = ramCells + 1
	for i := 0; i <= cpuCells; i++ {
		out := w.table[i*row : (i+1)*row]
		for j := range out {
			out[j] = float32(w.weigh(float64(i)/cpuCells, float64(j)/ramCells))
		}
		for _, f := range fs {
			if f.cpu > i {
				break
			}
			if f.cpu == 0 {
				continue
			}
			in := w.table[(i-f.cpu)*row : (i-f.cpu+1)*row]
			for j := f.ram; j < row; j++ {
				if v := in[j-f.ram] + f.price; v < out[j] {
					out[j] = v
				}
			}
		}
	}
}
