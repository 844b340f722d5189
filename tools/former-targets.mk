# The targets that started campaigns before `make campaign NAME=...`. They keep working, with their variables
# (docs/stability.md), but are not listed. A new campaign gets no target: it is a row of tests/campaigns/catalog.py.

INPUTS ?= 1000000
EXAMPLES ?= 1000
STATES ?= 100000
CYCLES ?= 200
RUNS ?=
SECONDS ?= 20
PARALLEL ?= 2
SEQUENCES ?= 300
SEEDS ?= 5000
FORMER_VARIABLES := INPUTS EXAMPLES STATES CYCLES RUNS SECONDS PARALLEL SEQUENCES SEEDS TESTS TIER JOBS

# $(call given,VARIABLE,DEFAULT) is for a target whose default differs from the one above.
given = $(if $(filter file,$(origin $(1))),$(2),$($(1)))
# Runs the campaign's program once, also if it gets no arguments.
once = $(CAMPAIGN) --once
without_args = $(if $(ARGS),:,$(once) $(1))

# These are now parts of other campaigns.
MERGED := fuzz-search fuzz-json packets payloads embedded queues clients
# These have the name of their campaign.
KEPT := crash replication quorum-simulator sentinels clusters shards scale fuzz hostile conformance states conversions \
	shells toolbox transfers kill memory-limit chaos partitions quorum maintenance pods kubernetes drop-in platforms \
	bench bench-browse bench-modules bench-embedded kit failovers reshards moves cluster-costs cluster-figures scaling slopes
.PHONY: $(MERGED) $(KEPT)
$(MERGED) $(KEPT): setup $(STAMPS)/test-tools

crash:
	@$(once) crash --states $(STATES) $(ARGS)
replication:
	@$(once) replication $(if $(ARGS),mutants,histories) --seeds $(SEEDS) $(ARGS)
	@$(call without_args,replication mutants --mutants)
quorum-simulator:
	@$(once) quorum-simulator --seeds $(call given,SEEDS,20000) $(ARGS)
sentinels:
	@$(once) sentinels --seeds $(SEEDS) $(ARGS)
clusters:
	@$(once) clusters histories --seeds $(call given,SEEDS,10000) $(ARGS)
	@$(call without_args,clusters mutants)
	@$(call without_args,clusters migrations)
	@$(call without_args,clusters migrations --atomic)
fuzz:
	@$(once) fuzz requests --inputs $(INPUTS) $(ARGS)
fuzz-search:
	@$(once) fuzz search --inputs $(INPUTS) $(ARGS)
fuzz-json:
	@$(once) fuzz json --inputs $(INPUTS) $(ARGS)
packets:
	@$(once) fuzz packets --inputs $(INPUTS) $(ARGS)
payloads:
	@$(once) fuzz payloads --inputs $(INPUTS) $(ARGS)
hostile:
	@$(once) hostile --inputs $(call given,INPUTS,100000) $(ARGS)
conformance:
	@$(once) conformance sequences --sequences $(SEQUENCES) --write docs/reference/compatibility.md $(ARGS)
	@$(once) conformance command-page
kill:
	@$(once) kill server --cycles $(CYCLES) $(ARGS)
embedded:
	@$(once) kill embedded $(ARGS)
chaos:
	@$(once) chaos --runs $(or $(RUNS),100) --seconds $(SECONDS) --parallel $(PARALLEL) $(ARGS)
partitions:
	@$(once) partitions --runs $(or $(RUNS),5) --parallel $(PARALLEL) $(ARGS)
quorum:
	@$(once) quorum --faults $(or $(RUNS),300) --parallel $(PARALLEL) $(ARGS)
queues:
	@$(once) maintenance queues --kills $(or $(RUNS),20) $(ARGS)
clients:
	@$(once) maintenance clients $(ARGS)
pods:
	@$(once) pods --runs $(or $(RUNS),50) --parallel $(PARALLEL) $(ARGS)
failovers:
	@$(once) failovers --runs $(or $(RUNS),20) $(ARGS)
cluster-figures:
	@$(once) cluster-figures --runs $(or $(RUNS),100) $(ARGS)
shards scale states conversions shells toolbox transfers memory-limit maintenance kubernetes drop-in platforms \
bench bench-browse bench-modules bench-embedded kit reshards moves cluster-costs scaling slopes:
	@$(once) $@ $(ARGS)

# `make campaign` without a name.
.PHONY: random-comparison
random-comparison: setup $(STAMPS)/test-tools
	@GOSSAMER_EXAMPLES=$(EXAMPLES) $(BIN)/python -m pytest -q -s --size full tests/conformance \
		tests/persistence/test_aof_damage.py tests/cluster/test_commands.py tests/cluster/test_captured_packets.py $(ARGS)

# The target that `make campaign` must run instead of the catalog's row, if its name or a variable is a former one.
has_former_variable := $(findstring command line,$(foreach each,$(FORMER_VARIABLES),$(origin $(each))))
former_target := $(strip $(if $(filter-out campaign,$(campaign_name)),$(filter $(campaign_name),$(MERGED) proof dist coverage screenshots \
	$(if $(has_former_variable),$(KEPT) fuzz-c asan test-interpreted)),random-comparison))
