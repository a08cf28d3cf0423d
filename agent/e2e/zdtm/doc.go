// Package zdtm has the long test that takes the programs of CRIU's test suite, test/zdtm, through real checkpoints.
//
// Each program creates some state, waits for SIGTERM, and then checks that state.
//
// The one rule for callers: change testdata/expected.txt only to a result that a run has shown.
package zdtm
