# Everything that is done with Quorate, from a fresh clone: `make build`, `make dev`, `make test`.
# Needs Go 1.26, make, git and npm. What else tests need is installed as root on Debian, or named.

GO      ?= go
BIN     := bin
TOOLS   := $(BIN)/tools
VERSION := $(shell git describe --tags --always --dirty 2>/dev/null || echo unknown)
INTEROP := opcua/interop
PEERS   := bench/opcua
BROWSER := admin/browser
BROKERS := outbox/brokers
ETCD    := bench/etcd/server
S3      := origins/testbed/versitygw

.PHONY: build dev test race lint generate check-generate baseline fuzz bench-backup bench-commit bench-devices bench-etcd bench-opcua bench-origins bench-failover bench-siege chaos chaos-short chaos-mutants test-interop bench-page chromium mosquitto lab-tools gcc vendor-page picture clean help

help: ## Show this list.
	@grep -E '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | sed 's/:.*## /\t/' | sort | column -t -s "$$(printf '\t')"

# What is shipped has the standard library of go.mod's toolchain or a later one, also where Go is
# set to fetch none. Without a network: make build TOOLCHAIN=local.
TOOLCHAIN ?= auto

build: ## Build bin/quorate.
	GOTOOLCHAIN=$(TOOLCHAIN) $(GO) build -trimpath -ldflags "-X main.version=$(VERSION)" -o $(BIN)/quorate ./cmd/quorate

dev: build ## Run three members, each in a process of its own, with the demo topology. ARGS is passed through.
	$(BIN)/quorate dev --processes $(ARGS)

# .ci/test has the groups of packages, and how each is run.
test: asyncua chromium mosquitto origin-servers lab-tools $(if $(RACE),gcc) $(INTEROP)/node_modules/.installed $(BROWSER)/node_modules/.installed $(BROKERS)/node_modules/.installed ## Run all tests. RACE=1 runs those in one process under the race detector.
	GO=$(GO) RACE=$(RACE) .ci/test

race: origin-servers lab-tools gcc ## Run only the tests in one process, under the race detector.
	GO=$(GO) RACE=1 .ci/test virtual realtime

test-interop: asyncua $(INTEROP)/node_modules/.installed ## Let OPC UA clients of others talk to real members. ARGS=-update writes docs/compatibility.md.
	$(GO) test -count 1 -timeout 20m ./$(INTEROP) $(ARGS)

RELEASE := 63f66ec
$(BIN)/$(RELEASE)/quorate:
	dir=$$(mktemp -d) && git archive $(RELEASE) | tar -x -C $$dir && $(GO) -C $$dir build -trimpath -o $(abspath $@) ./cmd/quorate && rm -r $$dir

.PHONY: test-upgrade
test-upgrade: $(BIN)/$(RELEASE)/quorate ## Upgrade a group of the last release, member by member. Needs the repository's history.
	$(GO) test -count 1 -v -tags upgrade ./devgroup -run TestUpgradeFromTheRelease -released $(abspath $<)

.PHONY: test-recipe
test-recipe: $(TOOLS)/.installed ## Add the example of docs/adding-a-resource.md to a copy of the tree, and test it.
	$(GO) test -count 1 -v -tags recipe . -run TestRecipe

chromium: ## Install the browser that the browser tests drive, if it is missing; as root, on Debian.
	@.ci/need chromium:chromium

.PHONY: asyncua
asyncua: ## Install the Python client of the interop tests under bin/, if it is missing; with micromamba.
	@if $(BIN)/asyncua/bin/python -I -c 'import asyncua' 2>/dev/null; then :; \
	elif command -v micromamba >/dev/null; then micromamba create -q -y -p $(abspath $(BIN))/asyncua -c conda-forge asyncua=2.1.0; \
	else echo "missing: micromamba, which installs asyncua for the test of its HaClient" >&2; fi

# The MQTT broker that the tests of the outbox publish to.
mosquitto:
	@.ci/need mosquitto_passwd:mosquitto kcat:kcat

# As root sshd wants its empty directory, which only the start of the machine's own service makes.
.PHONY: origin-servers
origin-servers: $(BIN)/versitygw ## Install and build the servers that the tests of origins start; as root, on Debian.
	@PATH="$$PATH:/usr/sbin:/sbin" .ci/need sshd:openssh-server smbd:samba smbclient:smbclient fusermount3:fuse3
	@[ "$$(id -u)" != 0 ] || mkdir -p -m 755 /run/sshd

$(BIN)/versitygw: $(S3)/go.mod $(S3)/go.sum
	$(GO) -C $(S3) build -o $(abspath $@) github.com/versity/versitygw/cmd/versitygw
	touch $@

# What jepsen/lab makes namespaces and disks with.
lab-tools:
	@.ci/need ip:iproute2 mkfs.ext4:e2fsprogs mount:mount nsenter:util-linux

# The race detector needs cgo.
gcc:
	@.ci/need gcc:build-essential

picture: chromium ## Take the README's picture of the page, from the demo on its usual ports.
	$(GO) test -count 1 -tags picture ./$(BROWSER) -run TestPicture -picture $(CURDIR)/docs/page.png

# The page's files of others are kept in the repository, so that building needs no npm; a test compares them with their packages.
vendor-page: $(BROWSER)/node_modules/.installed ## Copy what the web page is made of that others wrote.
	cp $(BROWSER)/node_modules/htmx.org/dist/htmx.min.js $(BROWSER)/node_modules/htmx.org/dist/ext/hx-sse.min.js \
	  $(BROWSER)/node_modules/uplot/dist/uPlot.iife.min.js $(BROWSER)/node_modules/uplot/dist/uPlot.min.css admin/static/

# The third-party OPC UA client of the interop tests, the server that the benchmark compares with, and what the web page and its tests are made of.
%/node_modules/.installed: %/package.json %/package-lock.json
	cd $* && npm ci --no-progress
	touch $@

# The tools are pinned in tools.mod, so that their dependencies stay out of go.mod.
$(TOOLS)/.installed: tools.mod tools.sum go.mod
	$(GO) build -modfile=tools.mod -o $(TOOLS)/ github.com/bufbuild/buf/cmd/buf google.golang.org/grpc/cmd/protoc-gen-go-grpc github.com/golangci/golangci-lint/v2/cmd/golangci-lint golang.org/x/vuln/cmd/govulncheck
	$(GO) build -o $(TOOLS)/ google.golang.org/protobuf/cmd/protoc-gen-go github.com/grpc-ecosystem/grpc-gateway/v2/protoc-gen-grpc-gateway github.com/grpc-ecosystem/grpc-gateway/v2/protoc-gen-openapiv2
	touch $@

# The Go vulnerability database, from its source at an exact version, so that a run can be repeated
# and needs nothing but modules. VULNDB is the URL of another one, such as the live one.
VULNDB_VERSION ?= v0.0.0-20261105234957-e22db6528018
PINNED_VULNDB  := $(BIN)/vulndb/$(VULNDB_VERSION)
$(PINNED_VULNDB):
	rm -rf $@.new && mkdir -p $@.new
	$(GO) -C / mod download golang.org/x/vulndb@$(VULNDB_VERSION)
	cp -R "$$($(GO) -C / list -m -f '{{.Dir}}' golang.org/x/vulndb@$(VULNDB_VERSION))/data/osv/." $@.new
	chmod -R u+w $@.new && mv $@.new $@

.PHONY: vulncheck
vulncheck: $(TOOLS)/.installed $(if $(VULNDB),,$(PINNED_VULNDB)) ## Fail on a known vulnerability that bin/quorate can reach. VULNDB=https://vuln.go.dev takes the live database.
	GOTOOLCHAIN=$(TOOLCHAIN) $(TOOLS)/govulncheck -db $(or $(VULNDB),file://$(abspath $(PINNED_VULNDB))) -format json ./cmd/quorate >$(BIN)/vulncheck.json
	$(GO) run ./testkit/vulncheck .ci/vulnerabilities <$(BIN)/vulncheck.json

lint: $(TOOLS)/.installed vulncheck ## Run the linters over code and API, and look for known vulnerabilities.
	$(TOOLS)/golangci-lint run ./...
	$(TOOLS)/buf lint
	$(TOOLS)/buf breaking proto --against proto/baseline.binpb

generate: $(TOOLS)/.installed ## Write all generated code anew.
	$(TOOLS)/buf generate
	$(TOOLS)/buf generate --template buf.gen.rest.yaml
	$(GO) generate ./...

check-generate: generate ## Fail if the committed generated code is not what the generators give.
	git diff --exit-code -- proto rpc/openapi opcua/nodeset

baseline: $(TOOLS)/.installed ## Record the API that `buf breaking` compares with: once for each release.
	$(TOOLS)/buf build proto -o proto/baseline.binpb

FUZZTIME ?= 30s
fuzz: ## Run every fuzz target for FUZZTIME.
	@set -e; for p in $$($(GO) list ./...); do \
	  for f in $$($(GO) test -list '^Fuzz' $$p | grep '^Fuzz' || true); do \
	    echo "$$p $$f"; $(GO) test -run '^$$' -fuzz "^$$f$$" -fuzztime $(FUZZTIME) -fuzzminimizetime 50x $$p; \
	  done; \
	done

bench-backup: build ## Save, restore and recover with a million partitions: time and peak memory, bolt and wal.
	$(GO) run ./bench/backup -quorate $(BIN)/quorate $(ARGS)

bench-commit: build ## Commits per second and latency: three processes, real fsync, bolt and wal.
	$(GO) run ./bench/commit -quorate $(BIN)/quorate $(ARGS)

bench-devices: build ## Edges per second, registration, an outage and a million devices, held against floors. ARGS=-quick uses small numbers.
	$(GO) run ./bench/devices -quorate $(BIN)/quorate $(ARGS)

bench-origins: build $(BIN)/versitygw ## Cached reads, checks of 200 origins and a million entries beside rclone, held against floors. ARGS=-quick uses small numbers.
	@.ci/need rclone:rclone
	$(GO) run ./bench/origins -quorate $(BIN)/quorate $(ARGS)

# etcd is built in a module of its own, with the dependencies that its own release asks for.
$(BIN)/etcd: $(ETCD)/go.mod $(ETCD)/go.sum $(ETCD)/main.go
	$(GO) -C $(ETCD) build -trimpath -o $(abspath $@) .

bench-etcd: build $(BIN)/etcd ## Commits, reads, fail-overs and a million partitions beside etcd, held against floors and aims. ARGS=-quick takes 4 minutes.
	$(GO) run ./bench/etcd -quorate $(BIN)/quorate -etcd $(BIN)/etcd $(ARGS)

bench-opcua: build $(PEERS)/node_modules/.installed ## OPC UA reads, subscriptions and connects: cost and speed beside node-opcua's server.
	$(GO) run ./bench/opcua -quorate $(BIN)/quorate $(ARGS)

.PHONY: bench-gateway
bench-gateway: build lab-tools $(INTEROP)/node_modules/.installed ## Values, reads, writes and fail-overs through a member, beside the same client at the source; as root.
	$(GO) run ./bench/gateway -quorate $(BIN)/quorate $(ARGS)

bench-siege: build ## Attack a group in every way, and measure what others feel of it. Fails if they feel too much.
	$(GO) run ./bench/siege -quorate $(BIN)/quorate $(ARGS)

bench-failover: build ## From a publish or a kill to what clients notice: levels, swaps and fail-overs of three processes.
	$(GO) run ./bench/failover -quorate $(BIN)/quorate $(ARGS)

bench-page: chromium $(BROWSER)/node_modules/.installed ## From a change of level to the open pages of three members, and from a kill to the page's advice. Fails beyond a second.
	$(GO) test -count 1 -v ./$(BROWSER) -run 'WithinASecond|TestAPageOutlivesItsMember' -exact

# As root, on a machine with loop devices, FUSE and TUN. Everything that it makes is inside namespaces of its own, and goes with it.
chaos: build lab-tools ## Break a group in every way for 10 minutes, and judge what its clients saw. CHAOS_ARGS is passed through: --duration 2m --seed 7.
	$(GO) build -o $(BIN)/chaos-run ./jepsen
	$(BIN)/chaos-run --quorate $(BIN)/quorate $(CHAOS_ARGS)

# What can be shown in two minutes: at least one fault of each kind of thing that breaks. Two faults at a time leave the group without a quorum for half of it on a
# bad day, so fewer operations have to end than in a long run.
CHAOS_SHORT := kill,kill-majority,pause,isolate-from-all,one-way,lossy,reset,power-loss,power-loss-all,disk-stall,fsync-error,truncate-log,wall-clock,transfer-storm,replace
chaos-short: ## The two minutes of chaos that belong to every change.
	$(MAKE) chaos CHAOS_ARGS="--duration 2m --seed 7 --enough 10000 --nemeses $(CHAOS_SHORT) $(CHAOS_ARGS)"

# Each in a run of its own, in which one rule is broken that the product keeps (package mutant).
chaos-mutants: lab-tools ## Prove that the checks of chaos notice broken rules, each within 5 minutes.
	$(GO) build -tags mutant -o $(BIN)/quorate-mutant ./cmd/quorate
	$(GO) build -o $(BIN)/chaos-run ./jepsen
	for m in no-sync unconfirmed no-barrier wall-clock serving-for-ever open-gates amnesia trust-unassessed any-version no-fence; do \
	  $(BIN)/chaos-run --quorate $(BIN)/quorate-mutant --mutant $$m --out $(BIN)/chaos-mutants $(CHAOS_ARGS) || exit 1; done

clean: ## Remove what was built.
	rm -rf $(BIN) $(INTEROP)/node_modules $(PEERS)/node_modules $(BROWSER)/node_modules $(BROKERS)/node_modules
