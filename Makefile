# Each target first installs what it needs and is missing (apt for system tools, pip into .venv).
# `make help` prints the text after each target's `##`, and the headings that begin with `##@`.
PY := .venv/bin/python
# For the programs that deploy/setup.sh could not install without removing a package.
export PATH := $(CURDIR)/.lab/bin:$(PATH)
# With this variable, which many containers set, each of the hundreds of processes of a run would compile its
# modules again: half of what a start takes.
unexport PYTHONDONTWRITEBYTECODE
# Tests run side by side in WORKERS processes: more than there are processors, as most of them wait most of the time.
WORKERS ?= 4
# The groups of deploy/setup.sh that the tests of `test-e2e` need, and those that any test may need.
E2E_GROUPS := browser debian vagrant wg
LONG_GROUPS := $(E2E_GROUPS) dnsmasq emulator kernel pipx psql
# `make test` must not even import these files, because some of them import libraries that it does not install.
E2E_FILES = $(shell grep -rL --include='test_*.py' mark.main_job tests/e2e)
# The other files that run in `test-e2e`. They are chosen by name, so that neither target collects those of the other.
SLOW_FILES = $(sort $(shell grep -rlFw --include='test_*.py' mark.slow tests))
COMPONENTS := cli gateway manager agent overlay daemon proto common
.PHONY: help demo demo-down box test test-e2e test-long test-long-status test-quick test-explore coverage test-project test-vagrant test-arm test-failover test-names fuzz sim mutants check bench bench-api bench-compose bench-growth bench-https bench-monitoring bench-move-in bench-network bench-scheduler bench-services bench-store bench-takeover bench-volumes proto docs site screenshot setup venv constraints format

##@ Getting started

help: ## List the targets
	@awk -F ':.*## ' '/^##@ / { print "\n" substr($$0, 5) } /^[a-z0-9-]+:.*## / { printf "  %-17s %s\n", $$1, $$2 }' Makefile

setup: ## Install what `make test` needs: Debian's packages, and the libraries into .venv
	@deploy/setup.sh

venv: ## Install only the libraries into .venv, which needs no root
	@deploy/setup.sh python

demo: ## Start a swarm on this machine, and show it at work
	@deploy/setup.sh demo
	@$(PY) deploy/demo.py

demo-down: ## Remove the demo's hosts
	@deploy/lab/lab --name demo down

box: ## Make the Vagrant lab's box from Debian's packages
	@deploy/setup.sh box
	@vagrant/box/build.sh

##@ Checks and generated files

check: venv ## Run ruff, mypy and the import rules, and check that the generated files are up to date
	.venv/bin/ruff check .
	.venv/bin/ruff format --check .
	.venv/bin/mypy
	.venv/bin/lint-imports pyproject.toml
	deploy/gen-proto.sh --check
	$(PY) deploy/gen-commands.py --check

format: venv ## Format the code, and apply ruff's fixes
	.venv/bin/ruff check --fix .
	.venv/bin/ruff format .

proto: venv ## Generate the protobuf code
	deploy/gen-proto.sh

docs: venv ## Generate the reference of commands, labels and differences
	$(PY) deploy/gen-commands.py

site: ## Check the manual's links, and build it as a site with a search in build/site
	@deploy/setup.sh site
	@$(PY) -m pytest -q --tb=short tests/unit/tooling/test_pages.py::test_links_in_the_documentation_have_existing_targets
	@$(PY) deploy/gen-site.py

screenshot: ## Make the picture of the dashboard again, on real hosts
	@deploy/setup.sh browser
	@$(PY) tests/screenshot/run.py

constraints: ## Update the versions of the libraries that hosts and tests install
	@test -x $(PY) || deploy/setup.sh python
	deploy/gen-constraints.sh $(ONLY)

##@ Tests (docs/contributing/tests.md)

test-quick: venv ## Run the unit and component tests, which need neither root nor an engine
	@$(PY) -m pytest tests/unit tests/component -m "not long" -n $(WORKERS) --dist loadgroup

test: ## Run the unit, component and integration tests that are not slow, and the main job on real hosts
	@deploy/setup.sh tests -- $(PY) -m pytest tests $(addprefix --ignore=,$(E2E_FILES) $(SLOW_FILES)) -m "not long" -n $(WORKERS) --dist loadgroup

test-e2e: ## Test the most important use of every other feature on real hosts, and run the slow tests
	@deploy/setup.sh $(E2E_GROUPS) -- $(PY) -m pytest tests/e2e $(SLOW_FILES) -m "not long and not main_job" -n $(WORKERS) --dist loadgroup

test-explore: venv ## Run the property tests with new random examples
	@$(PY) -m pytest tests/unit tests/component -m hypothesis --hypothesis-profile explore -n auto --dist loadgroup

TESTS ?= tests/unit tests/component
coverage: venv ## Report which lines of the source the unit and component tests run
	@$(PY) -m pytest $(TESTS) -m "not long" -n $(WORKERS) --dist loadgroup --cov --cov-report=term --cov-report=html

##@ Long tests (options: docs/contributing/long-tests.md)

test-long: ## Run the parts that are due of all that `test` and `test-e2e` leave out
	@deploy/setup.sh $(LONG_GROUPS)
	@$(PY) tests/long/run.py $(PART)

test-long-status: venv ## List the parts of `test-long`, which of them are due, and how long each took
	@$(PY) tests/long/run.py --list

test-vagrant: box ## Run `vagrant up` with two emulated machines, and check them as hosts with systemd
	@deploy/setup.sh emulator libvirt vagrant
	@$(PY) tests/vagrant/run.py

test-arm: ## Join an emulated Arm host to x86 hosts, and test its networks, images, backups and loss
	@deploy/setup.sh arm debian
	@$(PY) tests/arm/run.py $(STEPS)

test-failover: ## Test PostgreSQL under load with a synchronous standby, on two emulated machines with DRBD
	@deploy/setup.sh debian emulator
	@$(PY) tests/failover/run.py $(STEPS)

test-names: setup ## Resolve every form of DNS name in Docker Swarm and in pyswarm, and compare the answers
	@$(PY) tests/discovery/run.py $(ENGINES)

test-project: setup ## Move the Compose project in DIR into a swarm and out again, and compare what it observes
	@$(PY) tests/before_after/run.py $(OPTIONS) $(DIR)

SEEDS ?= 120s
sim: venv ## Run simulated clusters
	@PYSWARM_SEEDS=$(SEEDS) $(PY) -m pytest -m seeds tests/sim

fuzz: setup ## Give malformed inputs to the code that reads untrusted files, requests, messages, templates and the host's own text
	@PYSWARM_SEEDS=$(SEEDS) $(PY) -m pytest -m seeds tests/unit/tooling/test_fuzz.py

mutants: ## Remove one safeguard at a time, and report each removal that its test does not notice
	@deploy/setup.sh $(LONG_GROUPS)
	@$(PY) tests/mutants/run.py $(NAMES)

##@ Benchmarks (options: docs/contributing/benchmarks.md)

bench: ## Measure the main job
	@deploy/setup.sh iperf
	@$(PY) benchmarks/main_job.py

bench-services: setup ## Measure services, beside Docker Swarm
	@$(PY) benchmarks/services.py $(if $(ONLY),--only $(ONLY)) $(if $(REPEAT),--repeat $(REPEAT)) \
		$(if $(REPLICAS),--replicas $(REPLICAS)) $(if $(HOSTS),--hosts $(HOSTS)) \
		$(if $(SYSTEMS),--systems $(SYSTEMS))

bench-api: setup ## Measure everyday requests, commands and logs, beside Docker Swarm
	@$(PY) benchmarks/api.py $(if $(ONLY),--only $(ONLY)) $(if $(REPEAT),--repeat $(REPEAT)) $(if $(SERVICES),--services $(SERVICES))

bench-growth: setup ## Measure what one more task costs a host that has many, and what an idle host with 80 tasks uses
	@$(PY) benchmarks/services.py --only growth

bench-scheduler: venv ## Measure the scheduler
	@$(PY) benchmarks/scheduler.py

bench-store: setup ## Measure the replicated store, beside etcd
	@$(PY) benchmarks/store.py

bench-network: ## Measure each way to reach a task, beside the hosts' own network and Swarm's overlay
	@deploy/setup.sh iperf wg
	@$(PY) benchmarks/network.py $(if $(ONLY),--only $(ONLY)) $(if $(REPEAT),--repeat $(REPEAT))

bench-https: ## Measure the HTTPS proxy, beside a hand-configured haproxy and Traefik
	@deploy/setup.sh nginx browser
	@$(PY) benchmarks/https.py $(if $(ONLY),--only $(ONLY)) $(if $(REPEAT),--repeat $(REPEAT)) $(if $(HAPROXY),--haproxy $(HAPROXY)) $(if $(RELEASE),--release $(RELEASE))

bench-volumes: ## Measure pgbench, backups and moves of volumes
	@deploy/setup.sh debian
	@$(PY) benchmarks/volumes.py $(if $(ONLY),--only $(ONLY)) $(if $(SIZE_MIB),--size-mib $(SIZE_MIB)) \
		$(if $(REPEAT),--repeat $(REPEAT)) $(if $(VOLUMES),--volumes $(VOLUMES)) $(if $(KINDS),--kinds $(KINDS)) \
		$(if $(FILES),--files $(FILES)) $(if $(FILE_BYTES),--file-bytes $(FILE_BYTES)) $(if $(BESIDE),--beside $(BESIDE))

bench-compose: setup ## Measure `compose config` beside Docker Compose's, and `compose up` of an unchanged project
	@$(PY) benchmarks/compose_config.py
	@$(PY) benchmarks/compose_up.py $(if $(SERVICES),--services $(SERVICES)) $(if $(REPEAT),--repeat $(REPEAT)) $(if $(BESIDE),--beside $(BESIDE))

bench-move-in: ## Measure PostgreSQL's downtime in `compose up --move-in`, beside Docker Compose's `down` and `up`
	@deploy/setup.sh debian
	@$(PY) benchmarks/move_in.py

bench-takeover: ## Measure the downtime in `swarm create --move-in`, beside Docker Swarm's `stack rm` and `stack deploy`
	@$(PY) benchmarks/takeover.py

bench-monitoring: ## Measure the dashboard, status and metrics with 1,000 simulated nodes
	@deploy/setup.sh browser
	@$(PY) benchmarks/monitoring.py $(if $(ONLY),--only $(ONLY)) $(if $(REPEAT),--repeat $(REPEAT)) \
		$(if $(NODES),--nodes $(NODES))
