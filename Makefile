# `make` lists the targets. If a target needs a missing tool, it prints the name, or installs the tool if you are root.

# The directory where rustup installs cargo. It may be missing in PATH.
export PATH := $(PATH):$(HOME)/.cargo/bin

# The programs show this commit beside their version.
export CAIRN_COMMIT ?= $(shell git describe --always --dirty --abbrev=8 --exclude='*' 2>/dev/null)

TARGET_DIR := $(abspath $(or $(CARGO_TARGET_DIR),target))
SERVER := $(TARGET_DIR)/release/cairn-server
TEST_SERVER := $(TARGET_DIR)/debug/cairn-server
PORT ?= 6379
# As for the nodes of `cairn cluster up`, the page is off (0) if its port is too high or taken. In /proc/net/tcp, 0A means LISTEN.
METRICS_PORT ?= $(shell port=$$(( $(PORT) + 21000 )); [ $$port -le 65535 ] \
    && ! grep -qs ":$$(printf %04X $$port) [0:]* 0A" /proc/net/tcp /proc/net/tcp6 && echo $$port || echo 0)
SOAK_MINUTES ?= 30
FUZZ_SECONDS ?= 30
ROUNDS ?= 5
SIM_SEEDS ?= 20000
SIM_SECONDS ?= 600
CLUSTER_SEEDS ?= 1500
CLUSTER_MOVES ?= 736
CLUSTER_NODES ?= 100 500 1000
# The memory limit of container-tests, and some of its scenarios. If SCENARIOS is empty, all run.
CONTAINER_MB ?= 512
SCENARIOS ?=
# A server of the release 0.4.0. If this is empty, tests/setup.sh builds one.
OLD_SERVER ?=
# A folder with modules, which have no package: rejson.so, redisearch.so, redisbloom.so and redistimeseries.so of Redis 8.8,
# rejson-2.so (RedisJSON 2.8), redisearch-2.so (RediSearch 2.10) and valkey-json.so.
MODULES ?=
FUZZ_TARGETS := $(basename $(notdir $(wildcard fuzz/targets/*.rs)))
# The long targets, in parts. Keep each part under an hour. PARTS selects some parts.
LONG_unit := slow-tests fuzz
LONG_sim1 := sim-clusters
LONG_sim2 := sim-large sim-servers
LONG_suites := tls-suite replication-suite cluster-suite group-suite shard-suite
LONG_peers := replication-peers tls-clients json-clients search-clients sketch-clients guide-clients group-clients web-tests s3-tests
LONG_cluster := cluster-acks groups shard-transfers cluster-moves cluster-clients
LONG_kubernetes := kubernetes-tests
LONG_container := container-tests tiering-tests compression-tests
LONG_soak := soak
LONG_packages := package-tests
ALL_PARTS := unit sim1 sim2 suites peers cluster kubernetes container soak packages
PARTS ?= $(ALL_PARTS)
long_targets = $(foreach part,$(1),$(or $(LONG_$(part)),$(error There is no part "$(part)". The parts are: $(ALL_PARTS))))

STAGE = @printf '\n== %s\n'
STARTED := $(shell date +%s)

.DEFAULT_GOAL := help
.NOTPARALLEL:
.PHONY: help build quick run cluster check test lint rust-tests compat cluster-suite tls-suite clients cluster-clients cluster-acks json-oracle json-clients \
    tls-clients groups shard-transfers cluster-moves replication-suite replication-peers fuzz sim bench bench-quick bench-details bench-groups clean setup-build setup-test \
    dist deb web-tests package-tests soak test-long sim-clusters sim-large sim-servers slow-tests test-build search-oracle search-clients sketch-oracle \
    series-oracle sketch-clients guide-clients kubernetes-tests container-tests group-suite shard-suite group-clients \
    tiering-tests compression-tests s3-tests

help: ## List the targets
	@sed -n 's/^\([a-z-]*\):.*## \(.*\)/\1|\2/p' $(MAKEFILE_LIST) | awk -F'|' '{ printf "  make %-17s %s\n", $$1, $$2 }'

build: setup-build ## Build the release binaries
	$(STAGE) 'Release build'
	cargo build --release --locked

quick: setup-build ## Build binaries in target/quick, which rebuild quickly but need more CPU time
	$(STAGE) 'Quick build'
	cargo build --profile quick --locked

run: build ## Build and start a server on 127.0.0.1:6379 (PORT=...) with its data in ./data
	@mkdir -p data
	exec $(SERVER) --bind 127.0.0.1 --port $(PORT) --metrics-port $(METRICS_PORT) --dir ./data

cluster: build ## Build and start a cluster of six nodes on the ports 7001 to 7006 and 8001 to 8006, with their data in ./cluster
	$(TARGET_DIR)/release/cairn cluster up --standalone-port 8001

dist: ## Build a tar file with static programs in target/dist
	@tests/setup.sh dist
	packaging/dist

deb: dist ## Build a Debian package in target/dist
	packaging/deb

check: lint ## Run the lint and the quick tests: the unit tests without the simulations
	$(STAGE) 'Quick tests'
	cargo test --locked --quiet --lib --test config_files --test model -- --skip simulation::

test: setup-test lint rust-tests compat clients ## Run everything that CI runs
	$(STAGE) "All stages passed in $$(( $$(date +%s) - $(STARTED) )) s"
	@tests/rust.sh report

test-long: ## Run all long targets and print one table, which takes hours (PARTS=...)
	@tests/long "$(call long_targets,$(ALL_PARTS))" "$(call long_targets,$(PARTS))"

lint: setup-test ## Check the formatting, the clippy warnings, the imports between layers, scripts, the page, links, and licences
	$(STAGE) 'Lint'
	tests/lint/run
	tests/page/node_modules/.bin/biome ci --error-on-warnings
	tests/page/node_modules/.bin/tsc --project tests/page
	tests/lint/licences
	tests/docs/links
	tests/docs/errors
	cargo fmt --check --all
	cargo fmt --check --manifest-path tests/clients/rust/Cargo.toml
	cargo clippy --locked --workspace --all-targets -- -D warnings
	cargo test --locked --quiet --test architecture

rust-tests: setup-test ## Run the unit tests, and the tests that use the server over TCP
	$(STAGE) 'Rust tests'
	tests/rust.sh run
	@tests/rust.sh report

# The filters leave out the tests of sim, replication-peers, cluster-acks, groups, shard-transfers and cluster-moves.
slow-tests: setup-test ## Run the Rust tests that are too slow for make test
	$(STAGE) 'Slow Rust tests'
	cargo test --locked --no-fail-fast --lib --test server --test model --test edges -- --ignored \
	    --skip simulation:: --skip peers:: --skip cluster_acks --skip groups:: --skip transfers:: --skip atomic_moves

compat: test-build ## Run the test suite of Redis with cairn-server in place of redis-server
	$(STAGE) 'The test suite of Redis'
	redis-tests/run --server $(TEST_SERVER) --page

cluster-suite: test-build ## Run the cluster tests of Redis's suite, which take 20 minutes
	$(STAGE) "The cluster tests of Redis's suite"
	redis-tests/run --server $(TEST_SERVER) --cluster

group-suite: test-build ## Run the test suite of Redis through the standalone-port of a replica
	$(STAGE) 'The test suite of Redis through a replica of a group'
	redis-tests/run --server $(TEST_SERVER) --group

shard-suite: test-build ## Run the test suite of Redis through the standalone-port of three shards
	$(STAGE) 'The test suite of Redis through three shards'
	redis-tests/run --server $(TEST_SERVER) --shards

tls-suite: test-build ## Run the test suite of Redis with TLS on all connections
	@tests/setup.sh tls
	$(STAGE) 'The test suite of Redis with TLS'
	redis-tests/run --server $(TEST_SERVER) --tls

tiering-tests: test-build ## Run the suite of Redis, the comparisons and the simulations with each value cold
	$(STAGE) 'Tests with cold values'
	CAIRN_TEST_TIERING=1 cargo test --locked --no-fail-fast --lib --test server -- conformance:: differential:: simulation::
	redis-tests/run --server $(TEST_SERVER) --tiering

compression-tests: test-build ## Run the suite of Redis and the comparisons with each value compressed
	$(STAGE) 'Tests with compressed values'
	CAIRN_TEST_COMPRESSION=1 cargo test --locked --no-fail-fast --test server -- conformance:: differential::
	redis-tests/run --server $(TEST_SERVER) --compression

clients: test-build ## Run scripts with real client libraries
	$(STAGE) 'Real clients'
	tests/docs/commands $(TEST_SERVER) --check
	tests/clients/run $(TEST_SERVER)

cluster-clients: test-build ## Break a cluster while real clients write to it, which takes about 12 minutes
	$(STAGE) 'Real clients of a cluster with failures'
	tests/clients/cluster $(TEST_SERVER)

tls-clients: test-build ## Run real clients over TLS, and move from Redis 8.8 and Valkey and back, which takes about 3 minutes
	$(STAGE) 'Real clients with TLS'
	tests/clients/tls $(TEST_SERVER)

group-clients: test-build ## Stop the nodes of a group under Sentinel clients and job frameworks, which takes about 5 minutes
	@tests/setup.sh jobs
	$(STAGE) 'Real clients of a group with failures'
	tests/clients/groups $(TEST_SERVER)

json-clients: test-build ## Run the JSON functions of four client libraries, on one server and in a cluster
	$(STAGE) 'Real clients with JSON'
	tests/clients/documents $(TEST_SERVER)

search-clients: test-build ## Run applications on redis-om, RedisVL, langchain-redis and langgraph
	$(STAGE) 'Real clients with indexes'
	tests/clients/indexes $(TEST_SERVER)

sketch-clients: test-build ## Run the functions of four client libraries for sketches and time series
	$(STAGE) 'Real clients with sketches and time series'
	tests/clients/sketches $(TEST_SERVER)

guide-clients: test-build ## Run the examples of the manual
	$(STAGE) 'The examples of the guide to connecting'
	tests/clients/guide $(TEST_SERVER)
	$(STAGE) 'The other examples of the manual'
	tests/docs/examples $(TEST_SERVER)

json-oracle: test-build ## Compare with RedisJSON, and move documents from Redis, Redis Stack and Valkey and back (MODULES=...)
	$(if $(MODULES),,$(error Set MODULES to a folder with rejson.so, rejson-2.so and valkey-json.so))
	@tests/setup.sh modules
	$(STAGE) 'JSON beside RedisJSON'
	tests/modules/json_replies.py $(TEST_SERVER) $(MODULES)
	tests/modules/json_streams.py $(TEST_SERVER) $(MODULES)
	tests/modules/json_moves.py $(TEST_SERVER) $(MODULES)

search-oracle: test-build ## Compare queries with RediSearch, and move indexes from Redis and Redis Stack and back (MODULES=...)
	$(if $(MODULES),,$(error Set MODULES to a folder with rejson.so, redisearch.so, rejson-2.so and redisearch-2.so))
	@tests/setup.sh modules
	$(STAGE) 'Search beside Redis'
	mkdir -p target
	tests/modules/search_hits.py $(MODULES) >target/search-hits.jsonl
	CAIRN_SEARCH_HITS=$(CURDIR)/target/search-hits.jsonl cargo test --locked --test recorded
	tests/modules/search_commands.py $(TEST_SERVER) $(MODULES)

sketch-oracle: test-build ## Compare filters and sketches with RedisBloom, and move them from Redis and back (MODULES=...)
	$(if $(MODULES),,$(error Set MODULES to a folder with redisbloom.so))
	@tests/setup.sh modules
	$(STAGE) 'Sketches beside RedisBloom'
	mkdir -p target
	tests/modules/sketch_values.py $(MODULES) >target/sketch-values.txt
	CAIRN_SKETCH_VALUES=$(CURDIR)/target/sketch-values.txt cargo test --locked -p cairn-sketch --test recorded
	tests/modules/sketch_commands.py $(TEST_SERVER) $(MODULES)
	tests/modules/sketch_loads.py $(TEST_SERVER) $(MODULES)

series-oracle: test-build ## Compare with RedisTimeSeries, and move a Redis with all its modules to Cairn and back (MODULES=...)
	$(if $(MODULES),,$(error Set MODULES to a folder with the four modules of Redis 8.8))
	@tests/setup.sh modules
	$(STAGE) 'Time series beside RedisTimeSeries'
	mkdir -p target
	tests/modules/series_values.py $(MODULES) --count 25 >target/series-values.txt
	CAIRN_SERIES_VALUES=$(CURDIR)/target/series-values.txt cargo test --locked -p cairn-series --test recorded
	tests/modules/series_commands.py $(TEST_SERVER) $(MODULES)
	tests/modules/series_loads.py $(TEST_SERVER) $(MODULES)
	tests/modules/whole_moves.py $(TEST_SERVER) $(MODULES)

web-tests: test-build ## Test the metrics with Prometheus, and the page with Chromium, which takes about 7 minutes
	@tests/setup.sh web
	$(STAGE) 'Metrics and the page'
	tests/isolated tests/monitoring/run $(TARGET_DIR)/debug
	CAIRN_PROGRAMS=$(TARGET_DIR)/debug tests/isolated node tests/page/page.test.mjs

s3-tests: test-build ## Write and restore backups with SeaweedFS, also through a faulty proxy, which takes about 3 minutes
	@tests/setup.sh s3
	$(STAGE) 'Backups in S3'
	tests/isolated tests/s3/run $(TARGET_DIR)/debug

kubernetes-tests: test-build ## Install, restart, upgrade and scale the Helm chart under load, which takes about 25 minutes
	@tests/setup.sh kubernetes
	$(STAGE) 'The Helm chart'
	tests/isolated tests/kubernetes/run $(TARGET_DIR)/debug
	OLD_KUBERNETES=1 tests/isolated tests/kubernetes/run $(TARGET_DIR)/debug upgrades

container-tests: build setup-test ## As root, run loads, syncs, backups and restarts under a memory limit (CONTAINER_MB=... SCENARIOS=...)
	$(STAGE) 'Servers in containers'
	tests/isolated tests/container/run $(TARGET_DIR)/release --limit-mb $(CONTAINER_MB) $(SCENARIOS)

package-tests: build deb setup-test ## As root, test the packages, cargo install and the commands of README.md
	@tests/setup.sh packages
	$(STAGE) 'Packages'
	tests/packages/debian
	tests/isolated tests/packages/readme
	tests/packages/cargo-install

soak: test-build ## Keep a cluster under load for 30 minutes (SOAK_MINUTES=...), with a fault in each minute
	$(STAGE) 'Soak test'
	tests/clients/soak $(TEST_SERVER) --minutes $(SOAK_MINUTES)

cluster-acks: setup-test ## Kill, pause and cut off nodes with replica-acks under load, which takes about 5 minutes
	$(STAGE) 'Acknowledged writes in a cluster with failures'
	cargo test --locked --test server cluster_acks -- --ignored --nocapture

groups: setup-test ## Kill, stop and cut off the primary of a group under load, which takes about 10 minutes
	$(STAGE) 'Groups with failures'
	cargo test --locked --test server groups:: -- --ignored --nocapture

shard-transfers: setup-test ## Move money between shards through 100 kills, 20 partitions and moves, which takes about 8 minutes
	$(STAGE) 'Transactions across shards with failures'
	cargo test --locked --test server shards::transfers -- --ignored --nocapture

cluster-moves: setup-test ## Kill the source or the target of 100 atomic moves under load, which takes about 3 minutes
	$(STAGE) 'Moves of slots with failures'
	cargo test --locked --test server atomic_moves -- --ignored --nocapture

replication-suite: test-build ## Run the long replication tests of Redis's suite, which take about 10 minutes
	$(STAGE) "The replication tests of Redis's suite"
	redis-tests/run --server $(TEST_SERVER) --replication

replication-peers: export CAIRN_OLD_SERVER := $(abspath $(OLD_SERVER))
replication-peers: ## Replicate with Redis, Valkey, Sentinel and the release 0.4.0 (OLD_SERVER=...), which takes about 10 minutes
	@tests/setup.sh peers
	$(STAGE) 'Replication with other servers'
	cargo test --locked --test server peers:: -- --ignored --test-threads 1

fuzz: setup-test ## Run each fuzz target for 30 seconds, one on each core (FUZZ_SECONDS=...)
	$(STAGE) 'Fuzzing'
	printf '%s\n' $(FUZZ_TARGETS) | xargs -P $$(nproc) -I TARGET fuzz/run TARGET $(FUZZ_SECONDS)

sim: sim-clusters sim-large sim-servers ## Run all three long simulations

# The simulations of clusters take twice as long with the test build.
sim-clusters: setup-build ## Simulate clusters with random failures (CLUSTER_SEEDS=... SIM_SECONDS=...)
	$(STAGE) 'Simulation of clusters'
	CAIRN_SIM_SEEDS=$(CLUSTER_SEEDS) CAIRN_SIM_SECONDS=$(SIM_SECONDS) \
	    cargo test --release --locked --lib simulation::cluster -- --skip a_large_cluster_ --nocapture

sim-large: setup-build ## Simulate failures and moves in large clusters (CLUSTER_NODES=...)
	$(STAGE) 'Simulation of large clusters'
	for nodes in $(CLUSTER_NODES); do \
	    CAIRN_SIM_NODES=$$nodes cargo test --release --locked --lib a_large_cluster_ -- --include-ignored --nocapture || exit 1; \
	done
	CAIRN_SIM_NODES=100 CAIRN_SIM_SEEDS=$(CLUSTER_MOVES) CAIRN_SIM_SECONDS=$(SIM_SECONDS) \
	    cargo test --release --locked --lib a_large_cluster_moves -- --nocapture

sim-servers: setup-build ## Simulate crashes and disk errors of servers, replicas and transactions (SIM_SEEDS=... SIM_SECONDS=...)
	$(STAGE) 'Simulation of servers'
	CAIRN_SIM_SEEDS=$(SIM_SEEDS) CAIRN_SIM_SECONDS=$(SIM_SECONDS) \
	    cargo test --locked --lib simulation:: -- --skip simulation::cluster --nocapture

bench: build ## Compare the speed with Redis 8.8 and Valkey 9.1, and write docs/benchmarks.md (ROUNDS=... MODULES=...)
	@tests/setup.sh bench
	cargo build --release --locked --examples
	python3 benches/peers.py $(SERVER) --rounds $(ROUNDS)
	python3 benches/shards.py $(SERVER)
	python3 benches/tiering.py $(SERVER)
	python3 benches/compression.py $(SERVER)
	python3 benches/commands.py $(SERVER) $(if $(MODULES),--modules $(MODULES))
	$(if $(MODULES),python3 benches/documents.py $(SERVER) $(MODULES) --rounds $(ROUNDS))
	$(if $(MODULES),python3 benches/sketches.py $(SERVER) $(MODULES) --rounds $(ROUNDS))
	$(if $(MODULES),python3 benches/series.py $(SERVER) $(MODULES) --rounds $(ROUNDS))
	$(if $(MODULES),tests/setup.sh bench-indexes && benches/.work/venv/bin/python benches/indexes.py $(SERVER) $(MODULES) --rounds $(ROUNDS))
	$(if $(MODULES),benches/.work/venv/bin/python benches/vectors.py $(SERVER) $(MODULES) --rounds $(ROUNDS))

bench-quick: build ## Print the figures of make bench after one round, which takes over an hour
	@tests/setup.sh bench
	cargo build --release --locked --examples
	python3 benches/peers.py $(SERVER) --rounds 1

bench-details: build ## Measure stalls, replication and clusters, which takes over an hour, and write docs/benchmarks.md
	@tests/setup.sh bench
	cargo build --release --locked --examples
	python3 benches/peers.py $(SERVER) --rounds $(ROUNDS) --details

bench-groups: build ## Compare a group and three shards with Sentinel and twemproxy, which takes about 10 minutes
	@tests/setup.sh bench
	python3 benches/groups.py $(SERVER)
	python3 benches/shards.py $(SERVER)

clean: ## Remove the files of builds and tests, but not ./data
	cargo clean
	rm -rf redis-tests/.work tests/clients/.work tests/lint/.work tests/page/.work tests/page/node_modules benches/.work fuzz/target fuzz/corpus fuzz/artifacts

setup-build:
	@tests/setup.sh build

setup-test:
	@tests/setup.sh test

# Builds the server of the Rust tests. `cargo build` would compile it again, with other features of some dependencies.
test-build: setup-test
	cargo test --locked --quiet --no-run --test server
