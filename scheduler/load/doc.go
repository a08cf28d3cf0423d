// Package load tracks the measured resource use of a container: recent means, peaks and history. It is pure; callers
// pass the time with each sample.
//
// The one rule for callers: the results are estimates, so admit a container only by a demand that the state has stored.
package load
