// Package crossing has no code of the product. Its tests cross every operation with every other one and with faults,
// on whole agents over fake kernels, and generate the page docs/concurrency.md from the table of package operation.
//
// The one rule for callers: give each new kind of operation that holds something a row in activities_test.go.
package crossing
