// Package simulate runs the scheduler on hosts and containers from CSV files. It places containers in order, replays
// arrivals and departures, or consolidates a placement.
//
// It owns the file formats and the result statistics; package scheduler makes every decision. The one rule for callers:
// write results only after a run has succeeded, so that no partial output exists.
package simulate
