# `make` lists the everyday targets, and `make help-all` all of them.
#
# Every step leaves a stamp in .venv/.stamps and runs again only when what it depends on has changed.

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
MAKEFLAGS += --no-builtin-rules --no-print-directory

# Which Python makes .venv; by default that of .python-version, or else a newer one.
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
# small or full. It chooses only how many cases and rounds run. Tests are small, as in CI; campaigns are full.
SIZE :=
# Tests use 0, as in CI; campaigns at full size draw a new one.
SEED :=
MINUTES :=
ARGS ?=
TEST_SIZE = --size $(or $(SIZE),small)
# The simulators' recorded histories replay only with the hash seed that their campaigns use.
TEST_SEED = GOSSAMER_TEST_SEED=$(or $(SEED),$(GOSSAMER_TEST_SEED),0) PYTHONHASHSEED=0
# Lints and formats the JavaScript (biome.json).
biome = $(if $(CI)$(shell command -v npx),npx --yes @biomejs/biome@2.6.13 $(1),@echo "gossamer: skipping the JavaScript, which needs npm")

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

$(STAMPS)/venv: .python-version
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

help-all: ## also list the targets for campaigns and releases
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
	@env GOSSAMER_TEST_MODE=$(MODE) $(TEST_SEED) $(if $(filter interpreted,$(MODE)),PYTHONPATH="$(CURDIR)/src") \
		$(BIN)/python -m pytest $(WORKERS) $(if $(TIER),--tier $(TIER)) $(TEST_SIZE) $(TESTS) $(ARGS)

test-all: ## run every case of every test; those that need Redis, Valkey or another absent program are skipped
	@status=0; for tier in quick full timing; do $(MAKE) test TIER=$$tier SIZE=$(or $(SIZE),full) || status=$$?; done; \
		$(MAKE) test TIER=interpreted MODE=interpreted SIZE=$(or $(SIZE),full) || status=$$?; exit $$status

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

##@ Campaigns and releases
.PHONY: campaign proof dist coverage screenshots

CAMPAIGN = PYTHONPATH=tests $(BIN)/python -m campaigns.start
# Some systems export the host's name as NAME.
campaign_name := $(if $(filter command line,$(origin NAME)),$(NAME))
include tools/former-targets.mk

campaign: $(if $(filter list names,$(campaign_name)),$(STAMPS)/venv,$(if $(former_target),,setup $(STAMPS)/test-tools)) ## run the simulator, fuzzer, fault campaign or benchmark NAME=...; NAME=list lists them; SIZE=small, SEED=... or ARGS=...
ifneq ($(former_target),)
	@$(MAKE) $(former_target)
else
	@$(CAMPAIGN) $(if $(SIZE),--size $(SIZE)) $(if $(SEED),--seed $(SEED)) '$(campaign_name)' $(ARGS)
endif

proof: setup $(STAMPS)/test-tools ## run the campaigns that this release has not passed yet, and record them; MINUTES=... ARGS="--only chaos,cluster"
	@PYTHONPATH=tests $(BIN)/python -m campaigns.proof $(if $(MINUTES),--minutes $(MINUTES)) $(ARGS)

dist: $(STAMPS)/dist-tools ## build the source archive, the plain wheel and a compiled manylinux wheel in dist/; needs micromamba
	@$(BIN)/python -m buildtools.dist $(ARGS)

# Like `asan`, the whole suite has its timing tier last and alone.
coverage: TIER =
coverage: THEN_TIMING = $(if $(TIER),,$(filter file,$(origin TESTS)))
coverage: $(STAMPS)/libraries $(STAMPS)/test-tools ## measure the branch coverage of the sources; TIER=... or TESTS=... narrows it, APPEND=1 adds to the last run
	@export PYTHON=$(BIN)/python; status=0; \
		tools/coverage $(if $(APPEND),--append) $(if $(THEN_TIMING),--no-report -m 'not timing') \
			$(WORKERS) $(if $(TIER),--tier $(TIER)) $(TESTS) $(ARGS) || status=$$?; \
		$(if $(THEN_TIMING),tools/coverage --append --tier timing $(TESTS) $(ARGS) || test $$? = 5 || status=1;) exit $$status

screenshots: setup $(STAMPS)/test-tools ## take the pictures of the monitor and the data browser in docs/images; needs chromium, redis-server, valkey-server
	@PYTHONPATH=tests $(BIN)/python -m support.web.screenshots $(ARGS)
	@PYTHONPATH=tests $(BIN)/python -m support.web.browse_screenshots

# The programs of the campaigns that have these names (tests/campaigns/catalog.py).
.PHONY: fuzz-c installs install-wheel install-commit versions lower-bounds test-interpreted asan

fuzz-c: $(STAMPS)/libraries $(STAMPS)/test-tools
	@seed=$(or $(SEED),$$(date +%s)); echo "seed $$seed"; \
		FUZZ_ROUNDS=$(or $(RUNS),100000) FUZZ_SEED=$$seed PYTHON=$(BIN)/python tools/asan --without-mypyc -q --size full \
		tests/engine/test_lua_codecs.py tests/engine/test_lua_bridge.py tests/base/test_simd.py \
		tests/server/test_socket_calls.py $(ARGS)

installs: install-wheel install-commit

install-wheel: setup
	@tools/try-install $(BIN)/python "$$(echo $(CURDIR)/build/wheel/*.whl)[ops,testing]"

# pip makes a partial clone. If its source is shallow, git 2.39 then starts processes without end.
install-commit: $(STAMPS)/venv
	@if [ ! -e .git ]; then echo "gossamer: this is no clone, so there is no commit to install"; \
	elif [ "$$(git rev-parse --is-shallow-repository)" = true ]; then \
		echo "gossamer: pip cannot install from a shallow clone; run: git fetch --unshallow" >&2; exit 1; \
	else GOSSAMER_COMPILE=0 tools/try-install $(BIN)/python "gossamer[ops,testing] @ git+file://localhost$(CURDIR)"; fi

versions: $(STAMPS)/venv
	@$(BIN)/python tools/try_versions.py $(ARGS)

lower-bounds: $(STAMPS)/venv
	@$(BIN)/python tools/try_lower_bounds.py

test-interpreted: setup
	@for tier in $(call given,TIER,quick full timing); do tools/without-peers $(MAKE) test TIER=$$tier MODE=interpreted SIZE=$(or $(SIZE),full); done

# With any TIER, as by default, it runs all tiers, and the timing tier last and alone.
asan: JOBS = $(if $(filter file,$(origin TESTS)),6,0)
asan: $(STAMPS)/libraries $(STAMPS)/test-tools
	@export PYTHON=$(BIN)/python $(TEST_SEED); status=0; \
		tools/asan $(WORKERS) $(if $(TIER),-m 'not peers and not timing') $(if $(SIZE),$(TEST_SIZE)) $(TESTS) $(ARGS) || status=$$?; \
		$(if $(TIER),tools/asan --tier timing $(if $(SIZE),$(TEST_SIZE)) $(TESTS) $(ARGS) || test $$? = 5 || status=1;) exit $$status
