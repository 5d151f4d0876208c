# Everything runs in .venv, which `make setup` fills from the locked, hashed requirements.
SLOWEST ?= 0
# tests/conftest.py counts them from cores and memory.
WORKERS ?= auto
COMPILE ?= --compile-bytecode
VENV   := .venv
BIN    := $(VENV)/bin
READY  := $(VENV)/.ready
DEMO_READY := $(VENV)/.ready-for-demo
CLI_READY := $(VENV)/.ready-for-cli
REQUIREMENTS := scripts/requirements
SKIPPED := .pytest_cache/skipped.txt
PYTEST := OMP_NUM_THREADS=1 $(BIN)/pytest -q --slowest=$(SLOWEST)
# Each file stays in one worker, which shares its runs. In the order of their names, the short files come last.
BY_FILE := --dist loadfile --no-loadscope-reorder
NO_CLUSTERS := --ignore=tests/cluster --ignore=tests/e2e
# tests/stages.py selects the tests of a stage, and has its budget.
stage = --stage=$(1) --budget $(NO_CLUSTERS)
# The thorough tests of these files are suites of their own.
FRAMEWORKS := $(wildcard tests/process/test_framework*.py)
DECLARATIONS := tests/unit/imaging/datasets/test_damaged_declarations.py
QUICK := tests/unit/autoconfig tests/unit/protocol tests/unit/operator tests/unit/server
LOCKED := operator server gateway tracker node phantom cli
DEMO_LOCKS := $(foreach extra,cli node phantom server,$(REQUIREMENTS)/$(extra).txt)
# Show a check's output only if it fails. The option --quiet of mkdocs would also turn off --strict.
quietly = output=$$({ $(1); } 2>&1) && echo "$@: passed" || { printf '%s\n' "$$output"; exit 1; }
# Tests start thousands of interpreters, and each would compile Fedward again.
unexport PYTHONDONTWRITEBYTECODE
# Checkouts share this cache, because most of it describes libraries.
export MYPY_CACHE_DIR ?= $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/fedward/mypy

.DEFAULT_GOAL := help
.PHONY: help setup demo check test static lint types imports unit process first-stage unit-and-process times test-all release-suites release-status frameworks declarations cluster-thorough extended-thorough e2e-thorough test-images cluster cluster-all extended extended-all studies kueue installs gpu kube kube-up kube-down nodes e2e e2e-all upgrade tutorial reference cluster-demo cluster-demo-down docs pictures bench soak wire crds dicts metrics attacks images push deploy undeploy bundle release lock clean

help:           ## what can be made
	@sed -n 's/^\([-a-z0-9 ]*\):.*## /\1\t/p' $(MAKEFILE_LIST) | expand -t 20

# The script also reads PYTHON, TORCH_BUILD and TORCH_INDEX.
SET_UP := COMPILE='$(COMPILE)' scripts/set_up.sh $(VENV)
# A finished environment is set up again if its Python was removed, or if it lacks the requested build of torch.
LOST_PYTHON := $(if $(realpath $(BIN)/python),,yes)
OTHER_TORCH := $(if $(TORCH_BUILD),$(filter-out $(shell scripts/set_up.sh $(VENV) torch),$(TORCH_BUILD)))
ifneq ($(LOST_PYTHON)$(OTHER_TORCH),)
.PHONY: $(READY) $(DEMO_READY)
endif
ifneq ($(LOST_PYTHON),)
.PHONY: $(CLI_READY)
endif

setup: $(READY) ## the virtual environment, with every part of Fedward and the developer tools
$(READY): pyproject.toml $(REQUIREMENTS)/bootstrap.txt $(REQUIREMENTS)/dev.txt
	@$(SET_UP) dev
$(DEMO_READY): pyproject.toml $(REQUIREMENTS)/bootstrap.txt $(DEMO_LOCKS)
	@$(SET_UP) demo
$(CLI_READY): pyproject.toml $(foreach lock,bootstrap cli phantom,$(REQUIREMENTS)/$(lock).txt)
	@$(SET_UP) cli

demo: $(DEMO_READY) ## four simulated hospitals train one model on synthetic MRI, and compare it with training alone
	@$(BIN)/fedward phantom --realistic data/synthetic-mri
	@$(BIN)/fedward run examples/demo.yaml --out out/synthetic-mri $$($(BIN)/python -m hack.demo_network out/synthetic-mri) \
	  $(foreach site,north south east west,--site $(site)=data/synthetic-mri/$(site))

check: lint imports ## a first answer: style, imports, and the unit tests of protocol, operator and aggregator
	@OMP_NUM_THREADS=1 $(BIN)/pytest -q -n 2 -m 'not torch' --stage=test $(QUICK)

# One session collects and imports once. mypy and mkdocs use one core each, and run beside it.
test: lint imports ## every static check, the quick tests, and a small federation of each task; needs no Kubernetes
	@$(MAKE) --no-print-directory -j 3 first-stage types docs
	@[ ! -s $(SKIPPED) ] || echo "$(SKIPPED) lists what the skipped tests need."
	@echo "Passed. \`make process\` runs the second stage, and \`make test-all\` runs everything."
test-all:       ## everything, as before a release; takes hours (Debian, as root)
	@$(MAKE) --no-print-directory -j 1 nodes kube demo test process cluster extended e2e release-suites
release-suites: setup ## all that .ci/run leaves out, unless it has passed on the present code (root; after `make kube nodes`)
	@$(BIN)/python -m hack.release_suites
release-status: setup ## say whether each of these suites has passed on the present code
	@$(BIN)/python -m hack.release_suites --status
times: setup    ## record what each test file costs, in tests/times.csv (Linux; after `make kube nodes`)
	@[ -r /proc/stat ] || { echo "error: only Linux shows the CPU time of the tests' servers" >&2; exit 1; }
	@[ -d "$$FEDWARD_TEST_DATA" ] || { echo "error: set FEDWARD_TEST_DATA, or skipped tests would look cheap" >&2; exit 1; }
	@FEDWARD_TEST_STRICT=1 $(MAKE) --no-print-directory -j 1 first-stage process extended
	@$(BIN)/python -m tests.stages

static: setup
	@$(MAKE) --no-print-directory -j 2 types lint imports docs
lint: setup
	@$(call quietly,$(BIN)/ruff check . && $(BIN)/ruff format --check .)
types: setup
	@$(call quietly,$(BIN)/mypy)
imports: setup
	@$(call quietly,$(BIN)/lint-imports)
first-stage: setup
	@$(PYTEST) -n $(WORKERS) $(BY_FILE) --brief --skipped=$(SKIPPED) $(call stage,test)
process: setup  ## the second stage: the other tests with real processes, and the slow unit tests
	@$(PYTEST) -n $(WORKERS) $(BY_FILE) --brief -rfEs $(call stage,process)
unit-and-process: first-stage process
unit: setup
	@$(PYTEST) -n $(WORKERS) $(BY_FILE) -rfEs -m 'not process and not extended and not thorough' $(NO_CLUSTERS)
# These tests often wait for timers, so a third worker keeps both cores busy.
cluster: setup  ## operators, charts and commands against a real API server (after `make kube`)
	@$(PYTEST) -n 3 $(BY_FILE) -rfEs -m 'cluster and not thorough' tests/cluster
cluster-all: setup ## the same, outages, rare failures, and the administrators' procedures
	@$(PYTEST) -n 3 $(BY_FILE) -rfEs -m cluster tests/cluster
cluster-thorough: setup
	@$(PYTEST) -n 3 $(BY_FILE) -rfEs -m 'cluster and thorough' tests/cluster
extended: setup ## the first tutorial, the slow guards against leaks, stored runs and models, and the last release
	@$(PYTEST) -n $(WORKERS) -rfEs $(call stage,extended)
extended-all: setup ## the same, all tutorials and examples, further trainings, simulations, and all stored runs
	@$(PYTEST) -n $(WORKERS) -rfEs -m 'extended or thorough' $(NO_CLUSTERS) --ignore=tests/studies
extended-thorough: setup
	@$(PYTEST) -n $(WORKERS) -rfEs -m thorough $(NO_CLUSTERS) $(addprefix --ignore=,tests/studies $(FRAMEWORKS) $(DECLARATIONS))
frameworks: setup ## the thorough tests of Lightning and Transformers, with their oldest and newest versions
	@$(PYTEST) -n $(WORKERS) -rfEs -m thorough $(FRAMEWORKS)
declarations: setup ## damage each file that describes a dataset in every way, and read it on every path
	@$(PYTEST) -n $(WORKERS) -rfEs -m thorough $(DECLARATIONS)
# One worker is enough, because the sites of a study train side by side.
studies: setup  ## train tiny studies that meet every pair of features, and plan the real datasets with each protection
	@$(PYTEST) -rfEs -m thorough tests/studies
kueue: setup    ## test trainers behind the Kueue in FEDWARD_TEST_KUEUE (after `make kube`)
	@$(BIN)/pytest -q -rs tests/cluster/with_kueue.py
installs: setup ## install each extra in an empty environment; train and predict with the newest and lowest versions
	@$(BIN)/pytest -q tests/installs.py
gpu: setup      ## train and predict on this machine's GPU, and write a report; fails without one
	@$(BIN)/python -m hack.gpu_report
kube: setup     ## install Kubernetes for the cluster tests, into a cache outside the checkout; takes Go and micromamba
	@$(BIN)/python -m hack.kube.build

kube-up: setup  ## start two clusters without real nodes for manual tests; prints how to connect
	@$(BIN)/python -m hack.kube.local_clusters up
kube-down: setup ## stop them
	@$(BIN)/python -m hack.kube.local_clusters down

nodes:          ## install what real nodes and images take (Debian, as root)
	@scripts/prepare_nodes.sh
	@scripts/prepare_monitoring.sh
	@scripts/images.sh --base || echo "There is no base image; set BASE_IMAGE to build the images."
e2e: setup      ## two real clusters of containers, three hospitals, the charts, one trained model (root; after `make kube nodes`)
	@$(PYTEST) -rfEs -m 'e2e and not thorough' tests/e2e
e2e-all: setup  ## the same, Prometheus 3, custom programs, everything that can go wrong, and the cluster tutorial
	@FEDWARD_TEST_PROMETHEUS=3 $(PYTEST) -rfEs -m e2e tests/e2e
	@$(MAKE) --no-print-directory tutorial
e2e-thorough: setup
	@FEDWARD_TEST_PROMETHEUS=3 $(PYTEST) -rfEs -m 'e2e and (thorough or prometheus)' tests/e2e
upgrade: setup  ## upgrade the previous release on such clusters while a job runs
	@OMP_NUM_THREADS=1 $(BIN)/pytest -q -rs -m upgrade tests/e2e/test_upgrade.py
tutorial: setup ## run the commands of the cluster tutorial and those that build images, with a registry and such a cluster
	@OMP_NUM_THREADS=1 $(BIN)/pytest -q -rs -m e2e tests/e2e/tutorial.py

cluster-demo: setup ## bring up what `make e2e` tests, train on it, and leave it there to look at
	@$(BIN)/python -m hack.federation.demo up
cluster-demo-down: setup ## end it
	@$(BIN)/python -m hack.federation.demo down

docs: setup     ## build the documentation into out/site
	@$(call quietly,NO_MKDOCS_2_WARNING=1 $(BIN)/mkdocs build --strict --site-dir out/site)

pictures: setup demo ## draw the pictures of the README and the first tutorial again; takes Chromium
	@rm -rf out/pictures
	@$(BIN)/python examples/made_up_lesions.py out/pictures/data
	@$(BIN)/fedward run --site north=out/pictures/data/north --site south=out/pictures/data/south \
	  --effort quick --rounds 6 --test-fraction 0.2 --out out/pictures/lesions
	@$(BIN)/fedward predict out/synthetic-mri data/synthetic-mri/new --out out/synthetic-mri-labels --overwrite
	@$(BIN)/python -m bench.manual_pictures

bench: setup    ## measure the ratios of docs/reference/benchmarks.md on this machine
	@$(BIN)/python -m bench
soak: setup     ## 1,000 rounds of secure aggregation with kills, cut links, full or lost volumes, restores and renewals (Linux); options in SOAK="--seed 1"
	@unshare --map-root-user --mount $(BIN)/python -m tests.soak $(SOAK)

crds metrics reference wire: setup ## generate custom resource definitions, docs/reference/metrics.md, docs/reference or the gRPC stubs from their sources
	@$(BIN)/python scripts/generate.py $@
crds: dicts
dicts: setup
	@$(BIN)/python scripts/generate.py dicts
attacks: setup  ## measure the attacks in docs/explanation/threat-model.md
	@$(BIN)/python -m tests.attacks.attacks

images:         ## build the container images
	@scripts/images.sh
test-images:
	@scripts/images.sh --for-tests
push:           ## build the images and push them to REGISTRY
	@scripts/images.sh --push '$(REGISTRY)'
deploy: $(CLI_READY) ## install a hub and two hospitals with synthetic scans from REGISTRY into kubectl's cluster; asks first
	@$(BIN)/python -m hack.federation.trial deploy --registry='$(REGISTRY)' --confirm='$(CONFIRM)' --pull-secret='$(PULL_SECRET)'
undeploy: $(CLI_READY) ## remove what `make deploy` installed; asks first
	@$(BIN)/python -m hack.federation.trial undeploy --confirm='$(CONFIRM)'
bundle:         ## pack images, charts and manual for a site without internet
	@scripts/images.sh --bundle dist/fedward-bundle.tar
release:        ## build wheel, charts, images, bills of materials and checksums into dist/
	@scripts/release.sh

lock: setup     ## resolve the locked requirements anew
	@$(BIN)/uv pip compile --quiet --universal --generate-hashes --no-emit-index-url --no-header --no-annotate \
	  --python-version 3.11 --extra dev --constraint $(REQUIREMENTS)/constraints.txt pyproject.toml -o $(REQUIREMENTS)/dev.txt
	@$(BIN)/uv pip compile --quiet --universal --generate-hashes --no-emit-index-url --no-header --no-annotate \
	  --python-version 3.11 $(REQUIREMENTS)/release.in -o $(REQUIREMENTS)/release.txt
	@$(BIN)/uv pip compile --quiet --universal --generate-hashes --no-emit-index-url --no-header --no-annotate \
	  --python-version 3.11 --constraint $(REQUIREMENTS)/dev.txt $(REQUIREMENTS)/download.in -o $(REQUIREMENTS)/download.txt
	@for extra in $(LOCKED); do \
	  $(BIN)/uv pip compile --quiet --universal --generate-hashes --no-emit-index-url --no-header --no-annotate \
	    --python-version 3.11 --extra $$extra --constraint $(REQUIREMENTS)/dev.txt pyproject.toml -o $(REQUIREMENTS)/$$extra.txt || exit 1; \
	done
	@$(BIN)/python scripts/check_wheels.py

clean:          ## remove what was built, not what was trained
	rm -rf $(VENV) .mypy_cache .pytest_cache .ruff_cache .hypothesis .import_linter_cache
