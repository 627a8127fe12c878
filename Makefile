# Workspaces would hide what a module lacks in its own go.mod.
export GOWORK = off

# The most that the tests, or the benchmarks, of one package may take.
export TIMEOUT ?= 20m
# Flags for make bench, bench-paths, simulate, vuln and release.
ARGS ?=
# A server to run the tests on, such as /usr/bin/valkey-server; the default is redis-server.
SERVER ?=
export REDISTEST_SERVER = $(SERVER)
# Which benchmarks of go test, as for go test -bench, and how often each runs.
BENCH ?= .
COUNT ?= 1

STATICCHECK = go tool -modfile="$(CURDIR)/internal/dev/tools/go.mod" staticcheck
GOLANGCI_LINT = go run github.com/golangci/golangci-lint/v2/cmd/golangci-lint@v2.16.0
GOVULNCHECK = go run golang.org/x/vuln/cmd/govulncheck@v1.11.0

# How long make simulate runs, in seconds, and make proof, in minutes.
FOR ?= 60
MINUTES ?= 30
# The seed of an earlier run of either.
SEED ?=

.PHONY: help test test-race test-merge test-long test-all lint vuln pin release bench bench-paths gobench mutants simulate proof fmt vet staticcheck

help:
	@echo 'make test         runs the short tests of the root module on real Redis; SERVER=/path/to/valkey-server selects the server'
	@echo 'make test-race    runs all of its tests but the _Long ones with the race detector, which needs a C compiler'
	@echo 'make test-merge   runs the feeds on PostgreSQL and MariaDB, 400 more simulation seeds, allocation tests, recipes and a fleet with the last release'
	@echo 'make test-long    runs fault matrices, histories, the release scripts, frameworks, examples, newer servers, and Kafka with Debezium'
	@echo 'make test-all     runs those four; each installs missing servers if that needs no password'
	@echo 'make lint         runs gofmt, go vet, staticcheck, golangci-lint and go mod tidy, and checks the versions that the nested modules require'
	@echo 'make vuln         runs govulncheck, which downloads the Go vulnerability database'
	@echo 'make pin          makes the nested modules require the current commit of the root module'
	@echo 'make release      checks and tags the unreleased version of CHANGELOG.md, for all modules; it pushes nothing'
	@echo 'make mutants      injects bugs one by one and checks that the tests catch each'
	@echo 'make simulate     checks the guarantees of the cache in fake time on new seeds; FOR=seconds, or SEED=n to replay one'
	@echo 'make proof        injects faults into real standalone, Sentinel and Cluster servers; MINUTES=30 SEED=n'
	@echo 'make bench        compares latency, database load and throughput with other caches; ARGS="-rows a,b -reps n" or ARGS="-traces /path/trace.xz:1000"'
	@echo 'make bench-paths  measures single paths, locks, limits and fleets; ARGS="-rows regexp -times n -seconds s -peers -json file"'
	@echo 'make gobench      runs the benchmarks of go test; BENCH=regexp picks, COUNT=n repeats, TIMEOUT=20m bounds a package'

test:
	@.ci/servers .ci/test quick

test-race:
	@.ci/servers --race .ci/test race

test-merge:
	@.ci/servers --databases .ci/test merge

test-long:
	@.ci/servers --all .ci/test long

test-all:
	@.ci/servers --all .ci/test quick race merge long

lint: fmt vet staticcheck
	@.ci/each $(GOLANGCI_LINT) run
	@.ci/each go mod tidy -diff
	@.ci/published

vuln:
	@.ci/each $(GOVULNCHECK) $(value ARGS) ./...

pin:
	@.ci/published --pin

release:
	@.ci/release $(value ARGS)

bench:
	@.ci/servers --databases go run -C internal/dev/bench ./workload $(value ARGS)

bench-paths:
	@.ci/servers --databases go run -C internal/dev/bench ./workload paths $(value ARGS)

gobench:
	@.ci/servers --databases .ci/each go test -run='^$$' -bench='$(BENCH)' -benchmem -count=$(COUNT) -timeout=$(TIMEOUT) ./...

mutants:
	@.ci/servers --databases go run ./internal/dev/mutants

simulate:
	@.ci/simulate "$(FOR)" "$(SEED)" $(value ARGS)

proof:
	@.ci/servers .ci/proof "$(MINUTES)" $(SEED)

fmt:
	@files="$$(gofmt -l .)" && { [ -z "$$files" ] || { echo "gofmt -w these:"; echo "$$files"; exit 1; }; }

vet:
	@.ci/each go vet ./...

staticcheck:
	@.ci/each $(STATICCHECK) ./...
