# `make` lists the targets. Linters and runc are tools of go.mod, so their versions are pinned there.

# sudo's PATH does not have Go's usual place.
GO ?= $(shell command -v go || ls /usr/local/go/bin/go 2>/dev/null)
RUNC = github.com/opencontainers/runc

# The tests build programs too. With the same settings everywhere, each package is compiled only once.
build check test test-soak: export CGO_ENABLED = 0
build check test test-soak: export GOFLAGS += -trimpath

.DEFAULT_GOAL := help
.PHONY: help setup machines unsetup build check test test-soak test-crash test-verbs test-plans test-vm fuzz demo bench bench-compare bench-migrate bench-scheduler bench-runtime clean need-go

help: ## list the targets
	@sed -n 's/^\([a-z-]*\):[^#]*## \(.*\)/  \1\t\2/p' $(MAKEFILE_LIST) | expand -t 18

setup: ## install what vzcluster needs on this host (needs root; silent when there is nothing to do)
	@sh cmd/vzcluster/setup.sh install

machines: setup ## install QEMU and what else tests need, and allow post-copy (needs root)
	@sh cmd/vzcluster/setup.sh install --machines --post-copy

unsetup: ## take away all that setup installed or changed (needs root)
	@sh cmd/vzcluster/setup.sh remove

build: need-go ## build bin/vzcluster, one static binary
	CGO_ENABLED=0 $(GO) build -trimpath -tags urfave_cli_no_docs -o bin/vzcluster ./cmd/vzcluster

check: need-go ## vet, staticcheck, formatting, import rules
	$(GO) vet ./...
	$(GO) tool staticcheck ./...
	@bad=$$($(GO) tool gofumpt -l .) || exit 1; if [ -n "$$bad" ]; then \
		echo "not formatted, run 'go tool gofumpt -w' on:"; echo "$$bad"; exit 1; fi
	$(GO) test -run TestArchitecture ./cmd/vzcluster/
	@sh -n cmd/vzcluster/setup.sh
	@v=$$($(GO) list -m -f '{{.Version}}' $(RUNC)) && grep -qx "RUNC_VERSION=$$v" cmd/vzcluster/setup.sh || { \
		echo "setup.sh must say RUNC_VERSION=$$v, as go.mod does"; exit 1; }

# Three stages, each of which overlaps waiting with work. The emulated machines run beside packages that mostly wait.
# The packages that keep both cores busy follow. agent/e2e overlaps its own tests: see agent/e2e/schedule_test.go.
BUSY = ./migrate/... ./scheduler/... ./cmd/...
GO_TEST = $(GO) test -count=1 -timeout 30m
test: machines build ## all tests, end to end ones too (needs root)
	@later=$$($(GO) list $(BUSY) ./agent/e2e) && all=$$($(GO) list ./...) || exit 1; failed=0; \
	$(GO_TEST) -p 3 $$(echo "$$all" | grep -vxF "$$later") || failed=1; \
	$(GO_TEST) -p 2 $(BUSY) || failed=1; \
	$(GO_TEST) ./agent/e2e || failed=1; \
	exit $$failed

test-soak: setup build ## migrations and suspends of a busy Debian container, for VZCLUSTER_SOAK, 20m by default (needs root)
	VZCLUSTER_SOAK=$${VZCLUSTER_SOAK:-20m} $(GO) test -count=1 -v -timeout 0 -run '^TestSoak$$' ./agent/e2e/

test-crash: machines build ## every fault at every step of a migration, about an hour (needs root)
	VZCLUSTER_CRASH=all VZCLUSTER_CRASH_LABS=$${VZCLUSTER_CRASH_LABS:-6} VZCLUSTER_CRASH_DIR=$(CURDIR)/out/crash \
		$(GO) test -count=1 -timeout 100m -parallel 32 -v -run '^(TestCriuIsKilledWhileItDumps|TestProgramsAreKilledAtWork|TestPartitionsAtEachStage|TestPowerIsLostDuringMigration|TestSystemdContainerUnderFaults|TestCrashMatrix)$$' ./agent/e2e/

test-verbs: setup build ## programs killed, disks full, templates gone at every step of create, start, snapshot ..., about an hour (needs root)
	VZCLUSTER_CRASH=all VZCLUSTER_CRASH_MINUTES=$${VZCLUSTER_CRASH_MINUTES:-60} $(GO) test -count=1 -v -timeout 200m -run '^(TestVerbsAreBrokenOff|TestFullDisk)$$' ./agent/e2e/

test-plans: setup build ## every plan with its leader killed in every role, about ten minutes (needs root)
	VZCLUSTER_PLANS=all $(GO) test -count=1 -v -timeout 40m -run '^TestPlansWithEveryLeader$$' ./agent/e2e/

test-vm: machines build ## the tests between QEMU machines, all of them (needs root)
	VZCLUSTER_TEST_VM=long $(GO) test -count=1 -v -timeout 60m ./agent/e2e/vm/

fuzz: need-go ## every reader of foreign data is fed nonsense, each for FUZZTIME, 1m by default (needs root)
	@failed=0; for t in $$(grep -rEo '^func Fuzz\w+' --include='*_test.go' . | sed 's,/[^/]*:func ,:,' | sort); do \
		echo "== $$t"; $(GO) test -run '^$$' -fuzz "^$${t#*:}$$" -fuzztime "$${FUZZTIME:-1m}" -fuzzminimizetime 20x "$${t%:*}" || failed=1; \
	done; exit $$failed

demo: setup build ## a cluster on this machine and a live migration in it (needs root)
	bin/vzcluster demo

bench: setup build ## the benchmarks (needs root)
	CGO_ENABLED=0 $(GO) run ./cmd/vzbench

bench-migrate: machines build ## the benchmarks of live migration, about an hour (needs root)
	CGO_ENABLED=0 $(GO) run ./cmd/vzbench -set migrate -limit 2h

bench-compare: setup build ## start, downtime and pgbench against the binary in BASELINE, about ten minutes (needs root)
	cmd/vzbench/compare.sh bin/vzcluster "$(BASELINE)"

bench-scheduler: setup build ## the benchmarks of the scheduler; VZCLUSTER_TRACES is a folder of public traces (needs root)
	CGO_ENABLED=0 $(GO) run ./cmd/vzbench -set scheduler -limit 30m

bench-runtime: setup build ## the benchmarks of containers on one host, up to a thousand at once, up to an hour (needs root)
	CGO_ENABLED=0 $(GO) run ./cmd/vzbench -set runtime -limit 1h

clean: ## remove what was built
	rm -rf bin out

need-go:
	@[ -n "$(GO)" ] || { echo "Go is missing: install Go 1.26 or newer from https://go.dev/dl." >&2; exit 1; }
