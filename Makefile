# naradctl-plane. `make help` lists the targets.

GO      ?= go
TOOL    := $(GO) tool -modfile=internal/tools/go.mod
BUF     := $(TOOL) buf
BIN     := bin
NEED    := internal/tools/need

# Debian has servers there, nginx for one.
export PATH := $(PATH):/usr/sbin

.PHONY: help
help: ## list the targets
	@grep -hE '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/:.*## /\t/' | expand -t 14

.PHONY: build
build: ## build bin/naradctl-plane
	@$(NEED)
	CGO_ENABLED=0 $(GO) build -trimpath -o $(BIN)/naradctl-plane ./cmd/naradctl-plane

VERSION ?= $(shell $(BIN)/naradctl-plane version | sed 's/^[^ ]* //; s/[ -].*//')~$(shell git log -1 --format=%cd.%h --date=format:%Y%m%d%H%M)
.PHONY: packages
packages: build ## .deb and .rpm with units, manual pages and completion, in bin/; VERSION=1.2.3 names a release
	@rm -rf $(BIN)/package && mkdir -p $(BIN)/package/completion && $(BIN)/naradctl-plane man $(BIN)/package/man
	@GO='$(GO)' internal/tools/licences >$(BIN)/package/licences
	@for shell in bash zsh fish; do $(BIN)/naradctl-plane completion $$shell >$(BIN)/package/completion/naradctl-plane.$$shell; done
	@for kind in deb rpm; do VERSION='$(VERSION)' ARCH=$$($(GO) env GOARCH) $(GO) tool -modfile=deploy/package/go.mod nfpm package \
	  -f deploy/package/nfpm.yaml -p $$kind -t $(BIN)/; done

.PHONY: packages-test
packages-test: packages ## install the package into Debians with their own systemd, and do what docs/installing.md says
	@$(NEED) debootstrap systemd-nspawn ip
	@test/cluster/packages/run.sh "$$(ls -t $(BIN)/*.deb | head -n 1)" $(ROOT)

.PHONY: build-faults
build-faults: ## build bin/naradctl-plane-faults, the binary with fault points
	CGO_ENABLED=0 $(GO) build -trimpath -tags faults -o $(BIN)/naradctl-plane-faults ./cmd/naradctl-plane

.PHONY: demo
demo: build build-faults $(if $(filter etcd,$(BACKEND)),etcd) ## real processes, real kills, a verdict (about two minutes); BACKEND=etcd keeps the log in etcd
	@CGO_ENABLED=0 $(GO) build -trimpath -o $(BIN)/demo ./test/demo
	@$(BIN)/demo --release $(BIN)/naradctl-plane --faults $(BIN)/naradctl-plane-faults $(if $(filter etcd,$(BACKEND)),--etcd $(BIN)/etcd) $(DEMO)

.PHONY: demo-stores
demo-stores: build build-faults ## Redis, PostgreSQL and SQLite files move under writes and kills, and a verdict (about three minutes)
	@$(NEED) redis-server postgres psql python3 rsync
	@CGO_ENABLED=0 $(GO) build -trimpath -o $(BIN)/demo ./test/demo
	@$(BIN)/demo stores --release $(BIN)/naradctl-plane --faults $(BIN)/naradctl-plane-faults $(DEMO)

# The server comes from a module of its own, so that the product does not depend on it.
.PHONY: etcd
etcd: ## bin/etcd, for tests and measurements
	@cd test/bench/rivals && CGO_ENABLED=0 $(GO) build -o $(CURDIR)/$(BIN)/etcd go.etcd.io/etcd/server/v3

# The steps of `make test`. After a failure `make STEP ONLY="package package"` runs a step's packages that failed.
STEPS := lint unit sim-short planted-short model-short cluster clients upgrade

.PHONY: test
test: need ## everything CI runs
	@$(MAKE) --no-print-directory $(STEPS)

.PHONY: need
need: ## install what `make test` needs, or say how
	@$(NEED) git gcc curl spin nginx node npm prometheus python3 redis-server postgres psql rsync grpc_python_plugin

.PHONY: steps
steps:
	@echo $(STEPS)

.PHONY: lint
lint: modules ## vet, formats, protobuf lint, generated code up to date
	$(GO) vet ./...
	$(GO) vet -tags faults ./...
	$(TOOL) staticcheck ./...
	@out=$$(gofmt -l $$(git ls-files '*.go')); test -z "$$out" || { echo "gofmt: $$out"; exit 1; }
	$(BUF) lint
	$(BUF) format -d --exit-code proto
	@$(MAKE) --no-print-directory breaking
	$(MAKE) generate-check

# The other modules' requirements fall behind when those of the product change.
.PHONY: modules
modules:
	@for mod in $$(git ls-files '*/go.mod'); do \
	  out=$$($(GO) list -C $$(dirname $$mod) -deps ./... 2>&1) || { echo "$$mod: $$out" >&2; exit 1; }; done

# The contract is compared with where this branch left main: origin's, or else the local one. A checkout without
# either, as a first commit or a shallow clone of a branch has it, has nothing to compare with.
# The release is compared by files that its own source wrote (make release). FILE, in buf.yaml, is the strictest of buf's
# categories: it holds for generated code, for JSON and for stored data alike.
RELEASED    := test/released/surface
GO_PACKAGES := ./client ./proto/... ./consensus ./transfer/store ./planner

.PHONY: breaking
breaking: ## changes that would break programs written against the release, clients or stored data
	$(BUF) breaking --against $(RELEASED)/proto.binpb
	@$(GO) run -C internal/tools ./goapi -dir $(CURDIR) -released $(CURDIR)/$(RELEASED)/go.export.zst $(GO_PACKAGES)
	@for ref in refs/remotes/origin/main refs/heads/main; do \
	  git rev-parse -q --verify "$$ref^{commit}" >/dev/null 2>&1 || continue; \
	  base=$$(git merge-base HEAD $$ref 2>/dev/null) || base=$$(git rev-parse $$ref); \
	  git rev-parse -q --verify "$$base:proto" >/dev/null 2>&1 || continue; \
	  echo "buf breaking --against $$ref ($$(git rev-parse --short $$base))"; \
	  tmp=$$(mktemp -d) && trap 'rm -rf "$$tmp"' EXIT && \
	  git archive -o "$$tmp/base.tar" $$base && $(BUF) breaking --against "$$tmp/base.tar"; exit; \
	done; echo "buf breaking: no main to compare with"

.PHONY: unit
unit: ## unit, script and property tests with the race detector
	$(GO) test -race $(or $(ONLY),./client/... ./cmd/... ./consensus/... ./driver/... ./fsm/... ./internal/... ./nodeagent/... ./planner/... ./transfer/... ./test/arch/... ./test/bench/...)

.PHONY: sim-short
sim-short:
	$(GO) test -count=1 ./test/sim/...

N ?= 100
FROM ?= 1
SEED ?= 0
.PHONY: sim
sim: ## simulate: SEED=n replays one run, N=1000 [FROM=n] runs many
	@$(GO) test -c -o $(BIN)/sim.test ./test/sim
	@cd test/sim && $(CURDIR)/$(BIN)/sim.test -test.run HoldInSimulation -test.timeout 24h -sim.seed=$(SEED) -sim.n=$(N) -sim.from=$(FROM) \
		-sim.commit=$$(git rev-parse --short HEAD) $(SIM)

.PHONY: planted
planted: ## plant known bugs one at a time; the simulation has to catch each
	@$(GO) run ./test/sim/planted $(PLANTED)

PLANTED_SHORT = flip-before-sync,hwm-not-recovered,snapshot-without-outcomes,retention-too-early,registration-clears-draining,read-without-barrier
.PHONY: planted-short
planted-short: ## plant a few of the known bugs, one of each kind
	@$(GO) run ./test/sim/planted -seeds 40 -only $(PLANTED_SHORT)

.PHONY: model
model: ## search every state of the move protocol's model, with and without each of its rules; needs spin and gcc
	@$(GO) run ./test/model $(MODEL)

.PHONY: model-short
model-short: ## search a small configuration of the model, and a few mutations
	@$(GO) test ./test/model
	@$(GO) run ./test/model -short

.PHONY: cluster
cluster: build build-faults ## tests on real processes
	CLUSTER_TEST_RELEASE=$(CURDIR)/$(BIN)/naradctl-plane CLUSTER_TEST_FAULTS=$(CURDIR)/$(BIN)/naradctl-plane-faults \
	$(GO) test -count=1 -timeout 20m $(or $(ONLY),./test/cluster ./test/cluster/chaos ./test/demo ./test/rig/... ./test/released ./test/stores)

.PHONY: upgrade
upgrade: build ## a rolling upgrade from the released version under load, and one step back; needs the released commit in history
	@$(GO) run ./test/released upgrade -present $(BIN)/naradctl-plane $(UPGRADE)

D ?= 10m
.PHONY: chaos
chaos: ## a schedule of faults from a seed: D=10m [SEED=n] [CHAOS="-only kill,split"]
	@test/cluster/chaos/clock.sh $(BIN)/naradctl-plane-chaos
	@CGO_ENABLED=0 $(GO) build -trimpath -o $(BIN)/chaos ./test/cluster/chaos
	@$(BIN)/chaos -d $(D) -seed $(SEED) -clock -binary $(BIN)/naradctl-plane-chaos $(CHAOS)

.PHONY: chaos-upgrade
chaos-upgrade: build-faults ## the same with daemons that change between the released and the present version
	@test/released/build.sh $(BIN)/released-faults faults
	@CGO_ENABLED=0 $(GO) build -trimpath -o $(BIN)/chaos ./test/cluster/chaos
	@$(BIN)/chaos -d $(D) -seed $(SEED) -binary $(BIN)/naradctl-plane-faults -released $(BIN)/released-faults $(CHAOS)

T ?= 60s
.PHONY: fuzz
fuzz: ## fuzz every decoder and every request for T=60s each; FUZZ=pattern chooses
	@test/fuzz.sh $(T) '$(or $(FUZZ),.)'

.PHONY: clients
clients: build ## the clients in Go and TypeScript, gRPC, the OpenAPI document and docs/clients.md on real processes
	CLUSTER_TEST_RELEASE=$(CURDIR)/$(BIN)/naradctl-plane $(GO) test -count=1 -timeout 15m ./test/cluster/clients/...

.PHONY: generate-typescript
generate-typescript: ## regenerate the TypeScript messages from proto/
	cd clients/typescript && npm ci --no-audit --no-fund
	$(BUF) generate --template clients/typescript/buf.gen.yaml

.PHONY: bench
bench: bench-build ## measure everything, as one table; BENCH="-only copy,freeze" some of it, BENCH=-list names it
	@$(BIN)/bench -release $(BIN)/naradctl-plane $(BENCH)

.PHONY: bench-json
bench-json: bench-build ## the same, one JSON object for each row
	@$(BIN)/bench -json -release $(BIN)/naradctl-plane $(BENCH)

# etcd, NATS and their clients come from a module of their own. Without them, the rows that compare with them are skipped.
.PHONY: bench-build
bench-build: build
	@CGO_ENABLED=0 $(GO) build -trimpath -o $(BIN)/bench ./test/bench
	@cd test/bench/rivals && export CGO_ENABLED=0 && $(GO) build -o $(CURDIR)/$(BIN)/etcd go.etcd.io/etcd/server/v3 && \
	  $(GO) build -o $(CURDIR)/$(BIN)/nats-server github.com/nats-io/nats-server/v2 && $(GO) build -o $(CURDIR)/$(BIN)/rivals . || \
	  echo "bench: etcd and NATS can't be built; their rows will be skipped" >&2

.PHONY: scale
scale: ## what planning costs with up to 10,000 nodes and 10 million partitions, by a model
	@$(GO) run ./test/bench scale $(SCALE)

.PHONY: release
release: ## write down what this version promises to programs; for a release only
	$(BUF) build --exclude-source-info -o $(RELEASED)/proto.binpb
	$(GO) run -C internal/tools ./goapi -dir $(CURDIR) -released $(CURDIR)/$(RELEASED)/go.export.zst -w $(GO_PACKAGES)
	$(GO) test ./internal/cli -run TestReleasedNamesRemain -release

.PHONY: golden
golden: build build-faults ## keep what this version stores, for later ones to open; when a format has changed, and for a release
	$(GO) run ./test/released golden -name $$(git rev-parse --short=7 HEAD)

.PHONY: generate
generate: ## regenerate Go and the OpenAPI document from proto/
	$(BUF) generate
	$(BUF) generate --template proto/naradstore/buf.gen.yaml

.PHONY: dashboards
dashboards: ## regenerate deploy/grafana from its program
	cd deploy/grafana && $(GO) run . .

.PHONY: generate-check
generate-check:
	@tmp=$$(mktemp -d) && trap 'rm -rf $$tmp' EXIT && $(BUF) generate -o $$tmp && $(BUF) generate --template proto/naradstore/buf.gen.yaml -o $$tmp && \
	(cd $$tmp/proto && find . -name '*.go' -o -name '*.yaml' | while read f; do cmp -s $$f $(CURDIR)/proto/$$f || { echo "stale: proto/$$f (run make generate)"; exit 1; }; done)

.PHONY: clean
clean: ## remove bin/
	rm -rf $(BIN)
