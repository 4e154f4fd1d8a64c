# The entry point for developers and CI. It needs make and Python 3.15 or later. Everything else is
# installed into .venv from the hashed lock file. A stamp file lets later runs skip the installation.

PYTHON ?= $(shell for p in python3.15 python3; do \
	if $$p -c 'import sys; sys.exit(sys.version_info < (3, 15))' 2>/dev/null; \
	then echo $$p; break; fi; done)
VENV := .venv
LOCK := requirements.lock
PY := $(VENV)/bin/python
PYTEST := $(PY) -m pytest
READY := $(VENV)/.ready
PIP_INSTALL := $(PY) -m pip install --no-compile --disable-pip-version-check -q
# The tests start hundreds of processes, so always cache bytecode.
unexport PYTHONDONTWRITEBYTECODE

LAYERS := core hosts consistency chaos bench
SLOWEST := --durations 30
FOLDER :=
ONLY :=
CODE := $(LAYERS) examples tests docs/tools README.md $(wildcard quorate/*.py quorate/*.pyi)

.PHONY: help setup demo docs screenshot test test-rest test-heavy tools test-python test-frameworks test-groups test-timed test-untimed test-live test-computed check check-types check-darwin check-rules soak soak-tests soak-matrix soak-load bench bench-guard stub reference lock clean
.DEFAULT_GOAL := help

help: ## list the targets
	@grep -E '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/^([a-z-]+):.*## /  make \1\t/'

setup: $(READY) ## create .venv from the lock file (other targets do this automatically)

# uv installs the lock file several times faster than pip, but does not read pip's configuration.
$(READY): $(LOCK) pyproject.toml
	@test -n "$(PYTHON)" || { echo "quorate needs Python 3.15 or later, and none was found. Try: make PYTHON=/path/to/python3.15" >&2; exit 1; }
	@echo "setting up $(VENV) from $(LOCK) (once, about a minute)"
	@test -x $(PY) || $(PYTHON) -m venv $(VENV)
	@awk '/^[^ ]/ { is_uv = /^uv==/ } is_uv' $(LOCK) > $(VENV)/uv-requirement.txt
	@$(PIP_INSTALL) --require-hashes -r $(VENV)/uv-requirement.txt
	@$(PY) -m uv pip install -q --python $(PY) --require-hashes -r $(LOCK) || \
		{ echo "trying pip instead of uv"; $(PIP_INSTALL) --require-hashes -r $(LOCK); }
	@$(PIP_INSTALL) --no-deps --no-build-isolation -e .
	@touch $(READY)

demo: $(READY) ## start three hosts, kill the leader under load, and verify that no write is lost
	$(PY) -m quorate demo

# `make check` runs tests/tidy.
test: $(READY) ## test every layer in five minutes, with real sockets and kill -9
	$(PYTEST) -n 2 --dist loadfile -m "quick and not computed and not heavy"
	$(PYTEST) -n 2 --dist worksteal --ignore tests/tidy -m "quick and computed and not heavy"

test-rest: tools ## run the other tests of CI, including kill -9 under load and chaos runs (needs Go)
	@$(MAKE) --no-print-directory test-groups ONLY="not quick and not heavy"

test-heavy: tools ## run further seeds, sizes and combinations; FOLDER=tests/hosts/runs limits them
	@$(MAKE) --no-print-directory test-groups ONLY=heavy

# Debian's package is only unpacked, so no service starts.
tools: $(READY) ## install Toxiproxy and promtool for the tests (other targets do this automatically)
	$(PY) -m quorate chaos install-toxiproxy
	@command -v promtool >/dev/null || [ -x build/promtool/promtool ] || ( \
		mkdir -p build/promtool && cd build/promtool \
		&& { apt-get -qq download prometheus || { apt-get -qq update && apt-get -qq download prometheus; }; } \
		&& dpkg --fsys-tarfile prometheus_*.deb | tar -x --strip-components=3 ./usr/bin/promtool \
	) || echo "promtool could not be installed, and the tests of the alerts need it"

# Each Python version gets its own environment, such as .venv-3.16, so .venv is left as it is.
PYTHON_VENV = .venv-$(shell $(PYTHON) -c 'import sys; print("%d.%d" % sys.version_info[:2])')
test-python: ## run the whole suite on another Python: make test-python PYTHON=/path/to/python3.16
	@$(MAKE) --no-print-directory test test-rest PYTHON=$(PYTHON) VENV=$(PYTHON_VENV)

test-frameworks: $(READY) ## download the tests of Celery and LangGraph, and run them on quorate (needs redis-server)
	$(PY) -m tests.suites

# Runs the cases of a group that match ONLY. Pytest exits with 5 if there are none, which is an
# error unless FOLDER is set.
run_group = $(PYTEST) $(FOLDER) -m "$1$(if $(ONLY), and $(ONLY))" $2 $(if $(FOLDER),|| test $$? = 5)

# Every group runs, also after a failure in another.
test-groups:
	@$(MAKE) --no-print-directory -k test-timed test-untimed

test-timed:
	$(call run_group,timed)

test-untimed:
	@$(MAKE) --no-print-directory -j2 test-live test-computed

test-live:
	$(call run_group,sockets); sockets=$$?; \
	{ $(call run_group,processes,-n 3 --dist loadgroup $(SLOWEST)); } && exit $$sockets

test-computed:
	nice -n 19 $(call run_group,computed,-n 2 --dist worksteal --ignore tests/tidy $(SLOWEST))

check: $(READY) ## lint, format, strict types, layer rules, the documentation site
	$(PY) -m ruff check $(CODE)
	$(PY) -m ruff format --check $(CODE)
	@$(MAKE) --no-print-directory -j2 check-types check-rules docs check-darwin

check-types:
	$(PY) -m basedpyright

# The modules that call the operating system are also checked against the API of macOS.
SYSTEM_CODE := $(addprefix quorate/,core/system/platform.py core/system/clock.py core/system/forks.py \
	core/storage/folder.py core/storage/redo_files.py core/wire/accept.py core/wire/dialler.py \
	hosts/server/listener.py hosts/agents/placement/load.py hosts/node/backup/atomic_save.py hosts/queues/sigterm.py \
	hosts/cli/lock.py hosts/cli/lock_guard.py hosts/cli/guarded_command.py hosts/cli/process_tree.py)
check-darwin:
	$(PY) -m basedpyright --pythonplatform Darwin $(SYSTEM_CODE)

check-rules:
	$(PYTEST) tests/tidy

docs: $(READY) ## build the manual and the API reference into build/site
	NO_MKDOCS_2_WARNING=1 $(PY) -m mkdocs build

screenshot: $(READY) ## regenerate the dashboard picture in the README (needs Chromium, 15 minutes)
	$(PY) docs/tools/screenshot.py

soak: soak-tests soak-matrix soak-load ## run the next three targets, which takes hours

soak-tests: tools ## all tests, with 500 kill -9 crashes, many more seeds and crash images
	QUORATE_SOAK=1 $(MAKE) --no-print-directory test-groups

# A test that got too little processor time is invalid (exit code 4), and is repeated alone.
MATRIX := $(PY) -m quorate chaos suite --seconds 20 --folder build/matrix --page chaos/RESULTS.md
soak-matrix: $(READY) ## every chaos workload under every fault
	$(PY) -m quorate chaos install-toxiproxy
	rm -rf build/matrix
	$(MATRIX) --jobs 3 || { test $$? = 4 && $(MATRIX) --resume; }

soak-load: $(READY) ## fuzz the HTTP API, kill hosts under 500 runs, and look for leaks
	$(PY) -m quorate chaos install-toxiproxy
	$(PY) -m tests.hosts.server.fuzz
	$(PY) -m quorate.chaos.selftest.storm
	$(PY) -m quorate.chaos.selftest.endurance --minutes 60
	$(PY) -m tests.live.churn --minutes 20

bench: $(READY) ## benchmark quorate against similar systems
	$(PY) -m quorate.bench

bench-guard: $(READY) ## check that writes, jobs, tasks and client calls need no more work than before
	$(PY) -m pytest tests/hosts/adapters/test_pending_writes.py::test_a_step_is_one_write
	$(PY) -m quorate.bench.guard

stub: $(READY) ## regenerate quorate/sync.pyi after changing the host or client API
	$(PY) -m tests.hosts.sync.stub

reference: $(READY) ## regenerate the manual's tables of operations, commands, settings, errors and metrics
	$(PY) -m tests.readme.reference

lock: ## upgrade the dependencies in requirements.lock
	$(PY) -m uv pip compile -q --upgrade --universal --generate-hashes --all-extras \
		--no-header --no-annotate --no-emit-index-url pyproject.toml -o $(LOCK)
	sed -i '1i # Every dependency of every extra, exact and hashed. Made by `make lock`.' $(LOCK)

clean: ## remove .venv, caches and build output
	rm -rf $(VENV) .venv-3.* dist build .pytest_cache .ruff_cache .hypothesis runs
	find $(LAYERS) tests quorate -name __pycache__ -type d -prune -exec rm -rf {} +
