# Everything a person does with this tree. Each target sets up what it needs; a second run sets up nothing.
#
#   PYTHON=...        the interpreter to build .venv with (3.11 or newer)
#   ARGS="..."        more arguments for the command behind a target: make demo ARGS=--help
#   TEST_JOBS=N       test processes side by side; of three or more the last only computes (0: one, in the foreground)
#   PYTEST_ARGS="..." more arguments for pytest: make test PYTEST_ARGS="tests/node/core -k quorum"

SHELL := /bin/bash
.DEFAULT_GOAL := help

BIN := .venv/bin
IMAGE ?= hvcluster:dev
TEST_JOBS ?= 4
PYTEST_ARGS ?=
ARGS ?=
export PYTHON
# Labs and tests start hundreds of processes, and each would compile our modules again.
unexport PYTHONDONTWRITEBYTECODE

.PHONY: help
help: ## Show this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / {printf "  make %-16s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

.PHONY: setup setup-console setup-dev
setup: ## Make .venv ready to run hvcluster
	@tools/setup.sh run

setup-console: ## Make .venv ready to run hvcluster with its console
	@tools/setup.sh console

setup-dev: ## Make .venv ready to test and change hvcluster
	@tools/setup.sh dev

.PHONY: demo
demo: $(if $(findstring --console,$(ARGS)),setup-console,setup) ## Watch a VM survive the kill of its host: or kill it yourself, with ARGS=--console
	@$(BIN)/hvc demo $(ARGS)

.PHONY: console
console: setup-console ## Show the lab that runs in the browser: make console ARGS=--open
	@$(BIN)/hvc console $(ARGS)

.PHONY: sim
sim: setup ## Run the cores in the simulator: make sim ARGS="explore --seeds 100"
	@$(BIN)/hvc sim $(ARGS)

.PHONY: campaign
campaign: setup ## 20,000 seeds, another lab for each; goes on where it stopped
	@$(BIN)/hvc sim explore --random-lab --minutes 3 --seeds 20000 --journal campaign.jsonl $(ARGS)

.PHONY: study
study: setup-dev ## Run the worked example of docs/how-to/studies.md again: its tables and its plot
	@$(BIN)/hvc study run examples/studies/two-three-four.toml --plot docs/how-to/studies.svg --into docs/how-to/studies.md $(ARGS)

.PHONY: comparison
comparison: setup-dev ## Play the comparison of docs/explanation/guest-clusters.md again: its tables and its picture
	@$(BIN)/hvc study compare --expect examples/studies/compare.toml --rates examples/studies/faults.toml \
		--plot docs/explanation/guest-clusters.svg --into docs/explanation/guest-clusters.md $(ARGS)

.PHONY: test
test: setup-dev ## Run every check and every test
	$(BIN)/python -m pytest -n $(TEST_JOBS) $(PYTEST_ARGS)

.PHONY: test-all
test-all: setup-dev ## The same without samples: every story on processes, more histories, larger searches (an hour)
	HVC_TESTS=all $(BIN)/python -m pytest -n $(TEST_JOBS) $(PYTEST_ARGS)

.PHONY: stories
stories: setup-dev ## Tell every story of examples/scenarios/, and every demo, on real processes
	HVC_TESTS=all $(BIN)/python -m pytest tests/orchestrator/scenario/test_scenarios.py tests/orchestrator/test_demos.py $(PYTEST_ARGS)

.PHONY: iscsi-conformance
iscsi-conformance: setup ## Run libiscsi's conformance suite against the array
	@$(BIN)/python tools/iscsi_conformance.py $(ARGS)

.PHONY: iscsi-kills fuzz-iscsi
iscsi-kills: setup-dev ## Kill the array 50 times while initiators write to it; nothing acknowledged may be lost
	@$(BIN)/python -m tools.iscsi_kills $(ARGS)

fuzz-iscsi: setup-dev ## Fuzz the array's iSCSI connections and CDBs for 10 minutes: make fuzz-iscsi ARGS="--minutes 60"
	@$(BIN)/python -c 'import atheris' 2>/dev/null || $(BIN)/python -m pip install -qq --no-deps 'atheris>=3,<4'
	@nice -n 19 $(BIN)/python -m tools.fuzz_iscsi $(ARGS)

.PHONY: soak
soak: setup-console ## Drive a lab with curl and wrk for 10 minutes while nodes flap; nothing may leak: ARGS=--help
	@$(BIN)/python -m tools.soak $(ARGS)

.PHONY: docker-test docker-chaos
docker-test: setup-dev ## Run the tests that need a Docker engine
	$(BIN)/python -m pytest tests/docker $(PYTEST_ARGS)

docker-chaos: setup ## Break random containers of the compose project for 30 minutes: make docker-chaos ARGS=--help
	@$(BIN)/python -m tools.docker_chaos $(ARGS)

.PHONY: check
check: lint ## For every save: style, types, contracts, and the tests of cores and codecs
	$(BIN)/python -m pytest -n 2 tests/repo tests/model tests/node/{core,iscsi} tests/san/{core,scsi,iscsi} \
		tests/runtime/test_*.py $(PYTEST_ARGS)

.PHONY: lint
lint: setup-dev ## Check style, types and import contracts
	$(BIN)/ruff check .
	$(BIN)/ruff format --check --quiet .
	$(BIN)/mypy
	$(BIN)/lint-imports --no-logo

.PHONY: format
format: setup-dev ## Put all hand-written Python into the house style
	$(BIN)/ruff check --fix-only --quiet .
	$(BIN)/ruff format .

.PHONY: proto
proto: setup-dev ## Write the generated code again from protos/hvcluster/v1/*.proto
	$(BIN)/python protos/generate.py

.PHONY: client
client: setup-dev ## Write the calls and actions of clients/python/ again, from the HTTP API
	$(BIN)/python -m tools.client

.PHONY: cmdlets
cmdlets: setup-dev ## Write the table of docs/reference/cmdlets.md again: what each cmdlet takes and returns
	$(BIN)/python tools/cmdlets.py

.PHONY: conformance
conformance: setup-dev ## Write docs/reference/conformance.md again: which test shows what of the product
	$(BIN)/python tools/conformance.py $(ARGS)

.PHONY: lock
lock: ## Pin the dependencies again: make lock ARGS=--upgrade
	tools/lock.sh $(ARGS)

.PHONY: bench-failover bench-guest bench-migration bench-sim bench-idle bench-iscsi bench-scale bench-limit bench-explain bench-console
bench-migration: setup ## Measure how long the clients of a VM wait while it is live-migrated
	@$(BIN)/python -m tools.bench.migration $(ARGS)

bench-failover: setup ## Measure the time from a node's death to its last VM online elsewhere
	@$(BIN)/python -m tools.bench.failover $(ARGS)

bench-guest: setup ## Measure the time from a guest node's death to its role online in another one
	@$(BIN)/python -m tools.bench.guest $(ARGS)

bench-sim: setup ## Measure how much faster than real time the simulator is
	@$(BIN)/python -m tools.bench.sim $(ARGS)

bench-idle: setup ## Measure what an idle node costs in CPU and memory
	@$(BIN)/python -m tools.bench.idle $(ARGS)

bench-scale: setup ## Measure a lab of 64 hosts and 1,000 VMs: until it is up, idle, and after the death of a host
	@$(BIN)/python -m tools.bench.scale $(ARGS)

bench-limit: setup ## Simulate 64 hosts and 8,000 VMs: one host dies, half of them die, a rack flaps for an hour
	@$(BIN)/python -m tools.bench.limit $(ARGS)

bench-explain: setup ## Measure how fast 300 MB of cluster logs are explained, and in how much memory
	@$(BIN)/python -m tools.bench.explain $(ARGS)

bench-console: setup-dev ## Measure the console's live page with 64 hosts and 1,000 VMs, in Chromium
	@$(BIN)/python -m tools.bench.console $(ARGS)

bench-iscsi: setup ## Measure the array over iSCSI beside tgtd, under the same C programs
	@$(BIN)/python -m tools.bench.iscsi $(ARGS)

.PHONY: histories
histories: setup ## One hash of 1,000 simulated histories: the same before and after a change that alters no behaviour
	@$(BIN)/python -m tools.bench.histories $(ARGS)

.PHONY: mutants
mutants: setup ## Put deliberate faults into the protocol; the simulator must find each of them
	@$(BIN)/python -m tools.bench.mutants $(ARGS)

.PHONY: docker-build
docker-build: ## Build the image that all our processes run from
	@# An argument without a value is taken from the environment, and left out where it is not set there.
	docker build --build-arg PIP_INDEX_URL --build-arg PIP_TRUSTED_HOST --tag $(IMAGE) $(ARGS) .

.PHONY: model-check
model-check: ## Check the protocol's models with spin: make model-check ARGS=--list
	@$(or $(PYTHON),python3) tools/spec/check.py $(ARGS)

.PHONY: hooks
hooks: setup-dev ## Check every commit before it is made
	$(BIN)/pre-commit install

.PHONY: clean
clean: ## Remove what can be made again
	rm -rf .venv .venv.lock build dist .mypy_cache .ruff_cache .pytest_cache .hypothesis .fuzz .import_linter_cache
	find . -path ./.git -prune -o -type d -name __pycache__ -print0 | xargs -0 rm -rf
