package cpu

import "github.com/vzcluster/vzcluster/runtime"

func detect(aux auxv) runtime.CPUClass { return x86{cpuid, xgetbv}.class(aux) }

func cpuid(leaf, subleaf uint32) (a, b, c, d uint32)

func xgetbv() uint64
