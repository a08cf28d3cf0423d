package e2e

import "github.com/vzcluster/vzcluster/runtime/testenv"

// sized returns long in a long run, and ordinary otherwise.
func sized[T any](ordinary, long T) T {
	if testenv.Long() {
		return long
	}
	return ordinary
}
