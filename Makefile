# The commands for building and testing. `make help` lists the everyday ones, and `make help-all` lists all.

CARGO ?= cargo
# Where cargo builds to; the environment may move it, for example out of a read-only tree.
BUILD := $(or $(CARGO_TARGET_DIR),target)
# $(call with,kafka debezium) in front of a command fetches these peers and sets the variables that name them.
with = tests/peers/with.sh $(1) --
with-if-asked = $(if $(filter-out 0 no false,$(PEERS)),$(call with,$(1)))
build-demo = CFLAGS="-O0 -g0" .ci/quick-librdkafka $(CARGO) build --profile demo --package pillion --package pillion-saga
# Every debug build goes through this script, so that Cargo compiles each crate once for all targets.
cargo-debug = env CARGO="$(CARGO)" .ci/cargo-debug
build-debug = $(cargo-debug) build --bins --examples
# $(call update,NEW,FILE) replaces the file only if it differs, because Cargo rebuilds whatever includes a newer file.
update = cmp -s $(1) $(2) || cp $(1) $(2)

BENCH = $(BUILD)/release/pillion-bench

BROWSER_PYTHON = $(BUILD)/browser/bin/python

.DEFAULT_GOAL := help

##@ Build and run
.PHONY: help help-all demo build

help: ## List the everyday targets
	@awk -v everyday=1 -f .ci/make-help.awk $(MAKEFILE_LIST)

help-all: ## List all targets and options, including suites and benchmarks
	@awk -f .ci/make-help.awk $(MAKEFILE_LIST)

demo: ## Build and run the demo; ONCE=1 exits when it is done; PILLION=program, with `shop` beside it, skips the build; FAULT=payment-declined, out-of-stock, db-paused, slow-payment, duplicate-events or poison
	$(if $(PILLION),,$(build-demo))
	@$(or $(PILLION),$(BUILD)/demo/pillion) demo $(if $(filter-out 0 no false,$(ONCE)),--once) $(if $(FAULT),--fault=$(FAULT)) $(DEMO_FLAGS)

build: ## Build the optimized binary, target/release/pillion
	$(CARGO) build --release --package pillion

##@ Everyday checks
.PHONY: test test-all test-quick test-named test-needs lint-text lint format generated

test: test-needs lint-text ## Run the linters and the short tier of tests; installs missing test dependencies first
	@CARGO="$(CARGO)" .ci/test short

test-all: test-needs lint-text ## Run the linters and both tiers of tests; PART=1/3 runs the first of three parts
	@CARGO="$(CARGO)" PART="$(PART)" .ci/test all

# Some tests read ONLY to choose their brokers, so these two targets remove it from the environment.
test-quick: ## Run the quick tests, which need no PostgreSQL, Java or root; omits the end-to-end tests; ONLY=part of a name
	@env -u ONLY CARGO="$(CARGO)" .ci/test quick $(ONLY)

test-named: ## Run the tests whose names contain the text of ONLY; takes them from either tier, and omits the other checks; ONLY="pruning:: year::"
	@test -n "$(ONLY)" || { echo "Name the tests with ONLY=text, or run make test-all." >&2; exit 2; }
	@env -u ONLY CARGO="$(CARGO)" .ci/test named $(ONLY)

test-needs: ## Install the test dependencies, including PostgreSQL 15, 18 and 19; without root on Debian, it lists the missing packages
	@bash .ci/test-needs

lint-text: test-needs ## Run the linters that need no build; these are rustfmt, ruff, mypy, shellcheck and ESLint
	$(CARGO) fmt --all --check
	@.ci/lint-scripts

lint: lint-text ## Run all linters and check the dependencies' licences; installs cargo-deny
	$(cargo-debug) build --all-targets
	@$(CARGO) deny --version >/dev/null 2>&1 || $(CARGO) install --locked cargo-deny
	$(CARGO) deny check licenses bans sources

format: ## Format the code
	$(CARGO) fmt --all

generated: ## Regenerate the manual's reference and the dependency list; the reference has the settings, flags, metrics and problem codes
	@mkdir -p $(BUILD)
	$(CARGO) tree --package pillion --edges normal --prefix none --no-dedupe --target x86_64-unknown-linux-gnu \
		--format '{p} {l}' --locked > $(BUILD)/dependency-tree.txt
	grep -v '(/' $(BUILD)/dependency-tree.txt | sed 's/ v/ /; s/ (proc-macro)//' | LC_ALL=C sort -u > $(BUILD)/dependencies.txt
	$(call update,$(BUILD)/dependencies.txt,pillion/src/cli/version/dependencies.txt)
	$(build-debug)
	$(BUILD)/debug/pillion config keys --markdown > $(BUILD)/configuration.md
	$(call update,$(BUILD)/configuration.md,docs/configuration.md)
	REGENERATE=1 $(cargo-debug) test --tests --quiet -- cli::reference::

##@ Packages and releases
.PHONY: dist libraries deb static package-files release-data test-packages test-upgrade test-live-upgrade

dist: libraries ## Build an archive, a Debian package, a Python wheel, npm packages and the libraries in target/dist; PILLION=program skips the build; SHOP=program, NPM_SCOPE=@name
	@test -n "$(PILLION)" || $(CARGO) build --release --locked --package pillion
	python3 -B packages/dist.py $(or $(PILLION),$(BUILD)/release/pillion) $(BUILD)/dist $(if $(SHOP),--shop $(SHOP)) $(if $(NPM_SCOPE),--npm-scope $(NPM_SCOPE))

libraries: ## Build only the libraries for Python and Node.js, in target/dist/libraries
	python3 -m pip wheel --quiet --no-deps --wheel-dir $(BUILD)/dist/libraries ./workers/python
	npm pack --loglevel=warn --pack-destination $(BUILD)/dist/libraries ./workers/node

deb: package-files ## Build only the Debian package, in target/debian; PILLION=program
	python3 -B packages/dist.py $(or $(PILLION),$(BUILD)/release/pillion) target/debian --only deb

static: ## Build a statically linked binary with musl; TARGET=x86_64-unknown-linux-musl; needs musl-tools
	$(CARGO) build --release --locked --package pillion --target $(or $(TARGET),x86_64-unknown-linux-musl)

package-files: ## Write completions and manual pages for packages to target/package-files; PILLION=program
	@test -n "$(PILLION)" || $(CARGO) build --release --package pillion
	mkdir -p target/package-files
	$(or $(PILLION),$(BUILD)/release/pillion) generate man target/package-files/man
	for shell in bash zsh fish; do \
		$(or $(PILLION),$(BUILD)/release/pillion) generate completions $$shell > target/package-files/pillion.$$shell; done

release-data: ## Write this release's data directory, node and replica set for upgrade tests; run it once, before tagging
	$(build-debug)
	$(cargo-debug) test --test recovery -- --ignored --nocapture writes_the_directory
	python3 tests/tests/recovery/write_node.py $(BUILD)/debug/pillion \
		tests/tests/recovery/nodes/$$($(CARGO) pkgid --package pillion | sed 's/.*[#@]//').tar.gz
	python3 tests/tests/recovery/write_replica_set.py $(BUILD)/debug/pillion \
		tests/tests/recovery/replica_sets/$$($(CARGO) pkgid --package pillion | sed 's/.*[#@]//').tar.gz

test-packages: ## Install each package in an empty directory, and test the pytest fixtures and the npm helper; PILLION=program
	@test -n "$(PILLION)" || $(build-debug)
	python3 -B tests/packages/run.py $(or $(PILLION),$(BUILD)/debug/pillion)

test-upgrade: ## Start this build on the data directories, databases and replica sets of earlier releases; needs pg_resetwal
	$(build-debug)
	$(cargo-debug) test --test recovery -- releases

test-live-upgrade: ## Follow the upgrade steps from release 0.5.0 under load; BEFORE=its program, ONLY=node|replica-set, PROJECT=1 starts from its project, SKIP=each|STEP, PILLION=program
	@test -n "$(BEFORE)" || { echo "Name the earlier release's program with BEFORE=program." >&2; exit 2; }
	@test -n "$(PILLION)" || $(build-debug)
	@BENCHMARK=../upgrade/run.py tests/benchmarks/delivery.sh $(or $(PILLION),$(BUILD)/debug/pillion) --before $(BEFORE) $(if $(ONLY),--only $(ONLY)) \
		$(if $(filter-out 0 no false,$(PROJECT)),--project) $(if $(SKIP),--skip $(SKIP))

##@ Longer tests of the broker
.PHONY: simulate simulate-commits simulate-replicas replica-faults soak fuzz test-portable test-s3

simulate: ## Check the log against a model on a simulated failing disk until a check fails; SEED=n replays one run; STORIES=n runs so many
	PILLION_SIMULATE=$(SEED) PILLION_STORIES=$(STORIES) $(CARGO) test --release --package pillion-broker --lib -- --ignored --nocapture \
		log::simulation::stories_without_end

simulate-commits: ## Check conditional commits on a whole broker with a simulated failing disk; STORIES=1000, SEED=n is the first
	PILLION_SEED=$(or $(SEED),0) PILLION_STORIES=$(or $(STORIES),1000) $(cargo-debug) test --test over_sockets -- \
		conditional_commits_stay_atomic_with_further_seeds

simulate-replicas: ## Search the replica set's state machine at larger bounds, and run it with random faults; RUNS=10000, SEED=n is the first
	PILLION_SEED=$(SEED) PILLION_RUNS=$(RUNS) $(CARGO) test --release --package pillion-broker --lib -- --ignored --nocapture \
		--test-threads=1 membership::

replica-faults: test-needs ## Check a replica set's clients for anomalies under kills, partitions, damaged disks and failovers; needs root; FAULTS=1000, SEED=n, JOBS=2; BEFORE=program upgrades from it first
	@test -n "$(PILLION)" || $(CARGO) build --release --package pillion
	python3 tests/replicas/run.py $(or $(PILLION),$(BUILD)/release/pillion) --faults $(or $(FAULTS),1000) --jobs $(or $(JOBS),2) \
		$(if $(SEED),--seed $(SEED)) $(if $(BEFORE),--before $(BEFORE)) $(REPLICA_FAULTS_FLAGS)

soak: test-needs ## Run the broker in 64 MiB of memory on a 256 MiB volume, under mixed load, share groups, a connector and SIGKILL; needs root; SEED=1, ROUNDS=30
	@test -n "$(PILLION)" || $(CARGO) build --release --package pillion
	PILLION="$(abspath $(or $(PILLION),$(BUILD)/release/pillion))" SEED="$(SEED)" ROUNDS="$(or $(ROUNDS),30)" \
		$(cargo-debug) test --test soak -- --ignored --nocapture

fuzz: ## Fuzz the parsers of external input, one minute each; needs g++; FUZZ_SECONDS=60, FUZZ_TARGETS=names
	@CARGO="$(CARGO)" FUZZ_SECONDS="$(FUZZ_SECONDS)" FUZZ_TARGETS="$(FUZZ_TARGETS)" bash fuzz/run.sh

test-portable: ## Run the broker's tests with the macOS replacements for Linux-only system calls
	$(CARGO) test --package pillion-broker --features portable

test-s3: test-needs ## Test backups against `rclone serve s3`, which micromamba installs; RCLONE=program uses another
	@test -n "$(RCLONE)" -o -x $(BUILD)/rclone/bin/rclone || micromamba create --quiet --yes --prefix $(abspath $(BUILD))/rclone --channel conda-forge rclone
	$(build-debug)
	RCLONE="$(or $(RCLONE),$(abspath $(BUILD))/rclone/bin/rclone)" $(cargo-debug) test --test backups -- --include-ignored s3::

##@ Longer tests of the connector and subscriptions
.PHONY: test-postgres test-setups test-balances test-year test-patroni test-growth chaos-cdc chaos-saga broker-away capture-kills capture-migrations

test-postgres: test-needs ## Fetch other PostgreSQL versions and run the connector's tests and crash tests on them; needs Maven; VERSIONS="14 17 18", ONLY=part of a name
	@CARGO="$(CARGO)" ONLY="$(ONLY)" bash tests/postgres/versions/run.sh $(or $(VERSIONS),13 14 17 18 19)

test-setups: test-needs ## Run seeded writes, DDL, restarts and failovers on many PostgreSQL setups; SEEDS=0..300, JOBS=3, VERBOSE=1
	$(build-debug)
	SEEDS="$(or $(SEEDS),0..300)" JOBS="$(JOBS)" VERBOSE="$(VERBOSE)" $(cargo-debug) test --test setups -- --nocapture --skip the_first_setup

test-balances: test-needs ## Check subscriptions and scheduled events under seeded kills and failovers; SEEDS=0..10, ROUNDS=3, ONLY=part of a name, PILLION=program; ON_KAFKA=1 uses Apache Kafka
	@test -n "$(PILLION)" || $(build-debug)
	SEEDS="$(or $(SEEDS),0..10)" ROUNDS="$(or $(ROUNDS),3)" PILLION="$(abspath $(PILLION))" ONLY= \
		$(if $(filter-out 0 no false,$(ON_KAFKA)),$(call with,kafka)) $(cargo-debug) test --test balances -- \
		--nocapture --skip year:: $(if $(filter-out 0 no false,$(ON_KAFKA)),--ignored) $(ONLY)

test-year: test-needs ## Put one deployment through a seeded year of lost slots, failovers, upgrades and restores; SEEDS=0..10, JOBS=1, EVENTS=DropSlot,Upgrade, PILLION=program
	@test -n "$(PILLION)" || $(build-debug)
	SEEDS="$(or $(SEEDS),0..10)" JOBS="$(JOBS)" EVENTS="$(EVENTS)" PILLION="$(abspath $(PILLION))" \
		$(cargo-debug) test --test balances -- --nocapture --include-ignored year::

test-patroni: test-needs ## Install Patroni and etcd, and test a restart, two switchovers and a failover; needs micromamba; VERSIONS="15 18", PILLION=program
	@test -n "$(PILLION)" || $(build-debug)
	tests/patroni/run.sh $(or $(PILLION),$(BUILD)/debug/pillion) $(if $(VERSIONS),--versions $(VERSIONS))

test-growth: ## Check that memory, files, tables and backups level off over 30 periods; needs root; PILLION=program
	@test -n "$(PILLION)" || $(CARGO) build --release --package pillion
	@BENCHMARK=growth.py tests/benchmarks/delivery.sh $(or $(PILLION),$(BUILD)/release/pillion)
	@BENCHMARK=growth.py tests/benchmarks/delivery.sh $(or $(PILLION),$(BUILD)/release/pillion) --without-faults

chaos-cdc: ## Randomly kill, stop, pause and disconnect the connector, broker and PostgreSQL; MINUTES=5, SEED=n; PEERS=1 adds Apache Kafka
	$(build-debug)
	@MINUTES="$(MINUTES)" SEED="$(SEED)" $(call with-if-asked,kafka) $(BUILD)/debug/chaos-cdc

chaos-saga: ## Kill each saga service, the connector, broker and PostgreSQL at every saga step; MINUTES=n limits the run
	$(build-debug)
	@MINUTES="$(MINUTES)" $(cargo-debug) test --test saga -- --ignored --nocapture

broker-away: ## Test a one-hour broker outage while rows are written; MINUTES=n
	$(build-debug)
	AWAY_MINUTES="$(MINUTES)" $(cargo-debug) test --test crashes -- --ignored --nocapture broker_that_is_away_for_an_hour

capture-kills: ## Kill a table connector amid random writes, DDL and snapshots, and check its topics; KILLS=1000, SEED=0
	$(build-debug)
	KILLS="$(or $(KILLS),1000)" SEED="$(SEED)" $(cargo-debug) test --test crashes -- --nocapture seeded_tables

capture-migrations: test-needs ## Check that a copy of captured tables survives seeded migrations, restarts and kills; SEEDS=0..150, JOBS=24, VERSIONS="15 18", STEPS=write,kill, PILLION=program
	$(build-debug)
	SEEDS="$(or $(SEEDS),0..150)" JOBS="$(or $(JOBS),24)" VERSIONS="$(VERSIONS)" STEPS="$(STEPS)" PILLION="$(abspath $(PILLION))" \
		$(cargo-debug) test --test end_to_end -- --nocapture migrations::

##@ Tests with Kafka, Debezium and their clients
.PHONY: suites differential rebalances kafka-files mirror outgrow cdc-on-kafka from-debezium outbox-differential capture-differential capture-takeover jdbc-sink streams-handover schema-registry

suites: ## Run other projects' test suites against target/debug/pillion (or PILLION=…); ONLY="rdkafka …"; JOBS=n at a time; VIEW=1 turns on the committed view, REPLICAS=1 runs them against a replica set, ON_KAFKA=1 against Apache Kafka
	@test -n "$(PILLION)$(filter-out 0 no false,$(ON_KAFKA))" || $(build-debug)
	python3 tests/suites/run.py $(if $(filter-out 0 no false,$(ON_KAFKA)),--kafka,$(or $(PILLION),$(BUILD)/debug/pillion)) $(ONLY)

differential: ## Send the same requests, with the same users and ACLs, to pillion and Apache Kafka, and compare the answers; ONLY=sasl
	@test -n "$(PILLION)" || $(build-debug)
	python3 tests/differential/run.py $(or $(PILLION),$(BUILD)/debug/pillion) $(if $(ONLY),--only $(ONLY))

rebalances: ## Run Java and librdkafka consumers of both group protocols through rebalances, migration and a killed broker
	@test -n "$(PILLION)" || $(build-debug)
	python3 tests/groups/run.py $(or $(PILLION),$(BUILD)/debug/pillion)

kafka-files: ## Check that Apache Kafka reads pillion's files: DumpLogSegments, then data directory round trips
	@test -n "$(PILLION)" || $(build-debug)
	$(call with,kafka) tests/clients/dump-log.sh $(or $(PILLION),$(BUILD)/debug/pillion)
	$(call with,kafka) tests/clients/there-and-back.sh $(or $(PILLION),$(BUILD)/debug/pillion)
	python3 tests/migration/adopt.py $(or $(PILLION),$(BUILD)/debug/pillion)
	python3 tests/migration/conditional_commits.py $(or $(PILLION),$(BUILD)/debug/pillion)

mirror: ## Move an outbox from Apache Kafka to pillion and back with MirrorMaker 2, and read it with Kafka Connect
	@test -n "$(PILLION)" || $(build-debug)
	python3 tests/migration/mirror.py $(or $(PILLION),$(BUILD)/debug/pillion)

outgrow: ## Move the connector to a three-node Apache Kafka cluster and kill its leaders; SECURED=1
	@test -n "$(PILLION)" || $(build-debug)
	$(call with,kafka) python3 tests/outgrow/run.py $(if $(filter-out 0 no false,$(SECURED)),--secured) $(OUTGROW_FLAGS) $(or $(PILLION),$(BUILD)/debug/pillion)

cdc-on-kafka: ## Run the connector's crash tests with Apache Kafka as the broker, except a full disk; ONLY=name
	$(build-debug)
	ONLY=kafka $(call with,kafka) $(cargo-debug) test --test crashes $(ONLY) -- --test-threads 2 --skip disk_full::
	$(if $(ONLY),,ONLY=kafka $(call with,kafka) $(cargo-debug) test --test end_to_end -- looking_after several_connectors)

from-debezium: ## Migrate from a running Debezium to pillion and back, under load
	@test -n "$(PILLION)" || $(build-debug)
	$(call with,debezium) python3 tests/debezium/run.py $(or $(PILLION),$(BUILD)/debug/pillion)

outbox-differential: ## Compare an outbox's records with Debezium's under each converter, replace the recording, and take over two connectors; VERSIONS="15 18"
	@test -n "$(PILLION)" || $(build-debug)
	python3 tests/debezium/converters.py $(or $(PILLION),$(BUILD)/debug/pillion) --record
	set -e; for version in $(or $(VERSIONS),15 18); do \
		python3 tests/debezium/shared_publication.py $(or $(PILLION),$(BUILD)/debug/pillion) $$version; done

capture-differential: ## Run the same SQL through Debezium and pillion, and compare the records; RECORD=1 replaces the recording; ON_KAFKA=1
	@test -n "$(PILLION)" || $(build-debug)
	python3 tests/capture/run.py $(or $(PILLION),$(BUILD)/debug/pillion) $(if $(filter-out 0 no false,$(RECORD)),--record,--live) \
		$(if $(filter-out 0 no false,$(ON_KAFKA)),--kafka)

capture-takeover: ## Take over the file and slot of a Debezium connector that captures tables, under load
	@test -n "$(PILLION)" || $(build-debug)
	python3 tests/capture/takeover.py $(or $(PILLION),$(BUILD)/debug/pillion)

jdbc-sink: ## Copy captured tables with Debezium's JDBC sink through truncates, a migration and kills, and compare them; PILLION=program
	@test -n "$(PILLION)" || $(build-debug)
	python3 -B tests/capture/jdbc_sink.py $(or $(PILLION),$(BUILD)/debug/pillion)

streams-handover: ## Move the tasks of an exactly-once Kafka Streams application during open transactions; PILLION=program
	@test -n "$(PILLION)" || $(build-debug)
	python3 -B tests/suites/streams_handover.py $(or $(PILLION),$(BUILD)/debug/pillion)

schema-registry: ## Capture a table in Avro through Apicurio Registry, and read it with Confluent's Python client
	@test -n "$(PILLION)" || $(build-debug)
	tests/registry/run.sh $(or $(PILLION),$(BUILD)/debug/pillion)

##@ Tests of the examples, the web console and deployments
.PHONY: newcomer outbox-examples test-workers test-migration-tools trace-tests browser-tests test-testcontainers kubernetes kubernetes-updates test-kubernetes

newcomer: ## Follow the README to a first event and time each step; PILLION=program; CLONE=1 clones and builds first
	@test -n "$(PILLION)$(CLONE)" || $(build-demo)
	@python3 tests/newcomer/run.py $(if $(filter-out 0 no false,$(CLONE)),--clone,$(or $(PILLION),$(BUILD)/demo/pillion))

outbox-examples: ## Run every example of docs/outbox.md, including those that fetch packages: SQL, Rust, Python, Go, Node.js, Java, SQLAlchemy, Django, Prisma; ONLY=go
	$(build-debug)
	$(if $(ONLY),,$(CARGO) test --package pillion-outbox --features sqlx/runtime-tokio)
	$(cargo-debug) test --test end_to_end -- --include-ignored \
		outbox_examples::$(if $(ONLY),an_outbox_in_$(ONLY))

test-workers: test-needs ## Run one list of cases against the workers for Python, Django, Node.js, Go and Java, with their ORMs, directly and through PgBouncer; fetches their libraries; ONLY=go
	$(build-debug)
	python3 -B tests/workers/packages.py $(BUILD)/debug/pillion $(ONLY)
	python3 -B tests/workers/run.py $(BUILD)/debug/pillion $(ONLY)
	python3 -B tests/workers/objects.py $(BUILD)/debug/pillion $(ONLY)
	python3 -B tests/tracing/workers.py $(BUILD)/debug/pillion $(ONLY)
	python3 -B tests/workers/sending.py $(BUILD)/debug/pillion $(ONLY)

test-migration-tools: ## Fetch Django, Alembic, Flyway, drizzle-kit, Sequelize and Prisma, and run each on a generated project; ONLY=flyway, PILLION=program
	@test -n "$(PILLION)" || $(build-debug)
	tests/migration-tools/run.sh $(or $(PILLION),$(BUILD)/debug/pillion) $(ONLY)

trace-tests: ## Read the traces of the demo and of examples/polyglot-saga back from Jaeger; needs Go, Maven and Node.js
	$(build-debug)
	$(call with,jaeger collector) python3 tests/tracing/run.py $(BUILD)/debug/pillion
	$(call with,jaeger) python3 -B tests/tracing/without_code.py $(BUILD)/debug/pillion
	$(call with,jaeger) python3 -B tests/tracing/polyglot_saga.py $(BUILD)/debug/pillion

browser-tests: ## Test the web console and the demo's traces in headless Chromium; needs chromium, psql, Java and Maven; ONLY=name of a check, CLUSTERS=own, PICTURES=directory
	$(build-debug)
	python3 -m venv $(BUILD)/browser
	$(BROWSER_PYTHON) -m pip install --quiet --requirement tests/browser/requirements.txt
	$(BROWSER_PYTHON) tests/browser/run.py $(BUILD)/debug/pillion $(if $(PICTURES),--pictures $(PICTURES)) $(if $(ONLY),--only $(ONLY)) $(if $(CLUSTERS),--clusters $(CLUSTERS))
	$(if $(ONLY),,$(BROWSER_PYTHON) -B tests/browser/shop.py $(BUILD)/debug/pillion $(if $(PICTURES),--pictures $(PICTURES)))
	$(if $(ONLY),,python3 tests/browser/traces.py $(BUILD)/debug/pillion $(PICTURES))

test-testcontainers: ## Run the Testcontainers image under the stock Kafka modules; needs Docker and kcat; ONLY="java python node go", PILLION=program
	PILLION="$(PILLION)" tests/testcontainers/run.sh $(ONLY)

kubernetes: ## Lint the Helm chart, and validate it and deploy/kubernetes against the Kubernetes schema; needs helm and a Python package index
	bash tests/kubernetes/validate.sh
	$(build-debug)
	$(cargo-debug) test --test end_to_end -- --ignored defaults::the_chart

kubernetes-updates: ## Update the Helm chart under Kubernetes' StatefulSet controller; needs helm, kubectl, etcd and Kubernetes' servers; BEFORE=earlier chart
	python3 tests/kubernetes/updates.py $(BEFORE)

test-kubernetes: ## Run the manifests and the chart through rollouts and full and deleted volumes on the cluster of KUBECONFIG; ONLY="sidecar shared-broker chart replica-set", IMAGE=name:tag, SHOP_IMAGE=name:tag
	python3 tests/kubernetes/run.py $(ONLY)

##@ Benchmarks
.PHONY: build-bench bench bench-console bench-fan-out bench-workers bench-adapters bench-backlogs bench-view bench-compare bench-chart bench-cdc bench-capture bench-tracing bench-features bench-replicas bench-overhead bench-slow-disk bench-delivery bench-scaling bench-recovery bench-memory bench-backups backlog

build-bench: ## Build the optimized binary and the load generator
	$(CARGO) build --release --package pillion --package pillion-bench

bench: build-bench ## Benchmark the broker; PEERS=1 compares with Apache Kafka; QUICK=1 for a short run
	@$(call with-if-asked,kafka) $(BENCH) suite --directory $(BUILD)/bench $(if $(filter-out 0 no false,$(QUICK)),--quick) $(BENCH_FLAGS)

bench-compare: build-bench ## Compare with tuned Debezium and Apache Kafka: latency, backlog, broker, saga and memory; PEERS=0 for pillion alone; QUICK=1
	$(CARGO) build --release --package pillion --package pillion-saga --bin shop
	$(CARGO) build --release --package pillion --package pillion-tests --no-default-features --example saga_load
	@$(if $(filter 0 no false,$(PEERS)),$(BENCH) compare --without-peers,$(call with,kafka debezium) $(BENCH) compare) \
		--directory $(BUILD)/bench --saga-load $(BUILD)/release/examples/saga_load \
		$(if $(filter-out 0 no false,$(QUICK)),--rounds 1 --seconds 1) $(BENCH_COMPARE_FLAGS)

bench-chart: ## Redraw the chart of docs/performance.md from the table on that page
	python3 bench/chart.py docs/performance.md docs/performance.svg

bench-cdc: build-bench ## Benchmark the connector against the walsender alone; PEERS=1 compares with Apache Kafka and Debezium; QUICK=1
	@$(call with-if-asked,kafka debezium) $(BENCH) cdc --directory $(BUILD)/bench $(if $(filter-out 0 no false,$(QUICK)),--quick) $(BENCH_CDC_FLAGS)

bench-capture: build-bench ## Benchmark table capture on pgbench's tables; PEERS=1 compares with Debezium; needs 20 GB of disk
	@$(call with-if-asked,kafka debezium) $(BENCH) capture --directory $(BUILD)/bench $(BENCH_CAPTURE_FLAGS)

bench-tracing: build-bench ## Measure the tracing overhead of broker and connector: off, 1 % and 100 % sampled; QUICK=1 for a short run
	@$(BENCH) tracing --directory $(BUILD)/bench $(if $(filter-out 0 no false,$(QUICK)),--quick) $(BENCH_TRACING_FLAGS)

bench-features: ## Benchmark TLS, ACLs, KIP-848 and share groups beside Apache Kafka; needs root; ONLY="tls share", ROUNDS=3
	@test -n "$(PILLION)" || $(CARGO) build --release --package pillion
	python3 tests/benchmarks/run.py $(or $(PILLION),$(BUILD)/release/pillion) --rounds $(or $(ROUNDS),3) $(if $(ONLY),--only $(ONLY))

bench-replicas: build-bench ## Benchmark a replica set beside three Apache Kafka nodes: failover, latency, throughput and memory; needs root; ONLY="kill loads", ROUNDS=3, BEFORE=program
	@$(call with,kafka) python3 tests/benchmarks/replicas.py $(BUILD)/release/pillion $(BENCH) --rounds $(or $(ROUNDS),3) \
		$(if $(BEFORE),--before $(BEFORE)) $(if $(ONLY),--only $(ONLY))

bench-overhead: ## Benchmark the cost to an idle database, and to commits on a shared, slow disk; needs root; ONLY="idle disk", PILLION=program
	@test -n "$(PILLION)" || $(CARGO) build --release --package pillion
	@BENCHMARK=overhead.py tests/benchmarks/delivery.sh $(or $(PILLION),$(BUILD)/release/pillion) $(if $(ONLY),--only $(ONLY))

bench-slow-disk: ## Benchmark latency with 2 ms more per sync, beside Debezium and a LISTEN/NOTIFY relay; ONLY="consumer synced limit worker", PILLION=program
	@test -n "$(PILLION)" || $(CARGO) build --release --package pillion
	@export BENCHMARK=slow_disk.py; $(call with,kafka debezium) tests/benchmarks/delivery.sh $(or $(PILLION),$(BUILD)/release/pillion) $(if $(ONLY),--only $(ONLY))

bench-delivery: ## Benchmark subscriptions and scheduled events beside Debezium and Kafka, COPY and plain outbox rows; needs root; ONLY="latency drain timers memory", ROUNDS=3, QUICK=1, PILLION=program
	@test -n "$(PILLION)" || $(CARGO) build --release --package pillion
	@$(call with,kafka debezium) tests/benchmarks/delivery.sh $(or $(PILLION),$(BUILD)/release/pillion) \
		$(if $(filter-out 0 no false,$(QUICK)),--rounds 1 --scale 0.1) $(if $(ROUNDS),--rounds $(ROUNDS)) $(if $(ONLY),--only $(ONLY))

bench-workers: ## Measure each worker's events per second beside Graphile Worker, with single events and with batches; ROUNDS=3, ONLY="node go", PILLION=program
	@test -n "$(PILLION)" || $(build-debug)
	@BENCHMARK=workers.py tests/benchmarks/delivery.sh $(or $(PILLION),$(BUILD)/debug/pillion) $(if $(ROUNDS),--rounds $(ROUNDS)) $(if $(ONLY),--languages $(ONLY))

bench-adapters: ## Measure the round trips and the rate of each driver and ORM in Python and Node.js; BEFORE=program compares an earlier release, ROUNDS=3, ONLY="pg django", PILLION=program
	@test -n "$(PILLION)" || $(build-debug)
	@BENCHMARK=adapters.py tests/benchmarks/delivery.sh $(or $(PILLION),$(BUILD)/debug/pillion) $(if $(BEFORE),--before $(BEFORE)) \
		$(if $(ROUNDS),--rounds $(ROUNDS)) $(if $(ONLY),--libraries $(ONLY))

bench-backlogs: ## Measure the pages and CPU time of a take beside each kind of backlog; BASELINE=program compares another build, PILLION=program
	@test -n "$(PILLION)" || $(build-debug)
	@BENCHMARK=backlogs.py tests/benchmarks/delivery.sh $(or $(PILLION),$(BUILD)/debug/pillion) $(BASELINE)

bench-fan-out: ## Measure what an event costs PostgreSQL with ten services and with two, if one handles it; ROUNDS=3, PILLION=program
	@test -n "$(PILLION)" || $(CARGO) build --release --package pillion
	@BENCHMARK=fan_out.py tests/benchmarks/delivery.sh $(or $(PILLION),$(BUILD)/release/pillion) $(if $(ROUNDS),--rounds $(ROUNDS))

bench-console: ## Time the console's searches beside kcat and psql; needs kcat; ROUNDS=5, PILLION=program
	@test -n "$(PILLION)" || $(CARGO) build --release --package pillion
	@BENCHMARK=console.py tests/benchmarks/delivery.sh $(or $(PILLION),$(BUILD)/release/pillion) $(if $(ROUNDS),--rounds $(ROUNDS))

bench-view: ## Compare transaction.visibility=committed with the same build without it; needs kcat; ROUNDS=5, PILLION=program
	@test -n "$(PILLION)" || $(CARGO) build --release --package pillion
	BENCHMARK=view.py tests/benchmarks/delivery.sh $(or $(PILLION),$(BUILD)/release/pillion) $(if $(ROUNDS),--rounds $(ROUNDS))

bench-scaling: ## Measure the cost of ten times the usual connectors, subscriptions, tables and partitions of a transaction; ONLY="tables topics", PILLION=program
	@test -n "$(PILLION)" || $(CARGO) build --release --package pillion
	@$(call with,kafka) python3 -B tests/benchmarks/scaling.py $(or $(PILLION),$(BUILD)/release/pillion) $(if $(ONLY),--only $(ONLY))

bench-recovery: ## Benchmark a gap of a million rows beside streaming, in 64 MiB; needs root; ROUNDS=3, QUICK=1, PILLION=program, BEFORE=program
	@test -n "$(PILLION)" || $(CARGO) build --release --package pillion
	@python3 -B tests/benchmarks/recovery.py $(or $(PILLION),$(BUILD)/release/pillion) $(if $(BEFORE),--before $(BEFORE)) \
		$(if $(filter-out 0 no false,$(QUICK)),--rounds 1 --rows 100000) $(if $(ROUNDS),--rounds $(ROUNDS))

bench-memory: ## Drain the backlogs of 2 and 20 services in 64 MiB; needs root; ROUNDS=3, PILLION=program, BEFORE=program
	@test -n "$(PILLION)" || $(CARGO) build --release --package pillion
	@python3 -B tests/benchmarks/memory.py $(or $(PILLION),$(BUILD)/release/pillion) $(if $(BEFORE),--before $(BEFORE)) \
		$(if $(ROUNDS),--rounds $(ROUNDS))

bench-backups: ## Benchmark backup and restore beside cp, in 64 MiB; needs root and 15 GB in TMPDIR; ROUNDS=3, QUICK=1, PILLION=program
	@test -n "$(PILLION)" || $(CARGO) build --release --package pillion
	@$(call with,kafka) python3 -B tests/benchmarks/backups.py $(or $(PILLION),$(BUILD)/release/pillion) \
		$(if $(filter-out 0 no false,$(QUICK)),--rounds 1 --megabytes 1000) $(if $(ROUNDS),--rounds $(ROUNDS))

backlog: build-bench ## Write a large log under a memory limit, read it back and verify it; SIZE=18G
	@$(BENCH) backlog --directory $(BUILD)/bench $(if $(SIZE),--size $(SIZE)) $(BACKLOG_FLAGS)
