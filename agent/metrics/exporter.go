// Package metrics serves the Prometheus metrics of one host, and holds the alert rules. A scrape reads the replica and
// the latest samples, and calls no other host.
//
// The one rule for callers: one host reports each quantity, so that a sum over all hosts is right. A host reports
// itself, its containers and the migrations to it, and the leader reports what belongs to no host.
package metrics

import (
	"context"
	"net/http"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/prometheus/common/expfmt"

	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/agent/worker/usage/monitor"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// Exporter serves the metrics of a host that belongs to a cluster.
type Exporter struct {
	Host    string
	Version string
	Store   *store.Store
	Peers   *peer.Client
	Worker  *Worker // nil on a witness
	// TokenExpiry returns when the API token of a request expires, or the zero time if it has none.
	TokenExpiry func(context.Context) time.Time
}

// Worker holds what only the host of a container knows.
type Worker struct {
	Samples func() map[int]monitor.Sample
	Hits    func() map[int]map[string]monitor.Hits
	Lag     func(*cluster.Container) (lag time.Duration, known bool)
	// the state that it cannot report without a leader
	Observe func(*cluster.Container) (cluster.ContainerState, string)
	Fenced  func(id int) bool

	NetworkFault   func() cluster.NetworkFault
	NetworkRepairs func() int

	Memory func() monitor.Reading
	Space  func() monitor.SpaceReading
}

// ServeHTTP implements http.Handler.
func (e *Exporter) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	options := promhttp.HandlerOpts{ErrorHandling: promhttp.ContinueOnError}
	promhttp.HandlerFor(e.registry(e.TokenExpiry(r.Context())), options).ServeHTTP(w, r)
}

// Text returns the metrics in the text format.
func (e *Exporter) Text() string {
	var text strings.Builder
	families, _ := e.registry(time.Time{}).Gather() // it returns the valid metrics despite an error
	for _, f := range families {
		_, _ = expfmt.MetricFamilyToText(&text, f) // a Builder does not fail
	}
	return text.String()
}

func (e *Exporter) registry(tokenExpiry time.Time) *prometheus.Registry {
	r := prometheus.NewRegistry()
	r.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
		collector{e, tokenExpiry})
	return r
}

// collector produces the metrics of one scrape.
type collector struct {
	*Exporter
	tokenExpiry time.Time
}

// Describe implements prometheus.Collector. It describes nothing, because the set of metrics varies.
func (collector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (c collector) Collect(out chan<- prometheus.Metric) {
	s := &scrape{Exporter: c.Exporter, out: out, descs: map[metric]*prometheus.Desc{}, replayed: c.Store.Replayed()}
	var samples map[int]monitor.Sample
	if c.Worker != nil {
		samples = c.Worker.Samples() // first, because it may wait
	}
	s.state = c.Store.State()
	s.leader, s.leads = c.Store.Leader()
	s.host()
	s.peers()
	s.raft()
	s.expiries(c.tokenExpiry)
	s.totals()
	s.containers(samples)
	s.wholeCluster()
	s.backupSchedules()
	s.snapshotSchedules()
}

// scrape is one pass over a state.
type scrape struct {
	*Exporter
	state  *state.State
	leader string
	leads  bool
	// replayed is false while the state may be older than at an earlier scrape. Its counters are then omitted, because
	// Prometheus would take a lower value for a reset and count everything again.
	replayed bool

	out   chan<- prometheus.Metric
	descs map[metric]*prometheus.Desc
}

// metric defines a metric. A name that ends in _total is a counter.
type metric struct {
	name   string // without the prefix
	labels string // separated by spaces; every metric also has the label host
	help   string
}

const prefix = "vzcluster_"

func (s *scrape) desc(m metric) *prometheus.Desc {
	d := s.descs[m]
	if d == nil {
		d = prometheus.NewDesc(prefix+m.name, m.help, strings.Fields(m.labels), prometheus.Labels{"host": s.Host})
		s.descs[m] = d
	}
	return d
}

// emit sends a gauge or a counter.
func (s *scrape) emit(m metric, value float64, labels ...string) {
	kind := prometheus.GaugeValue
	if strings.HasSuffix(m.name, "_total") {
		kind = prometheus.CounterValue
	}
	s.out <- prometheus.MustNewConstMetric(s.desc(m), kind, value, labels...)
}

func oneIf(condition bool) float64 {
	if condition {
		return 1
	}
	return 0
}
