# `make` lists the targets. go.mod pins the versions of the linters and of runc.

# sudo's PATH usually lacks /usr/local/go/bin.
GO ?= $(shell command -v go || ls /usr/local/go/bin/go 2>/dev/null)
export GO
PACKAGING = cmd/vzcluster/packaging
VERSION ?= $(shell sh $(PACKAGING)/version.sh)

# The tests build programs too. With the same settings everywhere, each package is compiled only once.
ROOT_TESTS = test test-soak test-crash test-verbs test-plans test-ha test-access test-vm test-package
ROOT_TESTS += test-guests test-backup test-long test-copies
build check test-unit $(ROOT_TESTS): export CGO_ENABLED = 0
build check test-unit test-race $(ROOT_TESTS): export GOFLAGS += -trimpath

# These targets install what their tests need, so a missing prerequisite is a failure. See runtime/testenv.
$(ROOT_TESTS): export VZCLUSTER_TEST_STRICT = 1

.DEFAULT_GOAL := help
.PHONY: help setup machines unsetup dashboard build package check test-unit test-race $(ROOT_TESTS) fuzz demo bench bench-compare bench-downtime bench-migrate bench-scheduler bench-runtime bench-ha clean need-go

help: ## list the targets
	@sed -n 's/^\([a-z-]*\):[^#]*## \(.*\)/  \1\t\2/p' $(MAKEFILE_LIST) | expand -t 18

setup: need-go ## install what vzcluster needs on this host, and build CRIU, runc and restic (needs root)
	@sh cmd/vzcluster/setup.sh install
	@sh $(PACKAGING)/programs.sh

machines: setup ## run setup, install QEMU and the other test tools, and enable post-copy (needs root)
	@sh cmd/vzcluster/setup.sh install --machines --post-copy

# Prometheus is only unpacked, because its package starts a service. From Debian 13 on, promtool has its own package.
# apt downloads as the user _apt, and warns if that user cannot write to the directory.
machines: out/tools/promtool
out/tools/promtool: | setup
	@mkdir -p out/tools && dir=$$(mktemp -d) && trap 'rm -rf "$$dir"' EXIT && cd "$$dir" && \
	{ chown _apt . 2>/dev/null || :; } && \
	{ apt-get -qq download prometheus || { apt-get -qq update && apt-get -qq download prometheus; }; } && \
	dpkg-deb -x prometheus_*.deb . && \
	{ [ -e usr/bin/promtool ] || { apt-get -qq download promtool && dpkg-deb -x promtool_*.deb .; }; } && \
	mv usr/bin/prometheus usr/bin/promtool $(CURDIR)/out/tools/

# Debian has no S3 server, and its SSH server starts a service. The backup tests take both from conda-forge.
CONDA = command -v micromamba >/dev/null || { echo "The backup tests need micromamba: install it." >&2; exit 1; }; \
	micromamba create -q -y --override-channels -c conda-forge -p
machines: out/tools/weed
out/tools/weed:
	@$(CONDA) $(CURDIR)/out/tools/seaweedfs seaweedfs=4.18 && ln -sf seaweedfs/bin/weed $@
out/tools/openssh/bin/sshd:
	@$(CONDA) $(CURDIR)/out/tools/openssh openssh

unsetup: ## undo everything that setup installed or changed (needs root)
	@sh cmd/vzcluster/setup.sh remove

WEB = agent/server/dashboard/web
DASHBOARD = agent/server/dashboard/dist

dashboard: $(DASHBOARD)/index.html ## build the dashboard that the binary embeds (needs Node.js 18 or newer, and npm)

# The directories are prerequisites too, so that deleting a file causes a build.
$(DASHBOARD)/index.html: $(WEB)/node_modules/.package-lock.json $(shell find $(WEB)/src $(WEB)/tools)
	cd $(WEB) && npm run --silent build

$(WEB)/node_modules/.package-lock.json: $(WEB)/package-lock.json
	@command -v npm >/dev/null || sh cmd/vzcluster/setup.sh packages npm
	cd $(WEB) && npm ci --ignore-scripts

build: need-go dashboard ## build the static binary bin/vzcluster
	CGO_ENABLED=0 $(GO) build -trimpath -tags urfave_cli_no_docs -o bin/vzcluster \
		-ldflags '-X github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command.version=$(VERSION)' ./cmd/vzcluster

# Without root, the build tools must be installed already, and CRIU, runc and restic are built below out.
package: export VZCLUSTER_CACHE ?= $(if $(filter 0,$(shell id -u)),/var/cache/vzcluster,$(CURDIR)/out/cache)
package: build ## write the .deb package, a tar archive and their checksums to dist
	@sh $(PACKAGING)/programs.sh
	@sh $(PACKAGING)/package.sh bin/vzcluster '$(VERSION)' dist

check: need-go dashboard ## run vet, staticcheck and tsc, and check formatting, import rules and the macOS build
	$(GO) vet ./...
	GOOS=darwin GOARCH=arm64 $(GO) build -o /dev/null ./cmd/vzcluster
	$(GO) tool staticcheck ./...
	@bad=$$($(GO) tool gofumpt -l .) || exit 1; if [ -n "$$bad" ]; then \
		echo "not formatted, run 'go tool gofumpt -w' on:"; echo "$$bad"; exit 1; fi
	$(GO) test -run TestArchitecture ./cmd/vzcluster/
	cd $(WEB) && npm run --silent check
	@for f in cmd/vzcluster/setup.sh $(PACKAGING)/*.sh $(PACKAGING)/p*inst $(PACKAGING)/p*rm; do sh -n $$f || exit 1; done

test-unit: need-go dashboard ## run the unit tests; needs neither root nor setup
	$(GO) test -short -parallel 4 ./...
	cd $(WEB) && npm test --silent

# The migration simulation is skipped: its fake clock orders the accesses to its own model, which the race detector
# cannot see. The architecture tests only read files, and `make check` runs them.
test-race: need-go ## run the unit tests with the race detector (needs a C compiler)
	@command -v "$$($(GO) env CC)" >/dev/null || { echo "The race detector needs a C compiler: install gcc." >&2; exit 1; }
	CGO_ENABLED=1 $(GO) test -short -race -parallel 3 -timeout 20m -skip '^TestSimulation(Replays)?$$|^TestArchitecture' ./...

# The tests run in three stages, so that waiting overlaps with work. The QEMU tests run together with the packages that
# mostly wait. The CPU-bound packages follow. agent/e2e schedules its own tests: see agent/e2e/schedule_test.go.
BUSY = ./migrate/... ./scheduler/... ./cmd/...
GO_TEST = $(GO) test -count=1 -timeout 30m
test: machines build ## run all tests, including end-to-end tests (needs root)
	@later=$$($(GO) list $(BUSY) ./agent/e2e) && all=$$($(GO) list ./...) || exit 1; failed=0; \
	$(GO_TEST) -p 3 $$(echo "$$all" | grep -vxF "$$later") || failed=1; \
	(cd $(WEB) && npm test --silent) || failed=1; \
	$(GO_TEST) -p 2 $(BUSY) || failed=1; \
	$(GO_TEST) ./agent/e2e || failed=1; \
	exit $$failed

test-long: machines build ## run the end-to-end tests and the planted bugs with all cases; about 20 minutes (needs root)
	VZCLUSTER_TEST_LONG=1 $(GO_TEST) -run '^TestPlantedBugs$$' ./migrate/
	VZCLUSTER_TEST_LONG=1 $(GO) test -count=1 -timeout 60m ./agent/e2e/

test-soak: setup build ## migrate and suspend a busy Debian container for VZCLUSTER_SOAK, 20m by default (needs root)
	VZCLUSTER_SOAK=$${VZCLUSTER_SOAK:-20m} $(GO) test -count=1 -v -timeout 0 -run '^TestSoak$$' ./agent/e2e/

test-crash: machines build ## inject every fault at every step of a migration; about an hour (needs root)
	VZCLUSTER_CRASH=all VZCLUSTER_CRASH_LABS=$${VZCLUSTER_CRASH_LABS:-6} VZCLUSTER_CRASH_DIR=$(CURDIR)/out/crash \
		$(GO) test -count=1 -timeout 100m -parallel 32 -v -run '^(TestCRIUIsKilledDuringDump|TestProgramsAreKilledAtWork|TestPartitionsAtEachStage|TestPowerIsLostDuringMigration|TestSystemdContainerUnderFaults|TestCrashMatrix)$$' ./agent/e2e/

test-verbs: setup build ## inject faults into create, start, snapshot and other commands; about an hour (needs root)
	VZCLUSTER_CRASH=all VZCLUSTER_CRASH_MINUTES=$${VZCLUSTER_CRASH_MINUTES:-60} $(GO) test -count=1 -v -timeout 200m -run '^(TestCommandsAreInterrupted|TestFullDisk)$$' ./agent/e2e/

test-plans: setup build ## run every kind of plan and kill the leader in each role; about ten minutes (needs root)
	VZCLUSTER_PLANS=all $(GO) test -count=1 -v -timeout 40m -run '^TestPlansWithEveryLeader$$' ./agent/e2e/

test-ha: setup build ## test failovers and repairs, with a campaign of VZCLUSTER_HA_MINUTES, 20 by default (needs root)
	VZCLUSTER_HA=all $(GO) test -count=1 -timeout 30m ./cluster/lease/
	VZCLUSTER_HA=all $(GO) test -count=1 -v -timeout 70m -run '^Test(HA|Repair)' ./agent/e2e/

test-copies: need-go dashboard ## test the rule for copies at random for VZCLUSTER_HA_MINUTES, 20 by default, and then its planted bugs
	$(GO) test -count=1 -v -timeout 0 -run '^TestCopies$$' ./agent/ -copies.for=$${VZCLUSTER_HA_MINUTES:-20}m -copies.jobs=6
	VZCLUSTER_HA=all $(GO) test -count=1 -v -timeout 70m -run '^TestCopiesFindsPlantedBugs$$' ./agent/

test-access: setup build ## run the long tests of users, projects and certificates (needs root)
	VZCLUSTER_ACCESS=all $(GO) test -count=1 -v -timeout 30m -run '^TestAccess' ./agent/ ./agent/e2e/

test-guests: setup build ## test network managers, cloud-init, imports and application images in real guests (needs root)
	@sh cmd/vzcluster/setup.sh packages ansible-core
	VZCLUSTER_GUESTS=all $(GO) test -count=1 -v -timeout 60m -run '^TestGuest' ./agent/e2e/...

test-backup: machines build out/tools/openssh/bin/sshd ## test backups with every fault, on a directory, S3 and SFTP (needs root)
	VZCLUSTER_BACKUP=all $(GO) test -count=1 -timeout 30m ./runtime/backup/... ./agent/worker/backup/ ./agent/worker/capture/
	VZCLUSTER_BACKUP=all $(GO) test -count=1 -v -timeout 60m -run '^TestBackup' ./agent/e2e/

test-vm: machines build ## run all tests that use QEMU virtual machines (needs root)
	VZCLUSTER_TEST_VM=long $(GO) test -count=1 -v -timeout 60m ./agent/e2e/vm/

test-package: machines package ## install, upgrade and purge the package on QEMU machines with Debian 12 and 13 (needs root)
	VZCLUSTER_TEST_PACKAGE=$$(echo $(CURDIR)/dist/*.deb) $(GO) test -count=1 -v -timeout 90m ./agent/e2e/install/

fuzz: need-go ## run each fuzz test for FUZZTIME, 1m by default (needs root)
	@failed=0; for t in $$(grep -rEo '^func Fuzz\w+' --include='*_test.go' . | sed 's,/[^/]*:func ,:,' | sort); do \
		echo "== $$t"; $(GO) test -run '^$$' -fuzz "^$${t#*:}$$" -fuzztime "$${FUZZTIME:-1m}" -fuzzminimizetime 20x "$${t%:*}" || failed=1; \
	done; exit $$failed

demo: setup build ## start a cluster on this machine and show a live migration and a failover (needs root)
	bin/vzcluster demo

bench: setup build ## run the main benchmarks (needs root)
	CGO_ENABLED=0 $(GO) run ./cmd/vzbench

bench-migrate: machines build ## run the live migration benchmarks; about 20 minutes (needs root)
	CGO_ENABLED=0 $(GO) run ./cmd/vzbench -set migrate -limit 2h

bench-compare: setup build ## compare start time, exec and pgbench with the binary BASELINE; about ten minutes (needs root)
	cmd/vzbench/compare.sh bin/vzcluster "$(BASELINE)"

bench-downtime: setup build ## compare live migrations and drains with the binary BASELINE; CASES and PAIRS select less; about an hour (needs root)
	CGO_ENABLED=0 $(GO) run ./cmd/vzbench -set downtime -baseline "$(BASELINE)" -baseline-criu "$(BASELINE_CRIU)" \
		-case "$(CASES)" -n $(or $(PAIRS),0) -limit 2h

bench-scheduler: setup build ## run the scheduler benchmarks; VZCLUSTER_TRACES names a directory of public traces (needs root)
	CGO_ENABLED=0 $(GO) run ./cmd/vzbench -set scheduler -limit 30m
	VZCLUSTER_TEST_LONG=1 $(GO) test -count=1 -timeout 30m -v -run 'TestPackIsNoWorseThanBestFit|TestMixedTrace' ./scheduler/simulate/

bench-runtime: setup build ## run the single-host benchmarks with up to 1,000 containers; up to an hour (needs root)
	CGO_ENABLED=0 $(GO) run ./cmd/vzbench -set runtime -limit 1h

bench-ha: setup build ## run the high availability benchmarks (needs root)
	CGO_ENABLED=0 $(GO) run ./cmd/vzbench -set ha -limit 1h

bench-backup: setup build ## compare backups with restic alone (needs root)
	CGO_ENABLED=0 $(GO) run ./cmd/vzbench -set backup -limit 30m

bench-check: machines build ## run every benchmark once at a small size, to check that it works; about 15 minutes (needs root)
	CGO_ENABLED=0 $(GO) run ./cmd/vzbench -set all -n 1 -shrink 20 -baseline bin/vzcluster -out out/bench-check -limit 1h

.PHONY: bench-metrics bench-backup bench-check
bench-metrics: need-go ## check that a scrape of 1,000 containers takes at most 250 ms
	VZCLUSTER_BENCH=1 CGO_ENABLED=0 $(GO) test -trimpath -count=1 -v -run '^TestScrapeTime$$' ./agent/

clean: ## remove bin, dist and out
	rm -rf $(DASHBOARD)/* bin dist out

need-go:
	@[ -n "$(GO)" ] || { echo "Go is missing: install Go 1.26 or newer from https://go.dev/dl." >&2; exit 1; }
