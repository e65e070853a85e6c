# What a person runs. `make` alone lists it.

CARGO ?= cargo
# Where cargo builds to; the environment may move it, for example out of a read-only tree.
BUILD := $(or $(CARGO_TARGET_DIR),target)
# $(call with,kafka debezium) in front of a command fetches these peers and sets the variables that name them.
with = tests/peers/with.sh $(1) --
with-if-asked = $(if $(filter-out 0 no false,$(PEERS)),$(call with,$(1)))

.DEFAULT_GOAL := help
.PHONY: help demo build test test-needs test-portable lint lint-text soak format bench bench-cdc bench-tracing backlog build-bench kubernetes simulate fuzz outbox-examples suites outgrow kafka-files test-postgres test-setups cdc-on-kafka from-debezium broker-away chaos-cdc browser-tests newcomer trace-tests generated package-files deb static chaos-saga test-upgrade release-data

help: ## List what there is to make
	@grep -hE '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | sed 's/:[^#]*## /\t/' | expand -t 18

demo: ## Build and show everything working; ONCE=1 exits by itself; FAULT=payment-declined|out-of-stock|db-paused|slow-payment|duplicate-events|poison
	$(CARGO) build --profile demo --package pillion --package pillion-saga
	@$(BUILD)/demo/pillion demo $(if $(filter-out 0 no false,$(ONCE)),--once) $(if $(FAULT),--fault=$(FAULT)) $(DEMO_FLAGS)

build: ## Build the binary: target/release/pillion
	$(CARGO) build --release --package pillion

test: test-needs lint-text ## Install what is missing, and run the linters and all tests
	@CARGO="$(CARGO)" .ci/test

test-needs: ## Install what tests need (as root on Debian; elsewhere say what is missing) and fetch PostgreSQL 18
	@bash .ci/test-needs

lint-text: test-needs ## The checks that need no build: rustfmt, ruff, mypy, shellcheck and ESLint
	$(CARGO) fmt --all --check
	@.ci/lint-scripts

lint: lint-text ## All linters without the tests, and the dependencies' licences; installs cargo-deny
	RUSTC_WORKSPACE_WRAPPER=$(CURDIR)/.ci/clippy-rustc $(CARGO) build --workspace --all-targets
	@$(CARGO) deny --version >/dev/null 2>&1 || $(CARGO) install --locked cargo-deny
	$(CARGO) deny check licenses bans sources

format: ## Format the code
	$(CARGO) fmt --all

generated: ## Write what is generated and kept: docs/configuration.md, the list of what is built in
	$(CARGO) tree --package pillion --edges normal --prefix none --no-dedupe --target x86_64-unknown-linux-gnu \
		--format '{p} {l}' --locked | grep -v '(/' | sed 's/ v/ /; s/ (proc-macro)//' | LC_ALL=C sort -u \
		> pillion/src/cli/version/dependencies.txt
	$(CARGO) run --package pillion -- config keys --markdown > $(BUILD)/configuration.md
	mv $(BUILD)/configuration.md docs/configuration.md

package-files: ## Write completions and manual pages for packages to target/package-files; PILLION=program
	@test -n "$(PILLION)" || $(CARGO) build --release --package pillion
	mkdir -p target/package-files
	$(or $(PILLION),$(BUILD)/release/pillion) generate man target/package-files/man
	for shell in bash zsh fish; do \
		$(or $(PILLION),$(BUILD)/release/pillion) generate completions $$shell > target/package-files/pillion.$$shell; done

deb: package-files ## Build the Debian package from target/release/pillion; needs cargo-deb (cargo install cargo-deb)
	$(CARGO) deb --package pillion --no-build --no-strip --output target/debian/

static: ## Build a binary that needs no library, by musl; TARGET=x86_64-unknown-linux-musl; needs musl-tools
	$(CARGO) build --release --locked --package pillion --target $(or $(TARGET),x86_64-unknown-linux-musl)

BENCH = $(BUILD)/release/pillion-bench

bench: build-bench ## Measure the broker; PEERS=1 beside Apache Kafka; QUICK=1 for a short look
	@$(call with-if-asked,kafka) $(BENCH) suite --directory $(BUILD)/bench $(if $(filter-out 0 no false,$(QUICK)),--quick) $(BENCH_FLAGS)

bench-cdc: build-bench ## Measure the connector beside the walsender alone; PEERS=1 beside Apache Kafka and Debezium; QUICK=1
	@$(call with-if-asked,kafka debezium) $(BENCH) cdc --directory $(BUILD)/bench $(if $(filter-out 0 no false,$(QUICK)),--quick) $(BENCH_CDC_FLAGS)

bench-tracing: build-bench ## Measure what tracing costs broker and connector: off, 1 % and 100 %; QUICK=1 for a short look
	@$(BENCH) tracing --directory $(BUILD)/bench $(if $(filter-out 0 no false,$(QUICK)),--quick) $(BENCH_TRACING_FLAGS)

backlog: build-bench ## Fill a log in little memory, read it back and check it; SIZE=18G
	@$(BENCH) backlog --directory $(BUILD)/bench $(if $(SIZE),--size $(SIZE)) $(BACKLOG_FLAGS)

# A Python that has `websockets`: Debian's own, as a rule.
BROWSER_PYTHON ?= $(or $(shell for python in python3 /usr/bin/python3; do $$python -c 'import websockets' 2>/dev/null && echo $$python && break; done),python3)

build-bench:
	$(CARGO) build --release --package pillion --package pillion-bench

simulate: ## The log against a plain model on a failing disk, until it breaks; SEED=n tells one story
	PILLION_SIMULATE=$(SEED) $(CARGO) test --release --package pillion-broker --lib -- --ignored --nocapture \
		log::simulation::stories_without_end

test-portable: ## The broker's tests with the replacements for Linux-only system calls that macOS uses
	$(CARGO) test --package pillion-broker --features portable

soak: ## The broker in 64 MiB of memory on a 256 MiB volume, under mixed load and SIGKILL; needs root; SEED=1, ROUNDS=30
	@test -n "$(PILLION)" || $(CARGO) build --release --package pillion
	PILLION="$(abspath $(or $(PILLION),$(BUILD)/release/pillion))" SEED="$(SEED)" ROUNDS="$(or $(ROUNDS),30)" \
		$(CARGO) test --workspace --test soak -- --ignored --nocapture

fuzz: ## Whatever reads bytes from outside against bytes of all kinds, a minute each; FUZZ_SECONDS=60
	@CARGO="$(CARGO)" FUZZ_SECONDS="$(FUZZ_SECONDS)" FUZZ_TARGETS="$(FUZZ_TARGETS)" bash fuzz/run.sh

trace-tests: ## The demo's traces through a real collector into a real Jaeger, both built with Go
	$(CARGO) build --package pillion --package pillion-saga --bins
	$(call with,jaeger collector) python3 tests/tracing/run.py $(BUILD)/debug/pillion

outbox-examples: ## Every program of docs/outbox.md, also those that fetch packages: SQL, Rust, Python, Go, Node.js, Java; ONLY=go
	$(CARGO) build --package pillion --package pillion-outbox-example
	$(if $(ONLY),,$(CARGO) test --package pillion-outbox --features sqlx/runtime-tokio)
	$(CARGO) test --package pillion-tests --test end_to_end -- --include-ignored \
		outbox_examples::$(if $(ONLY),an_outbox_in_$(ONLY))

test-upgrade: ## Start this build on the data directories that earlier releases left
	$(CARGO) build --package pillion
	$(CARGO) test --package pillion-tests --test recovery -- releases

release-data: ## Write this release's data directory for later ones to start on: once, before it is tagged
	$(CARGO) build --package pillion
	$(CARGO) test --package pillion-tests --test recovery -- --ignored --nocapture writes_the_directory

chaos-cdc: ## Kill, stop, pause and cut off connector, broker and Postgres at random; MINUTES=5, SEED=n; PEERS=1 for Apache Kafka too
	$(CARGO) build --package pillion --package pillion-tests --bins
	@MINUTES="$(MINUTES)" SEED="$(SEED)" $(call with-if-asked,kafka) $(BUILD)/debug/chaos-cdc

test-postgres: ## The connector's tests and crash tests on other versions of PostgreSQL, fetched; VERSIONS="14 17 18", ONLY=part of a name
	$(CARGO) build --package pillion --package pillion-tests --bins
	@CARGO="$(CARGO)" ONLY="$(ONLY)" bash tests/postgres/versions/run.sh $(or $(VERSIONS),13 14 17 18)

test-setups: test-needs ## Seeded writes, DDL, restarts and failovers on many PostgreSQL set-ups; SEEDS=0..300, JOBS=3, VERBOSE=1
	$(CARGO) build --package pillion --package pillion-tests --bins
	SEEDS="$(or $(SEEDS),0..300)" JOBS="$(JOBS)" VERBOSE="$(VERBOSE)" $(CARGO) test --package pillion-tests --test setups -- --nocapture

cdc-on-kafka: ## The connector's crash tests with Apache Kafka as the broker; ONLY=name
	$(CARGO) build --package pillion --package pillion-tests --bins
	ONLY=kafka $(call with,kafka) $(CARGO) test --package pillion-tests --test crashes $(ONLY) -- --test-threads 2
	$(if $(ONLY),,ONLY=kafka $(call with,kafka) $(CARGO) test --package pillion-tests --test end_to_end -- looking_after several_connectors)

from-debezium: ## From a running Debezium to pillion and back under load
	@test -n "$(PILLION)" || $(CARGO) build --package pillion
	$(call with,debezium) python3 tests/debezium/run.py $(or $(PILLION),$(BUILD)/debug/pillion)

broker-away: ## The broker is away for an hour while rows are written; MINUTES=n
	$(CARGO) build --package pillion --package pillion-tests --bins
	AWAY_MINUTES="$(MINUTES)" $(CARGO) test --package pillion-tests --test crashes -- --ignored --nocapture broker_that_is_away_for_an_hour

chaos-saga: ## Kill every service of the saga, connector, broker and Postgres at every step of it; MINUTES=n ends it sooner
	$(CARGO) build --package pillion --package pillion-saga --bins
	@MINUTES="$(MINUTES)" $(CARGO) test --package pillion-tests --test saga -- --ignored --nocapture

outgrow: ## The connector moves to three nodes of Apache Kafka whose leaders are killed; SECURED=1
	@test -n "$(PILLION)" || $(CARGO) build --package pillion
	$(call with,kafka) python3 tests/outgrow/run.py $(if $(filter-out 0 no false,$(SECURED)),--secured) $(OUTGROW_FLAGS) $(or $(PILLION),$(BUILD)/debug/pillion)

kafka-files: ## Apache Kafka reads pillion's files: DumpLogSegments, then a data directory there and back
	@test -n "$(PILLION)" || $(CARGO) build --package pillion
	$(call with,kafka) tests/clients/dump-log.sh $(or $(PILLION),$(BUILD)/debug/pillion)
	$(call with,kafka) tests/clients/there-and-back.sh $(or $(PILLION),$(BUILD)/debug/pillion)

browser-tests: ## The console and the demo's traces in a headless Chromium; ONLY=name of a check, PICTURES=directory
	$(CARGO) build --package pillion --package pillion-saga --bins
	$(BROWSER_PYTHON) tests/browser/run.py $(BUILD)/debug/pillion $(if $(PICTURES),--pictures $(PICTURES)) $(if $(ONLY),--only $(ONLY))
	$(if $(ONLY),,python3 tests/browser/traces.py $(BUILD)/debug/pillion $(PICTURES))

newcomer: ## README's way to the first event of one's own, each step timed; PILLION=program, CLONE=1 from a clone and its build
	@test -n "$(PILLION)$(CLONE)" || $(CARGO) build --release --package pillion
	@python3 tests/newcomer/run.py $(if $(filter-out 0 no false,$(CLONE)),--clone,$(or $(PILLION),$(BUILD)/release/pillion))

kubernetes: ## Hold deploy/kubernetes against Kubernetes' own schema; needs a Python package index
	bash tests/kubernetes/validate.sh

suites: ## Other projects' test suites against target/debug/pillion (or PILLION=…); ONLY="rdkafka …"; ON_KAFKA=1 against Apache Kafka
	@test -n "$(PILLION)$(filter-out 0 no false,$(ON_KAFKA))" || $(CARGO) build --package pillion
	python3 tests/suites/run.py $(if $(filter-out 0 no false,$(ON_KAFKA)),--kafka,$(or $(PILLION),$(BUILD)/debug/pillion)) $(ONLY)
