# `make` lists the targets. go.mod pins the versions of the linters and of runc.

# sudo's PATH usually lacks /usr/local/go/bin.
GO ?= $(shell command -v go || ls /usr/local/go/bin/go 2>/dev/null)
export GO
# The tests run the go command too. cron and su leave the sbin directories out of PATH, and systemd sets no HOME.
export PATH := $(PATH)$(if $(findstring /,$(GO)),:$(dir $(GO))):/usr/sbin:/sbin
export HOME := $(or $(HOME),$(shell getent passwd "$$(id -u)" | cut -d : -f 6))
PACKAGING = cmd/vzcluster/packaging
STEP = sh cmd/vzcluster/setup.sh step

# With these variables, git reads a checkout that another user owns, and leaves its index to that user.
GIT_ENV = GIT_OPTIONAL_LOCKS=0 GIT_CONFIG_COUNT=1 GIT_CONFIG_KEY_0=safe.directory GIT_CONFIG_VALUE_0="$$(pwd -P)"
VERSION ?= $(shell $(GIT_ENV) sh $(PACKAGING)/version.sh)

# The tests build programs too. With the same settings everywhere, each package is compiled only once.
TEST_TARGETS = test-unit test-race test test-rest test-extra test-long test-kernels fixtures
# Only a debugger reads DWARF, and the compiler needs a tenth less time without it.
COMPILE = -trimpath -tags=urfave_cli_no_docs -gcflags=all=-dwarf=false
build demo check $(TEST_TARGETS): export CGO_ENABLED = 0
build demo check $(TEST_TARGETS): export GOFLAGS += $(COMPILE)
check $(TEST_TARGETS): export GOFLAGS += -buildvcs=false

# The compiler, the linker and the tests are faster if they collect garbage less often. Agents in labs are unaffected.
build demo check $(TEST_TARGETS): export GOGC ?= 300

# Only long runs use random seeds.
test-unit test-race test test-rest test-extra: export RAPID_SEED = 1

# These targets install what their tests need, so a missing prerequisite is a failure. See runtime/testenv.
test-all test-rest test-extra test-long fixtures: export VZCLUSTER_TEST_STRICT = 1

# OBSTACLE sets the shell variable why, and fails, if containers cannot run on this machine.
OBSTACLE = why=$$(sh runtime/testenv/machine.sh --setup)
MAKEFLAGS += --no-print-directory

.DEFAULT_GOAL := help
.PHONY: help setup machines unsetup dashboard docs recording build provider package install release demo check fuzz
.PHONY: $(TEST_TARGETS) test-all need-go need-containers

help: ## list the targets
	@sed -n 's/^\([a-z%-]*\):[^#]*## \(.*\)/  \1\t\2/p' $(MAKEFILE_LIST) | sed s/%/SET/ | expand -t 14

setup: need-go ## install what vzcluster needs on this host, and build CRIU, runc and restic (needs root)
	@sh cmd/vzcluster/setup.sh install
	@sh $(PACKAGING)/programs.sh

machines: setup ## run setup, install QEMU and the other test tools, and enable post-copy (needs root)
	@sh cmd/vzcluster/setup.sh install --machines --post-copy

# TEMPORARY enters a new directory, and $(call UNPACK,PACKAGE) unpacks a Debian package there.
# apt downloads as the user _apt, and warns if that user cannot write to the directory.
TEMPORARY = mkdir -p out/tools && dir=$$(mktemp -d) && trap 'rm -rf "$$dir"' EXIT && cd "$$dir" && \
	{ chown _apt . 2>/dev/null || :; }
UNPACK = { apt-get -qq download $1 || { apt-get -qq update && apt-get -qq download $1; }; } && dpkg-deb -x $1_*.deb .

# Prometheus, NSD and sshd are only unpacked, because their packages start services.
machines: out/tools/nsd out/tools/promtool out/tools/s3server
test-long: out/tools/sshd out/tools/tofu

# The name of libevent differs between Debian 12 and 13.
out/tools/nsd: | setup
	@$(TEMPORARY) && $(call UNPACK,nsd) && \
	sh "$(CURDIR)/cmd/vzcluster/setup.sh" packages $$(dpkg-deb -f nsd_*.deb Depends | grep -o '\blib[^ ,]*') && \
	mv usr/sbin/nsd "$(CURDIR)/$@"

# From Debian 13 on, promtool has its own package.
out/tools/promtool: | setup
	@$(TEMPORARY) && $(call UNPACK,prometheus) && { [ -e usr/bin/promtool ] || { $(call UNPACK,promtool); }; } && \
	mv usr/bin/prometheus usr/bin/promtool "$(CURDIR)/out/tools/"

# From Debian 13 on, sshd runs further programs from usr/lib/openssh.
out/tools/sshd: | setup
	@sh cmd/vzcluster/setup.sh packages libwrap0 $$(apt-cache depends openssh-server | grep -o 'libwtmpdb[0-9]*')
	@$(TEMPORARY) && $(call UNPACK,openssh-server) && \
	find usr -type f -perm -100 -name 'sshd*' -exec mv -t "$(CURDIR)/out/tools" {} +

# Debian has no OpenTofu. It comes from conda-forge if micromamba is installed, and is built from its source otherwise.
out/tools/tofu: | need-go
	@$(TEMPORARY) && if command -v micromamba >/dev/null; then \
		micromamba create -q -y -p "$$dir/env" -c conda-forge opentofu=1.11.5 && cp env/bin/tofu "$(CURDIR)/$@"; \
	else \
		tofu=github.com/opentofu/opentofu@v1.10.10 && $(GO) mod download $$tofu && \
		CGO_ENABLED=0 $(GO) -C "$$($(GO) env GOMODCACHE)/$$tofu" build -o "$(CURDIR)/$@" ./cmd/tofu; \
	fi

out/tools/s3server: $(wildcard runtime/files/restic/testdata/s3server/*) | need-go
	CGO_ENABLED=0 $(GO) -C runtime/files/restic/testdata/s3server build -trimpath -buildvcs=false -o "$(CURDIR)/$@" .

unsetup: ## undo what setup changed, and leave its packages to apt-get autoremove (needs root)
	@sh cmd/vzcluster/setup.sh remove

WEB = agent/server/dashboard/web
NODE_MODULES = $(WEB)/node_modules/.package-lock.json

# The bundle is committed, so that `go build` needs no Node.js. `make check` fails if it is outdated.
dashboard: $(NODE_MODULES) ## rebuild the dashboard's bundle after a change (needs Node.js 18 or newer, and npm)
	cd $(WEB) && npm run --silent build

# docs/internals/site.md explains the next two targets.
SITE = docs/.vitepress
docs: $(SITE)/node_modules/.package-lock.json ## build the documentation as a site in out/docs (needs Node.js and npm)
	DOCS_BASE='$(BASE)' $(SITE)/node_modules/.bin/vitepress build docs
	DOCS_BASE='$(BASE)' node --test $(SITE)/search.test.js
	@echo "To read it, run: $(SITE)/node_modules/.bin/vitepress preview docs"

recording: need-containers demo-programs build ## record the README's migration in a lab (needs root)
	@sh cmd/vzcluster/setup.sh packages tmux imagemagick fonts-dejavu-core
	PATH="$(CURDIR)/bin:$$PATH" sh docs/images/record.sh docs/images/migration.gif

%/node_modules/.package-lock.json: %/package-lock.json
	@command -v npm >/dev/null || sh cmd/vzcluster/setup.sh packages npm
	cd $* && npm ci --ignore-scripts

build: need-go ## build the static binary bin/vzcluster
	@$(GIT_ENV) $(STEP) 'downloading modules and compiling bin/vzcluster' $(GO) build -o bin/vzcluster \
		-ldflags '-w -X github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command.version=$(VERSION)' ./cmd/vzcluster

PROVIDER = cmd/terraform-provider-vzcluster
provider: need-go ## build the provider for Terraform and OpenTofu, bin/terraform-provider-vzcluster
	CGO_ENABLED=0 $(GO) -C $(PROVIDER) build -trimpath -ldflags '-X main.version=$(VERSION)' -o "$(CURDIR)/bin/" .

# Without root, the build tools must be installed already, and CRIU, runc and restic are built below out.
package release: export VZCLUSTER_CACHE ?= $(if $(filter 0,$(shell id -u)),/var/cache/vzcluster,$(CURDIR)/out/cache)
package: build ## write the .deb package, a tar archive and their checksums to dist
	@sh $(PACKAGING)/programs.sh
	@sh $(PACKAGING)/package.sh bin/vzcluster '$(VERSION)' dist

install: ## build the package, and install it on this host (needs root)
	@[ "$$(id -u)" = 0 ] || { echo "make install needs root; run it with sudo." >&2; exit 1; }
	@$(MAKE) package
	apt-get -qq update
	apt-get install -y --reinstall ./dist/vzcluster_*.deb

# docs/internals/releasing.md explains the variables KEY, PREVIOUS and URL.
release: VERSION = $(shell sh $(PACKAGING)/version.sh --release)
release: need-go ## write all files of a release to dist/release, signed with the GnuPG key KEY
	@sh $(PACKAGING)/release.sh '$(VERSION)' dist/release

# NO_TESTS leaves out the checks that make test runs too.
check: need-go $(NODE_MODULES) ## run the linters, and check formatting, import rules, the bundle and the macOS build
	$(GO) vet ./...
	GOOS=darwin GOARCH=arm64 $(GO) build -o /dev/null ./cmd/vzcluster
	$(GO) tool staticcheck ./...
	$(GO) -C $(PROVIDER) list -deps . >/dev/null
	@bad=$$($(GO) tool gofumpt -l .) || exit 1; if [ -n "$$bad" ]; then \
		echo "not formatted, run 'go tool gofumpt -w' on:"; echo "$$bad"; exit 1; fi
	$(if $(NO_TESTS),,$(GO) test ./cmd/internal/repocheck)
	cd $(WEB) && npm run --silent check
	@for f in cmd/vzcluster/setup.sh runtime/testenv/*.sh $(PACKAGING)/*.sh $(PACKAGING)/p*inst $(PACKAGING)/p*rm; do \
		sh -n $$f || exit 1; done

test-unit: need-go ## run the unit tests; needs neither root nor setup
	$(GO) test -short -parallel 4 ./...

# The migration simulation is skipped: its fake clock orders the accesses to its own model, which the race detector
# cannot see. The architecture tests only read files, and `make check` runs them. Packages without goroutines, locks or
# agents of their own are skipped too.
CONCURRENT = grep -rlE --include='*.go' --exclude-dir=testdata --exclude-dir=e2e \
	'^\s*go \S+\(|\.Go\(|sync\.(RW)?Mutex|/agenttest"' . | xargs dirname | sort -u
test-race: need-go ## run the unit tests with the race detector (needs a C compiler)
	@command -v "$$($(GO) env CC)" >/dev/null || sh cmd/vzcluster/setup.sh packages gcc libc6-dev
	CGO_ENABLED=1 $(GO) test -short -race -parallel 3 -timeout 20m \
		-skip '^TestSimulation(Replays)?$$|^TestArchitecture' $$($(CONCURRENT))

# cmd/vztest divides the tests into three tiers. Where containers cannot run, few tests of any tier remain, so this
# target runs them all and installs nothing.
SUBMAKE = $(MAKE) # make -n would run a line that names MAKE
VZTEST = $(STEP) 'compiling and running the tests' $(GO) run ./cmd/vztest
test: need-go ## run the unit tests, the adapters and the main end-to-end tests, or else all that this machine can run
	@if $(OBSTACLE); then \
		$(SUBMAKE) -j 2 test-programs test-compile && \
		VZCLUSTER_TEST_STRICT=1 $(VZTEST) -tier first $(if $(RACE),-race); \
	elif [ $$? = 2 ]; then \
		echo "The tests cannot run here, because $$why." >&2; exit 1; \
	elif [ "$$VZCLUSTER_TEST_STRICT" = 1 ] || [ "$$CI" = true ]; then \
		echo "Containers cannot run here, because $$why. This run must skip no test; use another machine." >&2; \
		exit 1; \
	else \
		echo "Containers cannot run here, because $$why. The tests that need them are skipped."; \
		$(VZTEST) -tier all; \
	fi

# The Go compiler runs while apt installs packages.
.PHONY: test-programs test-compile
test-programs:
	@sh cmd/vzcluster/setup.sh install --tests && sh $(PACKAGING)/programs.sh
test-compile:
	@$(STEP) 'downloading modules and compiling all packages' $(GO) build ./...

test-rest: need-containers machines dashboard docs ## run most tests that make test leaves out (needs root)
	cd $(WEB) && npm test --silent
	$(VZTEST) -tier rest -race

test-extra: need-containers machines dashboard ## run the slowest end-to-end tests, with the browser (needs root)
	$(VZTEST) -tier extra

test-all: ## run test, test-rest and test-extra: also QEMU machines, a browser and the race detector (needs root)
	@$(MAKE) test RACE=1
	@$(MAKE) test-rest
	@$(MAKE) test-extra

# The packages take turns, because a campaign uses the whole machine. See docs/internals/testing.md.
test-long: need-containers machines dashboard package ## run the long tests; PKG and RUN select (needs root)
	@sh cmd/vzcluster/setup.sh packages ansible-core python3-aiosmtpd gcc libc6-dev libcap-dev \
		ceph-mon ceph-mgr ceph-osd ceph-common qemu-block-extra
	$(GO) -C $(PROVIDER) test ./...
	VZCLUSTER_TEST_LONG=1 VZCLUSTER_TEST_SEED='$(SEED)' VZCLUSTER_TEST_DURATION='$(DURATION)' \
	VZCLUSTER_TEST_ONLY='$(value ONLY)' $(GO) test -count=1 -timeout 0 -p 1 -v -run '$(value RUN)' $(or $(PKG),./...)

KERNELS = bookworm trixie
test-kernels: need-containers machines ## run the kernel-facing tests on Debian's kernels in QEMU; KERNELS, PKG and RUN select (needs root)
	$(VZTEST) -kernels '$(KERNELS)' -run '$(value RUN)' $(PKG)

# Each release stores samples of its formats once, and every later version must read them.
FIXTURES = runtime/sys/formatversion/testdata/$(RELEASE)
fixtures: need-go ## write and seal the test fixtures of RELEASE, such as RELEASE=0.1 (needs root and setup)
	@echo '$(RELEASE)' | grep -Eqx '[0-9]+(\.[0-9]+){1,2}' || { echo 'name the release, as in RELEASE=0.1'; exit 1; }
	@[ ! -e $(FIXTURES)/SHA256SUMS ] || { echo '$(FIXTURES) is released and must never change'; exit 1; }
	rm -rf $(FIXTURES)
	$(GO) test -count=1 -run '^TestFixture' $$(grep -rl --include='*_test.go' '^func TestFixture' . | \
		xargs dirname | sort -u) -write-fixtures=$(RELEASE)
	cd $(FIXTURES) && sums=$$(sha256sum *) && echo "$$sums" >SHA256SUMS

fuzz: need-go ## run each fuzz test for DURATION, 1m by default (needs root)
	@failed=0; for t in $$(grep -rEo '^func Fuzz\w+' --include='*_test.go' . | sed 's,/[^/]*:func ,:,' | sort); do \
		echo "== $$t"; \
		$(GO) test -run '^$$' -fuzz "^$${t#*:}$$" -fuzztime $(or $(DURATION),1m) -fuzzminimizetime 20x "$${t%:*}" || \
			failed=1; \
	done; exit $$failed

# The Go build runs while apt installs packages. The template is built by one core, which leaves the others to CRIU.
.PHONY: demo-packages demo-programs demo-template
demo: need-containers need-go ## start a cluster on this machine and show a live migration and a failover (needs root)
	@$(MAKE) -j 3 demo-programs demo-template
	bin/vzcluster demo
demo-packages:
	@sh cmd/vzcluster/setup.sh install
demo-programs: demo-packages
	@nice sh $(PACKAGING)/programs.sh criu runc
demo-template: demo-packages build
	@bin/vzcluster demo --prepare

bench-%: machines build ## run a set of benchmarks, such as bench-migrate; ARGS has flags for cmd/vzbench (needs root)
	CGO_ENABLED=0 $(GO) run -trimpath ./cmd/vzbench -set $* -limit 2h $(ARGS)

.PHONY: catalog
catalog: need-containers machines build ## test real programs in a lab; ARGS has flags for cmd/vzcatalog (needs root)
	CGO_ENABLED=0 $(GO) run -trimpath ./cmd/vzcatalog $(ARGS)

EXAMPLE = --plan consolidate --hosts docs/examples/hosts.csv --containers docs/examples/containers.csv
need-containers:
	@$(OBSTACLE) || { code=$$?; exec >&2; echo "Containers cannot run here, because $$why."; [ $$code != 2 ] || exit 1; \
		echo "Use root on a machine or virtual machine with Debian 12 or 13. These commands work here:"; \
		echo "  make test"; \
		echo "  make build && bin/vzcluster simulate $(EXAMPLE) --moves bin/moves.csv && cat bin/moves.csv"; \
		exit 1; }

need-go:
	@[ -n "$(GO)" ] || { echo "Go is missing: install Go 1.26 or newer from https://go.dev/dl." >&2; exit 1; }
