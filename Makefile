# Run `make help` for the targets. Each one installs what it needs into .venv.
#
#   PYTHON=...        the interpreter for .venv (3.15 or newer)
#   NAME=...          what `make bench` or `make generate` runs
#   ARGS="..."        extra arguments for the target's command: make demo ARGS=--help
#   TEST_JOBS=N       parallel test processes (0: run in the foreground)
#   PYTEST_ARGS="..." extra arguments for pytest: make test PYTEST_ARGS="tests/node/core -k quorum"

SHELL := /bin/bash
.DEFAULT_GOAL := help

BIN := .venv/bin
IMAGE ?= hvcluster:dev
# Every process collects all tests. Three keep two cores busy while a smoke test waits.
TEST_JOBS ?= 3
PYTEST_ARGS ?=
ARGS ?=
PYTEST := $(BIN)/python -m pytest -W error -W ignore::ResourceWarning
# `make test` and `make check` divide these tests between them.
EVERY_PUSH := (smoke or not (system or nightly))
# Each part of the system tests has its own number of processes, unless the caller sets TEST_JOBS.
SYSTEM_TESTS = $(BIN)/python -m tools.system_tests $(if $(filter-out file,$(origin TEST_JOBS)),--jobs $(TEST_JOBS))
export PYTHON
# Labs and tests start hundreds of processes, which need cached bytecode.
unexport PYTHONDONTWRITEBYTECODE

.PHONY: help
help:
	@awk -F ':.*## ' '/^##@/ {print substr($$0, 5)} /^[a-z-]+:.*## / {printf "  make %-16s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

.PHONY: setup-console setup-dev
setup-console setup-dev: setup-%:
	@tools/setup.sh $*

##@ Use

.PHONY: setup
setup: ## Install hvc and its run-time dependencies into .venv
	@tools/setup.sh run

.PHONY: demo
demo: $(if $(findstring --console,$(ARGS)),setup-console,setup) ## Watch a VM fail over; ARGS=--verbose adds the log, ARGS=--console lets you kill the host
	@$(BIN)/hvc demo $(ARGS)

.PHONY: console
console: setup-console ## Serve the web console for the running lab: make console ARGS=--open
	@$(BIN)/hvc console $(ARGS)

.PHONY: docker-build
docker-build: ## Build the container image
	@# A --build-arg without a value is read from the environment, if set.
	docker build --build-arg PIP_INDEX_URL --build-arg PIP_TRUSTED_HOST --tag $(IMAGE) $(ARGS) .

.PHONY: windows-zip
windows-zip: setup-dev ## Build dist/hvcluster-*-windows-x64.zip, which needs no Python; needs micromamba
	@$(BIN)/python -m tools.windows_zip $(ARGS)

##@ Test

.PHONY: test check
test: setup-dev ## Example tests, the regression scenarios and a smoke set with real parts (about four minutes)
	$(PYTEST) -n $(TEST_JOBS) -m "$(EVERY_PUSH) and not (search or lint)" $(PYTEST_ARGS)

check: setup-dev ## Lint, types, import contracts and the searches: Hypothesis, seeds, mutants and oracles
	$(PYTEST) -n $(TEST_JOBS) -m "$(EVERY_PUSH) and (search or lint)" $(PYTEST_ARGS)

PARTS := test-lab test-containers test-qemu test-powershell test-browser
.PHONY: test-system $(PARTS)
test-system: setup-dev ## All system tests: the five parts below in turn, and a summary
	@$(SYSTEM_TESTS) -- $(PYTEST_ARGS)

test-lab: ## System tests of local processes, the commands and the Python client
test-containers: ## System tests of labs in Docker
test-qemu: ## System tests of real VMs and disk images
test-powershell: ## System tests of the cmdlets, WinRM and the zip for Windows
test-browser: ## System tests of the console, with its API and metrics
$(PARTS): test-%: setup-dev
	@$(SYSTEM_TESTS) --part $* -- $(PYTEST_ARGS)

.PHONY: nightly
nightly: setup-dev ## Run fresh seeds, mutants, model checking, soak and chaos (hours); ARGS=--help lists the parts
	@$(BIN)/python -m tools.nightly $(ARGS)

.PHONY: bench
bench: setup-dev ## Run a benchmark or a long check: make bench NAME=failover; without NAME, list them
ifeq ($(NAME),iscsi-fuzz)
	@$(BIN)/python -c 'import atheris' 2>/dev/null || $(BIN)/python -m pip install -qq --no-deps 'atheris>=3,<4'
endif
	@PYTHONPATH=clients/python $(BIN)/python -m tools.bench $(NAME) $(ARGS)

##@ Develop

.PHONY: lint
lint: setup-dev ## Check style, types and import contracts
	$(BIN)/ruff check .
	$(BIN)/ruff format --check --quiet .
	tools/csharpier.sh check
	$(BIN)/mypy
	$(BIN)/lint-imports --no-logo

.PHONY: format
format: setup-dev ## Format the Python and C# code
	$(BIN)/ruff check --fix-only --quiet .
	$(BIN)/ruff format .
	tools/csharpier.sh format

.PHONY: generate
generate: setup-dev ## Regenerate the generated code and pages; ARGS=--help lists the slow ones, which need a NAME
	@$(BIN)/python -m tools.generate $(NAME) $(ARGS)

.PHONY: docs
docs: setup-dev ## Build the documentation site in build/site
	@$(BIN)/python -m tools.docs.build

.PHONY: hooks
hooks: setup-dev ## Install the pre-commit hooks
	$(BIN)/pre-commit install

.PHONY: clean
clean: ## Remove .venv, build output and caches
	rm -rf .venv .venv.lock build dist .mypy_cache .ruff_cache .pytest_cache .hypothesis .fuzz .import_linter_cache
	find . -path ./.git -prune -o -type d -name __pycache__ -print0 | xargs -0 rm -rf
