# The project's commands. `make` alone lists them.
#
# The virtual environment .venv runs the sources of this directory. Two stamp files in it show what is installed:
# what the server needs, and what the tests need in addition. make updates .venv when pyproject.toml or
# constraints.txt has changed.
#
# build/installed holds respraft as `pip install` makes it: with compiled modules if there is a C compiler. make
# builds it again when a source has changed. `cluster` uses it only if it is up to date, so that the first start
# does not wait for the compiler.

# The Python interpreter for .venv. If it is empty, make_venv.sh chooses one.
PYTHON ?=
VENV := .venv
BIN := $(VENV)/bin
INSTALLED := $(VENV)/.installed
INSTALLED_TEST := $(VENV)/.installed-test
INSTALLED_APPLICATIONS := $(VENV)/.installed-applications
INSTALLED_DOCS := $(VENV)/.installed-docs
INSTALLED_FUZZ := $(VENV)/.installed-fuzz
INSTALLED_RELEASE := $(VENV)/.installed-release
COMPILED := $(CURDIR)/build/installed
# The installed modules come before the sources. PYTHONSAFEPATH removes the current directory, which `python -m`
# would put before both.
RUN_COMPILED := env PYTHONSAFEPATH=1 PYTHONPATH=$(COMPILED):$(CURDIR)
# The lowest versions that pyproject.toml allows, and the tests that use each package.
LOWEST := $(CURDIR)/build/lowest
LOWEST_TESTS := tests/unit/daemon/test_known_answers.py tests/unit/json/test_text.py tests/unit/rdb/test_values.py \
	tests/unit/search/test_without_numpy.py tests/unit/backup/test_archive.py tests/unit/net/test_certificates.py \
	tests/unit/server/commands/test_config_rewrite.py tests/project/test_formats.py tests/integration/test_hung_mount.py
PIP := $(BIN)/python -m pip --disable-pip-version-check --quiet

# Where `make tools` puts the programs that Debian lacks.
TOOLS := $(CURDIR)/build/bin
export PATH := $(PATH):$(TOOLS)

# Tests start hundreds of nodes, and a node starts twice as fast from cached bytecode.
unexport PYTHONDONTWRITEBYTECODE
# One worker for each core, and at most four: with more clusters at a time, nodes are so slow that elections begin.
PARALLEL := --numprocesses auto --maxprocesses 4 --dist worksteal
SEEDS ?= 1000
MINUTES ?= 1
TARGET ?= requests
JOBS ?= $(shell nproc)

.DEFAULT_GOAL := help
.PHONY: help cluster compile wheel release tools test test-all test-compiled lint format bench sim mutations explore chaos overload \
	test-lowest test-wheels endurance costly soak large-data applications differential moving redis-suite systems containers fuzz fuzz-compiled generate docs clean

help:
	@awk -F ':.*## ' '/^## / { printf "%s%s\n", seen++ ? "\n" : "", substr($$0, 4) } \
		/^[a-z-]+:.*## / { printf "  make %-14s %s\n", $$1, $$2 }' $(firstword $(MAKEFILE_LIST))

## Daily work

cluster: $(INSTALLED) ## Start three nodes and a proxy; Ctrl-C stops them. ARGS="--port 7101 --dir elsewhere"
	@if $(MAKE) --question --no-print-directory $(COMPILED)/.installed 2>/dev/null; then \
		exec $(RUN_COMPILED) $(BIN)/python -m respraft cluster --with-proxy $(ARGS); \
	fi; \
	echo "Running without compiled modules. \`make compile\` makes the nodes faster." >&2; \
	exec $(BIN)/python -m respraft cluster --with-proxy $(ARGS)

test: $(INSTALLED_TEST) ## Run the quick tests. A path or -k in ARGS runs what it names; ARGS="-n 0 ..." runs one at a time
	$(BIN)/python -m pytest --quick $(PARALLEL) $(ARGS)

lint: $(INSTALLED_TEST) ## Check style and types
	$(BIN)/ruff check
	$(BIN)/ruff format --check
	$(BIN)/mypy

format: $(INSTALLED_TEST) ## Format the code and correct what lint can correct by itself
	$(BIN)/ruff check --fix-only --show-fixes
	$(BIN)/ruff format

generate: $(INSTALLED_TEST) ## Rewrite generated files, such as conf/respraft.toml and docs/commands.md
	$(BIN)/python -m tools.generate

docs: $(INSTALLED_DOCS) ## Build the manual as a site with search, in build/site
	NO_MKDOCS_2_WARNING=1 $(BIN)/mkdocs build --strict --quiet

## Build and install

compile: export RESPRAFT_COMPILE = 1
compile: $(COMPILED)/.installed ## Compile the modules that decide the speed, for `make cluster`; takes minutes
	@$(RUN_COMPILED) $(BIN)/python -m respraft --version

wheel: | $(BIN)/python ## Build a wheel in dist/, which installs at once on hosts with the same Python and processor
	@$(PIP) wheel --no-deps --wheel-dir dist .
	@ls -t dist/respraft-*.whl | head -n 1

release: $(INSTALLED_RELEASE) ## Build the sdist, a pure and a compiled wheel, the chart and checksums of the last commit, in dist/
	@$(BIN)/python -u -m tools.release

tools: ## Install the programs without which some tests are skipped. Needs Debian, root or sudo, and micromamba
	@.ci/tools

clean: ## Remove .venv, build, dist and caches, but not data/
	rm -rf $(VENV) build dist .mypy_cache .pytest_cache .ruff_cache .hypothesis *.egg-info
	find respraft tests benchmarks tools -name __pycache__ -type d -prune -exec rm -rf {} +

## Longer checks

test-all: $(INSTALLED_TEST) ## Run the quick and the slow tests. ARGS="-m slow" leaves out the quick ones
	$(BIN)/python -m pytest $(PARALLEL) $(ARGS)

test-compiled: $(COMPILED)/.installed $(INSTALLED_TEST) ## Run the tests on the compiled modules. ARGS="-m compiled" selects a short set
	$(RUN_COMPILED) $(BIN)/python -m pytest -o pythonpath= $(PARALLEL) $(ARGS)

test-lowest: $(LOWEST)/.installed ## Test with the lowest allowed versions of packages. ARGS="--quick" runs more
	PYTHONPATH=$(LOWEST) $(BIN)/python -m pytest $(PARALLEL) $(or $(ARGS),$(LOWEST_TESTS))

test-wheels: $(INSTALLED_RELEASE) ## Ask the package index whether each dependency has a wheel for each supported Python and processor
	@$(BIN)/python -u -m tools.wheels

sim: $(INSTALLED_TEST) ## Run the simulator. SEEDS=10000; ARGS="--seed 8123" repeats one run
	$(BIN)/python -m tests.simulation --seeds $(SEEDS) --jobs $(JOBS) $(ARGS)

mutations: $(INSTALLED_TEST) ## Check that the simulator finds bugs that are put into the code; takes minutes
	RARE_MUTATIONS=1 $(BIN)/python -m pytest $(PARALLEL) tests/simulation/test_mutations.py $(ARGS)

explore: $(INSTALLED_TEST) ## Search all orders of events, and all stages of membership changes. MINUTES=60; ARGS="--only transfer"
	$(BIN)/python -m tests.explore --minutes $(MINUTES) --jobs $(JOBS) $(ARGS)

chaos: $(COMPILED)/.installed $(INSTALLED_TEST) ## Inject faults into real clusters, and write a report. MINUTES=60; ARGS="--only kill,part"
	$(RUN_COMPILED) $(BIN)/python -m tests.chaos --minutes $(MINUTES) $(ARGS)

endurance: $(COMPILED)/.installed $(INSTALLED_TEST) ## Look for leaks under load, backups and faults. MINUTES=60; ARGS="--unsharded" uses the proxy and 1 GB
	$(RUN_COMPILED) $(BIN)/python -m tests.chaos.endurance --minutes $(MINUTES) $(ARGS)

differential: $(INSTALLED_TEST) ## Compare random commands with redis-server. MINUTES=60; ARGS="--seed 8123" repeats one round
	$(BIN)/python -m tests.compat.differential --minutes $(MINUTES) $(PARALLEL) $(ARGS)

redis-suite: $(INSTALLED_TEST) ## Run the test suite of Redis 7.4 or 8.0. REDIS_SOURCE=directory; ARGS="--only unit/type/hash --nodes 3"
	$(BIN)/python -m tests.compat.redis_suite $(if $(REDIS_SOURCE),--source "$(REDIS_SOURCE)") $(ARGS)

applications: $(COMPILED)/.installed $(INSTALLED_APPLICATIONS) ## Run Celery, RQ and other applications on three nodes. ARGS="-k celery" selects some
	ALL_APPLICATIONS=1 $(RUN_COMPILED) $(BIN)/python -m pytest -o pythonpath= $(PARALLEL) -o faulthandler_timeout=3600 tests/compat/applications $(ARGS)

moving: $(COMPILED)/.installed $(INSTALLED_TEST) ## Import from busy servers, export again, and compare. ARGS="--keys 1000000 redis-server-8.8"
	$(RUN_COMPILED) $(BIN)/python -m tests.compat.moving $(ARGS)

overload: $(COMPILED)/.installed $(INSTALLED_TEST) ## Flood three nodes with requests and measure what other clients notice. ARGS="--only gets,empty"
	$(RUN_COMPILED) $(BIN)/python -m tests.overload $(ARGS)

costly: $(COMPILED)/.installed $(INSTALLED_TEST) ## Find commands that take longer than their charge. ARGS="--only zrank"
	$(RUN_COMPILED) $(BIN)/python -m tests.costly $(ARGS)

fuzz: $(INSTALLED_FUZZ) ## Search for input that breaks a node. MINUTES=60 TARGET=frames; the default target is `requests`
	$(BIN)/python -m tests.fuzz $(TARGET) -max_total_time=$$(($(MINUTES) * 60)) $(ARGS)

fuzz-compiled: $(COMPILED)/.installed $(INSTALLED_TEST) ## Compare both builds on damaged RDB files and payloads. MINUTES=10; ARGS="--seed 8123"
	$(RUN_COMPILED) $(BIN)/python -m tests.fuzz.builds --minutes $(MINUTES) $(ARGS)

systems: $(INSTALLED_TEST) ## Run the Helm chart under a real Kubernetes controller, and the units under systemd
	$(BIN)/python -m tests.systems.kubernetes
	$(BIN)/python -m tests.systems.systemd

containers: $(INSTALLED_TEST) ## Build both images, and run and upgrade the Compose files, in Docker or podman. ARGS="--compiled"
	$(BIN)/python -u -m tests.systems.containers $(ARGS)

## Measure

bench: $(COMPILED)/.installed $(INSTALLED_TEST) ## Measure against the newest redis-server and etcd; takes half an hour. ARGS="--quick"
	$(RUN_COMPILED) $(BIN)/python -m benchmarks $(ARGS)

large-data: $(COMPILED)/.installed $(INSTALLED_TEST) ## Reboot, replace and back up nodes with 0.5 and 5 GB on slow disks. Needs 38 GB. ARGS="--gb 1"
	$(RUN_COMPILED) $(BIN)/python -m benchmarks.large_data $(ARGS)

soak: $(COMPILED)/.installed $(INSTALLED_TEST) ## Check that latency, memory and disk stay flat under a steady load. MINUTES=30
	$(RUN_COMPILED) $(BIN)/python -m benchmarks.soak --minutes $(MINUTES) $(ARGS)

$(BIN)/python:
	@sh make_venv.sh $(VENV) $(PYTHON)

$(INSTALLED): pyproject.toml constraints.txt | $(BIN)/python
	@$(PIP) install -c constraints.txt --editable .
	@touch $@

$(INSTALLED_TEST): pyproject.toml constraints.txt | $(BIN)/python
	@$(PIP) install -c constraints.txt --editable '.[test]'
	@touch $@ $(INSTALLED)

# No release of langchain-redis names Python 3.14, but this one passes the tests on it.
$(INSTALLED_APPLICATIONS): $(INSTALLED_TEST)
	@$(PIP) install -c constraints.txt --editable '.[test,applications]'
	@$(PIP) install --no-deps --ignore-requires-python langchain-redis==0.2.6
	@touch $@

$(INSTALLED_DOCS): $(INSTALLED)
	@$(PIP) install -c constraints.txt --editable '.[docs]'
	@touch $@

$(INSTALLED_RELEASE): pyproject.toml constraints.txt | $(BIN)/python
	@$(PIP) install -c constraints.txt --editable '.[test,release]'
	@touch $@ $(INSTALLED)

$(INSTALLED_FUZZ): $(INSTALLED_TEST)
	@$(PIP) install -c constraints.txt --editable '.[test,fuzz]'
	@touch $@

$(LOWEST)/.installed: pyproject.toml | $(INSTALLED_TEST)
	@rm -rf $(LOWEST)
	@$(PIP) install --no-deps --no-compile --target $(LOWEST) \
		$$(sed -n '/^dependencies/,/^]/s/^ *"\([^>]*\)>=\([0-9.]*\).*/\1==\2/p' pyproject.toml)
	@touch $@

$(COMPILED)/.installed: setup.py build_backend.py pyproject.toml $(shell find respraft -name '*.py') | $(INSTALLED)
	@echo "Installing respraft into $(COMPILED), with compiled modules if possible." >&2
	@rm -rf $(COMPILED)
	@$(PIP) install --no-deps --target $(COMPILED) .
	@touch $@
