# `make` lists the everyday targets, and `make help-all` all of them.
#
# Every step leaves a stamp in .venv/.stamps and runs again only when what it depends on has changed.

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
MAKEFLAGS += --no-builtin-rules --no-print-directory

# Which Python makes .venv; by default python3, or the first newer one that is 3.11 at least.
PYTHON ?=
VENV := .venv
BIN := $(VENV)/bin
STAMPS := $(VENV)/.stamps
PORT ?= 6379
DATA ?= data
# installed: the package as users run it, which is compiled unless the machine has no C compiler.
# compiled: the same, but refuse to run when it is not. interpreted: the same files, straight from src.
MODE ?= installed
TESTS ?= tests
# quick, full, timing or interpreted (tests/support/tiers.py). With TESTS=..., every test in those files runs.
TIER ?= $(if $(filter file,$(origin TESTS)),quick)
# How many processes run tests side by side. Most tests of the full tier wait for real servers.
JOBS ?= $(if $(filter file,$(origin TESTS)),$(if $(filter full,$(TIER)),8,$(if $(filter timing,$(TIER)),3,2)),0)
# On macOS, a process that has used the system's libraries cannot safely fork.
WORKERS = $(if $(filter Linux,$(shell uname -s)),--workers $(JOBS),-n $(JOBS) --dist loadfile --no-loadscope-reorder)
MYPY_CACHE ?= $(VENV)/.mypy-cache
INPUTS ?= 1000000
EXAMPLES ?= 1000
STATES ?= 100000
CYCLES ?= 200
RUNS ?=
SECONDS ?= 20
PARALLEL ?= 2
SEQUENCES ?= 300
SEEDS ?= 5000
SEED := $(shell date +%s)
ARGS ?=
# Lints and formats the JavaScript (biome.json).
biome = $(if $(CI)$(shell command -v npx),npx --yes @biomejs/biome@2.6.11 $(1),@echo "gossamer: skipping the JavaScript, which needs npm")

SOURCES := $(shell find src buildtools -name '*.py' -o -name '*.pyi' -o -name '*.dat' -o -name '*.c' -o -name '*.h' -o -name '*.json' -o -name '*.lua' -o -name '*.html' -o -name '*.css' -o -name '*.js' -o -path '*/texts/*' -o -path '*/shells/*' -o -name py.typed) setup.py pyproject.toml
# Another choice of mode or compiler flags is another install.
WANTED := $(STAMPS)/wanted-$(shell echo '$(GOSSAMER_COMPILE) $(GOSSAMER_CFLAGS) $(CC)' | cksum | cut -d' ' -f1)

export PIP_DISABLE_PIP_VERSION_CHECK := 1
export PYTHONUTF8 := 1
# The tests start thousands of processes; without cached bytecode each would compile the package again.
unexport PYTHONDONTWRITEBYTECODE

# Two terminals may run make at once, such as `make test` while `make up` compiles.
locked = $(BIN)/python tools/locked.py $(STAMPS)/$(1).lock
PIP_INSTALL := $(call locked,pip) $(BIN)/python -m pip install --quiet

$(STAMPS)/venv:
	@tools/make-venv $(VENV) $(PYTHON)
	@mkdir -p $(STAMPS) && touch $@

$(WANTED): | $(STAMPS)/venv
	@rm -f $(STAMPS)/wanted-* && touch $@

# What `make up` needs for a server, the shell and a backup. The constraints keep later steps from replacing any of it.
# The modules' libraries cannot wait: the data may need them, and a server that has missed one does not look again.
$(STAMPS)/server-libraries: pyproject.toml | $(STAMPS)/venv
	@echo "gossamer: installing the server's libraries into $(VENV)"
	@$(BIN)/python tools/requirements.py build ops hnsw > $(STAMPS)/constraints-server.txt
	@$(BIN)/python tools/requirements.py --wheels runtime regex testing search > $(STAMPS)/requirements-server.txt
	@$(PIP_INSTALL) --no-compile --constraint $(STAMPS)/constraints-server.txt \
		--requirement $(STAMPS)/requirements-server.txt prompt_toolkit zstandard
	@touch $@

# The launcher that an older pip writes imports re, which slows every health check.
$(STAMPS)/build-tools: pyproject.toml | $(STAMPS)/venv
	@echo "gossamer: installing the build tools into $(VENV)"
	@$(BIN)/python tools/requirements.py build > $(STAMPS)/requirements-build.txt
	@$(PIP_INSTALL) --no-compile 'pip>=25.2' --requirement $(STAMPS)/requirements-build.txt
	@touch $@

$(STAMPS)/libraries: $(STAMPS)/build-tools
	@echo "gossamer: installing the run-time libraries into $(VENV)"
	@$(BIN)/python tools/requirements.py --wheels runtime ops regex testing search hnsw > $(STAMPS)/requirements.txt
	@$(PIP_INSTALL) --requirement $(STAMPS)/requirements.txt
	@touch $@
	@echo "gossamer: the run-time libraries are installed"

.PHONY: wheel
wheel: $(STAMPS)/build-tools
	@rm -rf build/wheel && $(BIN)/python tools/build_wheel.py build/wheel

# mypyc uses one core, so the libraries are installed meanwhile.
$(STAMPS)/installed: $(SOURCES) LICENSE README.md $(WANTED) $(STAMPS)/build-tools
ifndef HAS_BUILD_LOCK # with the lock, a second make decides again whether there is anything left to do
	@$(call locked,build) $(MAKE) --silent HAS_BUILD_LOCK=1 $@
else # the stamp has the time of the start, so that an edit during the build is not taken for installed
	@touch $@.started
	@$(MAKE) --silent $(if $(filter -j%,$(MAKEFLAGS)),,-j2) wheel $(STAMPS)/libraries
	@$(PIP_INSTALL) --no-deps --force-reinstall --no-index build/wheel/*.whl
	@mv $@.started $@
	@$(BIN)/python -c 'import gossamer; from gossamer.base import build; \
		print("gossamer: installed", gossamer.__version__, build.mode())'
endif

$(STAMPS)/test-tools: pyproject.toml | $(STAMPS)/venv
	@echo "gossamer: installing what the tests need into $(VENV)"
	@$(BIN)/python tools/requirements.py test dev ops search hnsw > $(STAMPS)/requirements-test.txt
	@$(PIP_INSTALL) --no-compile --requirement $(STAMPS)/requirements-test.txt
	@touch $@

$(STAMPS)/dist-tools: $(STAMPS)/build-tools
	@$(BIN)/python tools/requirements.py dist > $(STAMPS)/requirements-dist.txt
	@$(PIP_INSTALL) --requirement $(STAMPS)/requirements-dist.txt
	@touch $@

##@ Everyday
.PHONY: help help-all setup up down test test-all check format docs peers clean distclean

list_targets = sed -nE 's/^\#\#@ (.*)/\1:/p; s/^([a-z-]+):.*\#\# (.*)/  make \1\t\2/p' $(firstword $(MAKEFILE_LIST)) | expand -t 28

help: ## list the everyday targets
	@$(list_targets) | sed -n '2,/^[A-Z]/{/^ /p;}'

help-all: ## also list the simulators, fuzzers, campaigns, benchmarks and release steps
	@$(list_targets)

setup: $(STAMPS)/installed ## make .venv with the gossamer command in it, hot modules compiled

# Escaped instead of quoted, so that the shell still expands a ~.
DATA_WORD = $(subst $() ,\ ,$(DATA))
UP = $(BIN)/python tools/up.py --venv $(VENV) --make $(MAKE_COMMAND) --data $(DATA_WORD)

up: $(STAMPS)/venv ## start a server on port 6379 (PORT=...) that keeps its data in ./data (DATA=...); a group: GROUP=3; a cluster: CLUSTER=3 REPLICAS=2 DURABILITY=quorum
ifeq ($(origin GROUP),command line) # some shells export the user's group under this name
	$(if $(CLUSTER),$(error GROUP and CLUSTER cannot be combined))
	@$(UP) --port $(PORT) --group '$(GROUP)'
else ifdef CLUSTER
	@$(UP) --port $(if $(filter file,$(origin PORT)),7000,$(PORT)) \
		--cluster --shards $(CLUSTER) --replicas $(or $(REPLICAS),0) $(if $(DURABILITY),--durability $(DURABILITY))
else ifdef DURABILITY
	$(error DURABILITY needs a cluster, such as CLUSTER=3 REPLICAS=2)
else
	@$(UP) --port $(PORT)
endif

down: ## stop what `make up` started
	@BIN=$(BIN) $(if $(wildcard $(BIN)/python),$(call locked,servers)) tools/down $(PORT) $(DATA_WORD)

test: $(if $(filter interpreted,$(MODE)),$(STAMPS)/libraries,$(STAMPS)/installed) $(STAMPS)/test-tools ## run the quick tests, which need no other program; TESTS=... runs all tests in those files, MODE=interpreted the sources
	@env GOSSAMER_TEST_MODE=$(MODE) $(if $(filter interpreted,$(MODE)),PYTHONPATH="$(CURDIR)/src") \
		$(BIN)/python -m pytest $(WORKERS) $(if $(TIER),--tier $(TIER)) $(TESTS) $(ARGS)

test-all: ## run every test; those that need Redis, Valkey or another absent program are skipped
	@status=0; for tier in quick full timing; do $(MAKE) test TIER=$$tier || status=$$?; done; \
		$(MAKE) test TIER=interpreted MODE=interpreted || status=$$?; exit $$status

CHECKS := check-style check-narrowing check-linux check-darwin check-win32 check-layers
.PHONY: $(CHECKS)
$(CHECKS): $(STAMPS)/libraries $(STAMPS)/test-tools

check: $(CHECKS) ## lint, formatting, strict types, layering, mypyc pitfalls, C warnings

check-style:
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/clang-format --dry-run --Werror $$(find src tests tools -name '*.[ch]')
	$(call biome,check --error-on-warnings)
	$(BIN)/python -m buildtools.check_c

check-linux check-darwin check-win32: check-%:
	MYPYPATH=tools $(BIN)/mypy --cache-dir $(MYPY_CACHE)/$* --platform $* src/gossamer $(if $(filter linux,$*),buildtools tools/up.py tools/interpreted_server.py)

# -B: a test that runs meanwhile may be copying src.
check-layers:
	PYTHONPATH="$(CURDIR)/src" $(BIN)/python -B -m pytest -q tests/test_layers.py tests/test_dialect.py

check-narrowing:
	PYTHONPATH="$(CURDIR)/src" MYPY_CACHE=$(MYPY_CACHE) $(BIN)/python -B -m pytest -q tests/check_narrowing.py

format: $(STAMPS)/test-tools ## format the Python, the C and the JavaScript, and apply safe lint fixes
	$(BIN)/ruff format .
	$(BIN)/ruff check --fix .
	$(BIN)/clang-format -i $$(find src tests tools -name '*.[ch]')
	$(call biome,check --write)

docs: $(STAMPS)/test-tools ## build the manual as a searchable site in build/site
	$(BIN)/zensical build --clean --strict

peers: $(STAMPS)/venv ## install the Redis and Valkey releases, two S3 servers, nginx and Helm for the tests; needs micromamba
	@tools/install-peers
	@$(BIN)/python tools/requirements.py peers > $(STAMPS)/requirements-peers.txt
	@$(PIP_INSTALL) --no-compile --requirement $(STAMPS)/requirements-peers.txt

clean: ## remove what was built; .venv, data and the build's cache stay
	rm -rf build dist .pytest_cache .ruff_cache .mypy_cache .hypothesis src/*.egg-info
	rm -f $(STAMPS)/installed
	find src tests tools buildtools -name __pycache__ -type d -prune -exec rm -rf {} +

distclean: clean ## remove .venv too
	rm -rf $(VENV)

##@ Simulators
.PHONY: crash replication quorum-simulator sentinels clusters shards scale

crash: setup $(STAMPS)/test-tools ## load every state that a power failure can leave, fail every file operation; STATES=... ARGS="--seed 1"
	@PYTHONHASHSEED=0 PYTHONPATH=tests $(BIN)/python -m sim.disk.crash_campaign --states $(STATES) $(ARGS)

replication: setup $(STAMPS)/test-tools ## simulate replication under faults, and catch its mutants; SEEDS=... ARGS="--seed 17"
	@PYTHONHASHSEED=0 PYTHONPATH=$(if $(ARGS),src:)tests $(BIN)/python -m sim.replication.campaign --seeds $(SEEDS) $(or $(ARGS),--sound-only)
	@$(if $(ARGS),:,PYTHONHASHSEED=0 PYTHONPATH=src:tests $(BIN)/python -m sim.replication.campaign --mutants)

quorum-simulator: setup $(STAMPS)/test-tools ## simulate durability quorum under faults, and catch its mutants; SEEDS=... ARGS="--seed 17"
	@PYTHONHASHSEED=0 PYTHONPATH=src:tests $(BIN)/python -m sim.quorum.campaign --seeds $(if $(filter file,$(origin SEEDS)),20000,$(SEEDS)) $(ARGS)

sentinels: setup $(STAMPS)/test-tools ## simulate Sentinels under faults, and catch their mutants; SEEDS=... ARGS="--seed 17"
	@PYTHONPATH=tests $(BIN)/python -m sim.sentinel.campaign --seeds $(SEEDS) $(ARGS)

clusters: setup $(STAMPS)/test-tools ## simulate clusters under faults, and catch their mutants; SEEDS=... ARGS="--seed 17"
	@PYTHONHASHSEED=0 PYTHONPATH=src:tests $(BIN)/python -m sim.compiled sim.cluster.campaign --seeds $(if $(filter file,$(origin SEEDS)),10000,$(SEEDS)) $(ARGS)
	@$(if $(ARGS),:,PYTHONHASHSEED=0 PYTHONPATH=src:tests $(BIN)/python -m sim.cluster.mutants)
	@$(if $(ARGS),:,PYTHONHASHSEED=0 PYTHONPATH=tests $(BIN)/python -m sim.cluster.migrations)
	@$(if $(ARGS),:,PYTHONHASHSEED=0 PYTHONPATH=src:tests $(BIN)/python -m sim.cluster.migrations --atomic)

shards: setup $(STAMPS)/test-tools ## search and time series on several shards beside one server, while slots move and primaries die; ARGS="--seed 17 --runs 1"
	@PYTHONHASHSEED=0 PYTHONPATH=tests $(BIN)/python -m campaigns.shards.run $(ARGS)

scale: setup $(STAMPS)/test-tools ## simulate clusters of 200 and 2,000 nodes that lose many primaries at once; ARGS="--shards 100 --killed 10"
	@PYTHONPATH=src:tests $(BIN)/python -m sim.compiled sim.cluster.scale_runs $(ARGS)

##@ Fuzzers
.PHONY: fuzz fuzz-c fuzz-json fuzz-search packets payloads hostile

fuzz: setup $(STAMPS)/test-tools ## a million damaged and split inputs for the request parser; INPUTS=... ARGS="--seed 1"
	@PYTHONPATH=tests $(BIN)/python -m fuzz.parser_fuzz --inputs $(INPUTS) $(ARGS)

fuzz-search: setup $(STAMPS)/test-tools ## a million damaged search queries; INPUTS=... ARGS="--seed 1"
	@PYTHONPATH=tests $(BIN)/python -m fuzz.query_fuzz --inputs $(INPUTS) $(ARGS)

fuzz-json: setup $(STAMPS)/test-tools ## a million damaged JSON documents and paths; INPUTS=... ARGS="--seed 1"
	@PYTHONPATH=tests $(BIN)/python -m fuzz.json_fuzz --inputs $(INPUTS) $(ARGS)

fuzz-c: $(STAMPS)/libraries $(STAMPS)/test-tools ## the Lua codecs, vector kernels and socket calls beside their definitions, under AddressSanitizer; RUNS=... SEED=...
	@echo "seed $(SEED)"; FUZZ_ROUNDS=$(or $(RUNS),100000) FUZZ_SEED=$(SEED) PYTHON=$(BIN)/python tools/asan --without-mypyc -q \
		tests/engine/test_lua_codecs.py tests/engine/test_lua_bridge.py tests/base/test_simd.py \
		tests/server/test_socket_calls.py $(ARGS)

packets: setup $(STAMPS)/test-tools ## send a million damaged packets to a node of a cluster; INPUTS=... ARGS="--seed 1"
	@PYTHONHASHSEED=0 PYTHONPATH=tests $(BIN)/python -m fuzz.bus_fuzz --inputs $(INPUTS) $(ARGS)

payloads: setup $(STAMPS)/test-tools ## restore a million damaged payloads and libraries, use those accepted; INPUTS=... ARGS="--seed 1"
	@PYTHONPATH=tests $(BIN)/python -m fuzz.payload_fuzz --inputs $(INPUTS) $(ARGS)

hostile: setup $(STAMPS)/test-tools ## be a hostile primary to real replicas, in every repl-diskless-load mode; INPUTS=... ARGS="--seed 1"
	@PYTHONPATH=tests $(BIN)/python -m fuzz.hostile_campaign --inputs $(if $(filter file,$(origin INPUTS)),100000,$(INPUTS)) $(ARGS)

##@ Comparisons with Redis and Valkey
.PHONY: conformance campaign states conversions shells

conformance: setup $(STAMPS)/test-tools ## compare every command group with the real servers, regenerate docs/reference/compatibility.md; SEQUENCES=...
	@PYTHONPATH=tests $(BIN)/python -m conformance.report --sequences $(SEQUENCES) \
		--write docs/reference/compatibility.md $(ARGS)
	@PYTHONPATH=tests $(BIN)/python -m conformance.command_page

# Some systems export the host's name as NAME.
campaign_name := $(if $(filter command line,$(origin NAME)),$(NAME))
campaign: $(if $(campaign_name),$(STAMPS)/venv,setup $(STAMPS)/test-tools) ## long random comparison with the real servers, every cut of an AOF; EXAMPLES=... ARGS="-k zsets"; NAME=... runs another campaign, NAME=list lists them
ifneq ($(campaign_name),)
	@PYTHONPATH=tests $(BIN)/python -m campaigns.catalog '$(campaign_name)'
else
	@GOSSAMER_EXAMPLES=$(EXAMPLES) $(BIN)/python -m pytest -q -s tests/conformance \
		tests/persistence/test_aof_damage.py tests/cluster/test_commands.py tests/cluster/test_captured_packets.py $(ARGS)
endif

# A campaign that has no target of its own (tests/campaigns/catalog.py).
program-%: setup $(STAMPS)/test-tools
	@PYTHONHASHSEED=0 PYTHONPATH=tests $(BIN)/python -m $* $(ARGS)

states: setup $(STAMPS)/test-tools ## every client state with every event that ends it, beside a real server; ARGS="--peer valkey-server"
	@PYTHONPATH=tests $(BIN)/python -m campaigns.states $(ARGS)

conversions: setup $(STAMPS)/test-tools ## convert 1,000 random data sets from each real server to all others by `gossamer rdb convert`; ARGS="--sets 50"
	@PYTHONPATH=tests $(BIN)/python -m campaigns.conversions $(ARGS)

shells: setup $(STAMPS)/test-tools ## 600 requests in every output format through gossamer cli, redis-cli and valkey-cli; ARGS="--program redis-cli"
	@PYTHONPATH=tests $(BIN)/python -m campaigns.shells $(ARGS)

##@ Campaigns on real processes
.PHONY: toolbox transfers embedded kill memory-limit chaos partitions quorum queues maintenance pods kubernetes drop-in

toolbox: setup $(STAMPS)/test-tools ## 500 rounds of backups, restores, copies and reshards on real servers; ARGS="--seeds 0-49 --results FILE"
	@PYTHONPATH=tests $(BIN)/python -m campaigns.toolbox.run $(ARGS)

transfers: setup $(STAMPS)/test-tools ## a backup and a restore of five minutes each, through a throttled local S3 server
	@PYTHONPATH=tests $(BIN)/python -m campaigns.slow_transfers $(ARGS)

embedded: setup $(STAMPS)/test-tools ## kill the openers and the server of gossamer.open(), look for acknowledged writes; ARGS="--rounds 20"
	@PYTHONPATH=tests $(BIN)/python -m campaigns.embedded_kills $(ARGS)

kill: setup $(STAMPS)/test-tools ## kill -9 a server under load, look for acknowledged writes; CYCLES=... ARGS="--seed 1"
	@PYTHONPATH=tests $(BIN)/python -m campaigns.kill_cycles --cycles $(CYCLES) $(ARGS)

memory-limit: setup $(STAMPS)/test-tools ## saves, rewrites and a full sync at 75% of a memory limit, under overwrites; needs root; ARGS="--megabytes 4096"
	@PYTHONPATH=tests $(BIN)/python -m campaigns.memory_limit $(ARGS)

chaos: setup $(STAMPS)/test-tools ## trees of Gossamer, Redis and Valkey under load, cuts and kills; RUNS=... SECONDS=... PARALLEL=... ARGS="--seed 1"
	@PYTHONPATH=tests $(BIN)/python -m campaigns.chaos --runs $(or $(RUNS),100) --seconds $(SECONDS) --parallel $(PARALLEL) $(ARGS)

partitions: setup $(STAMPS)/test-tools ## cut real networks between nodes or Sentinels, servers and clients, beside Redis; RUNS=... ARGS="--seed 7"
	@PYTHONPATH=tests $(BIN)/python -m campaigns.partitions --runs $(or $(RUNS),5) --parallel $(PARALLEL) $(ARGS)

quorum: setup $(STAMPS)/test-tools ## faults on `durability quorum` under Cluster, Sentinel and group-members, with a history checker; RUNS=300 faults each, ARGS="--mode async"
	@PYTHONPATH=tests $(BIN)/python -m campaigns.quorum.run --faults $(or $(RUNS),300) --parallel $(PARALLEL) $(ARGS)

queues: setup $(STAMPS)/test-tools ## RQ, Celery and BullMQ behind nginx while a group's primary is killed; RUNS=20 kills each, ARGS="--library rq"
	@tools/install-peers nginx
	@PYTHONPATH=tests $(BIN)/python -m campaigns.queues.run --kills $(or $(RUNS),20) $(ARGS)

maintenance: setup $(STAMPS)/test-tools ## upgrade, restart and replace a group's members and rotate its password, under writes; needs haproxy and npm; ARGS="--job restart --megabytes 10"
	@PYTHONPATH=tests $(BIN)/python -m campaigns.maintenance.run $(ARGS)

pods: setup $(STAMPS)/test-tools ## pods without Kubernetes: servers that come and go behind a DNS name; RUNS=... ARGS="--seed 7"
	@PYTHONPATH=tests $(BIN)/python -m campaigns.pods --runs $(or $(RUNS),50) --parallel $(PARALLEL) $(ARGS)

kubernetes: setup $(STAMPS)/test-tools ## the image and the chart on three real Kubernetes nodes, under a writing client; ARGS="--variants sentinel"
	@PYTHONPATH=tests $(BIN)/python -m campaigns.kubernetes.run $(ARGS)

drop-in: setup $(STAMPS)/test-tools ## switch compose files under podman, and Debian's unit under systemd, to Gossamer and back; needs make peers; ARGS="--wheel FILE --only shell"
	@PYTHONPATH=tests $(BIN)/python -m campaigns.drop_in.run $(ARGS)

##@ Benchmarks
.PHONY: bench bench-browse bench-modules bench-embedded kit failovers reshards moves cluster-costs cluster-figures scaling slopes

bench: setup $(STAMPS)/test-tools ## speed, memory, restart and recovery times beside Redis and Valkey, about an hour; ARGS="--rows sessions" narrows it
	@if command -v micromamba >/dev/null; then tools/install-peers etcd; fi
	@PYTHONPATH=tests $(BIN)/python -m bench $(ARGS)

bench-browse: setup $(STAMPS)/test-tools ## gossamer browse on five million keys: time to the first rows, slowest command, memory; ARGS="--keys 200000"
	@PYTHONPATH=tests $(BIN)/python -m bench.browse $(ARGS)

bench-modules: setup $(STAMPS)/test-tools ## the built-in modules beside Redis Stack (GOSSAMER_STACK_MODULES), and on three shards, about 8 minutes; ARGS="shards --sizes 20000"
	@PYTHONPATH=tests $(BIN)/python -m bench.modules $(ARGS)

kit: setup $(STAMPS)/test-tools ## measure the test kit beside fakeredis and redis-server; ARGS="--failovers 100"
	@PYTHONPATH=tests $(BIN)/python -m bench.kit_times $(ARGS)

bench-embedded: setup $(STAMPS)/test-tools ## measure gossamer.open() beside diskcache
	@PYTHONPATH=tests $(BIN)/python -m bench.embedded_times

failovers: setup $(STAMPS)/test-tools ## time failovers of our Sentinels and of redis-sentinel side by side; RUNS=... ARGS="--server valkey-server"
	@PYTHONPATH=tests $(BIN)/python -m bench.failover_times --runs $(or $(RUNS),20) $(ARGS)

reshards: setup $(STAMPS)/test-tools ## time a reshard beside valkey-cli, and its effect on client latency; ARGS="--server valkey-server-9"
	@PYTHONPATH=tests $(BIN)/python -m bench.reshard_times $(ARGS)

moves: setup $(STAMPS)/test-tools ## move a cluster to Valkey and back while clients write; ARGS="--megabytes 1000"
	@PYTHONPATH=tests $(BIN)/python -m bench.move_times $(ARGS)

cluster-costs: setup $(STAMPS)/test-tools ## measure what Cluster costs a server, a command and a key; ARGS="--only commands,memory"
	@PYTHONPATH=tests $(BIN)/python -m bench.cluster_costs $(ARGS)

cluster-figures: setup $(STAMPS)/test-tools ## measure failovers, migrations and partitions of clusters beside Redis and Valkey; RUNS=... ARGS="--only 26,28"
	@PYTHONPATH=tests $(BIN)/python -m bench.cluster_figures --runs $(or $(RUNS),100) $(ARGS)

scaling: setup $(STAMPS)/test-tools ## measure every command at N and 4N, print what grows faster than on redis-server; ARGS="--only zadd"
	@PYTHONPATH=tests $(BIN)/python -m scaling $(ARGS)

slopes: setup $(STAMPS)/test-tools ## memory over a thousand rounds of each operation that creates and frees objects; ARGS="--only watches"
	@PYTHONPATH=tests $(BIN)/python -m scaling.slopes $(ARGS)

##@ Before a release
.PHONY: dist platforms installs versions lower-bounds test-interpreted asan coverage screenshots proof

dist: $(STAMPS)/dist-tools ## build the source archive, the plain wheel and a compiled manylinux wheel in dist/; needs micromamba
	@$(BIN)/python -m buildtools.dist $(ARGS)

platforms: setup $(STAMPS)/test-tools $(STAMPS)/dist-tools ## install and try the wheels; run on Arm (qemu) and Windows (Wine); build for macOS; ARGS="--only arm"
	@PYTHONPATH=tests:. $(BIN)/python -m campaigns.platforms.run $(ARGS)

installs: install-wheel install-commit ## install the wheel and the last commit outside the checkout; run a server, a backup and a fixture from each

.PHONY: install-wheel install-commit
install-wheel: setup
	@tools/try-install $(BIN)/python "$$(echo $(CURDIR)/build/wheel/*.whl)[ops,testing]"

# pip makes a partial clone. If its source is shallow, git 2.39 then starts processes without end.
install-commit: $(STAMPS)/venv
	@if [ ! -e .git ]; then echo "gossamer: this is no clone, so there is no commit to install"; \
	elif [ "$$(git rev-parse --is-shallow-repository)" = true ]; then \
		echo "gossamer: pip cannot install from a shallow clone; run: git fetch --unshallow" >&2; exit 1; \
	else GOSSAMER_COMPILE=0 tools/try-install $(BIN)/python "gossamer[ops,testing] @ git+file://localhost$(CURDIR)"; fi

versions: $(STAMPS)/venv ## test the kit with old and new Python, redis-py, valkey-py and pytest, and scripts on Lua 5.1; ARGS="oldest"
	@$(BIN)/python tools/try_versions.py $(ARGS)

lower-bounds: $(STAMPS)/venv ## install the oldest allowed version of every dependency, and test each feature that uses it; needs micromamba
	@tools/install-peers seaweedfs
	@$(BIN)/python tools/try_lower_bounds.py

test-interpreted: setup ## repeat the tests from the sources, as on a machine without a C compiler, Redis or Valkey
	@for tier in quick full timing; do tools/without-peers $(MAKE) test TIER=$$tier MODE=interpreted; done

asan: JOBS = $(if $(filter file,$(origin TESTS)),6,0)
asan: $(STAMPS)/libraries $(STAMPS)/test-tools ## run the suite under AddressSanitizer (Linux, GCC); TESTS=... ARGS=... narrow it
	@export PYTHON=$(BIN)/python; status=0; \
		tools/asan $(WORKERS) $(if $(TIER),-m 'not peers and not timing') $(TESTS) $(ARGS) || status=$$?; \
		$(if $(TIER),tools/asan --tier timing $(TESTS) $(ARGS) || test $$? = 5 || status=1;) exit $$status

# The probe needs Python 3.14, whatever .venv has. Like `asan`, the whole suite has its timing tier last and alone.
coverage: TIER =
coverage: VENV_314 = build/venv-3.14
coverage: PYTHON_314 = $(or $(PYTHON),python3.14)
coverage: THEN_TIMING = $(if $(TIER),,$(filter file,$(origin TESTS)))
coverage: ## measure the branch coverage of the sources; needs python3.14 (PYTHON=...); TIER=... or TESTS=... narrows it, APPEND=1 adds to the last run
	@test -e $(VENV_314)/.stamps/venv || $(PYTHON_314) -c 'import sys; sys.exit(sys.version_info < (3, 14))' || \
		{ echo "gossamer: measuring coverage needs Python 3.14: make coverage PYTHON=/path/to/python3.14" >&2; exit 1; }
	@$(MAKE) --silent VENV=$(VENV_314) PYTHON=$(PYTHON_314) $(VENV_314)/.stamps/libraries $(VENV_314)/.stamps/test-tools
	@export PYTHON=$(VENV_314)/bin/python; status=0; \
		tools/coverage $(if $(APPEND),--append) $(if $(THEN_TIMING),--no-report -m 'not timing') \
			$(WORKERS) $(if $(TIER),--tier $(TIER)) $(TESTS) $(ARGS) || status=$$?; \
		$(if $(THEN_TIMING),tools/coverage --append --tier timing $(TESTS) $(ARGS) || test $$? = 5 || status=1;) exit $$status

screenshots: setup $(STAMPS)/test-tools ## take the pictures of the monitor and the data browser in docs/images; needs chromium, redis-server, valkey-server
	@PYTHONPATH=tests $(BIN)/python -m support.web.screenshots $(ARGS)
	@PYTHONPATH=tests $(BIN)/python -m support.web.browse_screenshots

proof: setup $(STAMPS)/test-tools ## every simulator, fuzzer, campaign and benchmark at full size on one commit, some hours; ARGS="--only chaos,pods"; resumable
	@PYTHONPATH=tests $(BIN)/python -m campaigns.proof $(ARGS)
