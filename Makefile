# The development and CI tasks of this project. Run `make` without a target to list them.
#
# The only prerequisites are Python >= 3.11 and make. The first run creates .venv, installs the packages that
# the target needs (verified against the hashes in requirements/), and installs the project in editable mode.

VENV := .venv
BIN := $(VENV)/bin
# Candidate interpreters for .venv. The first one that is new enough and has the venv module is used.
PYTHONS := $(PYTHON) python3 python3.15 python3.14 python3.13 python3.12 python3.11
# Passed to the command that a target runs: make test ARGS="-k ring", make demo ARGS=--loopback.
ARGS :=
# make test WHEEL=1 and make demo WHEEL=1 run dist/*.whl, in an environment and a folder without the sources.
WHEEL :=
INSTALLED := build/wheel
# The container image that the release artifacts refer to. The tag defaults to the version.
IMAGE :=
# The directory in which the wheel's tests run. Concurrent runs need separate directories.
CHECKOUT := $(INSTALLED)/checkout
# The environment, the cache and the output of `make docs`.
DOCS := build/docs
# The commit with which `make test-changed` compares. The default is the merge base with main.
BASE := $(CI_BASE)
# The parts that `make sim-nightly` runs.
PARTS := seeds tests vm arm64 fresh defects coverage
# What `make kubernetes` installs, and where. Set KUBEBUILDER_ASSETS to use other binaries.
KUBERNETES_VERSION := 1.34.3
HELM_VERSION := 4.2.0
ACTIONLINT_VERSION := 1.7.12
COREDNS_VERSION := 1.8.4
KUBERNETES := .cache/kubernetes-$(KUBERNETES_VERSION)
TOOLS := $(KUBERNETES)/helm-$(HELM_VERSION)-actionlint-$(ACTIONLINT_VERSION)
export KUBEBUILDER_ASSETS ?= $(CURDIR)/$(KUBERNETES)/bin
# What `make netbox` installs, and where. NetBox pins the versions of its own dependencies.
NETBOX_VERSION := 4.7.3
NETBOX := .cache/netbox-$(NETBOX_VERSION)
export NETBOX_PREFIX ?= $(CURDIR)/$(NETBOX)
# What `make nomad` installs, and where. The tests prefer it to a Nomad on PATH.
NOMAD_VERSION := 1.11.3
NOMAD := .cache/nomad-$(NOMAD_VERSION)
export PATH := $(CURDIR)/$(NOMAD)/bin:$(PATH)

SHELL := /bin/sh
.SHELLFLAGS := -eu -c
.ONESHELL:
.DELETE_ON_ERROR:
.SUFFIXES:
MAKEFLAGS += --no-print-directory
export PIP_DISABLE_PIP_VERSION_CHECK := 1
# Many container images set this variable, which makes every daemon in a test recompile its sources.
unexport PYTHONDONTWRITEBYTECODE

.PHONY: help demo test test-all test-fresh coverage kubernetes check bench bench-compare bench-scale sim
.PHONY: test-changed test-nightly test-vm test-arm64
.PHONY: netbox nomad network-services sim-nightly wheel image release docs generate lock clean

help: ## list the targets
	@echo "make TARGET [ARGS=...]"
	sed -n 's/^\([a-z0-9-]*\):[^#]*## \(.*\)/  \1\t\2/p' $(MAKEFILE_LIST)

demo: $(if $(WHEEL),$(INSTALLED)/runtime,$(VENV)/installed) ## run a cluster through a network partition
	@exec $(if $(WHEEL),$(INSTALLED)/bin,$(BIN))/weaveipam demo $(ARGS)

# A later -m in ARGS replaces this one.
test: SELECTED := -m "not slow or essential"
test: test-all ## run the quick tests and one end-to-end test per process (about 5 minutes)

# When testing the sources, build the CNI plugin first, because otherwise each worker would build it.
# When testing a wheel, copy everything except the packages, so that the tests import them from the wheel.
# The copies keep their timestamps, so that pytest need not compile the tests again.
test-all: $(if $(WHEEL),$(INSTALLED)/tests,$(VENV)/dev $(VENV)/installed) ## run all but the nightly tests
	@if [ -n "$(WHEEL)" ]; then
	  rm -rf $(CHECKOUT)
	  mkdir $(CHECKOUT)
	  for name in *; do
	    case $$name in build | cni | dist | ring | simulations | weaveipam) continue ;; esac
	    cp -Rp "$$name" $(CHECKOUT)
	  done
	  PATH="$(CURDIR)/$(INSTALLED)/bin:$$PATH"
	  cd $(CHECKOUT)
	  exec python -P -m pytest --numprocesses=logical --dist=worksteal $(SELECTED) $(ARGS)
	fi
	$(BIN)/python hatch_build.py
	exec $(BIN)/pytest --numprocesses=logical --dist=worksteal $(SELECTED) $(ARGS)

test-changed: ## run the checks and the tests closest to your changes (a few minutes); BASE=COMMIT
	@CI_BASE="$(BASE)" exec .ci/run check affected

test-fresh: $(VENV)/installed ## run the demo and tests on a minimal Debian (needs root and debootstrap)
	@exec $(BIN)/python -m simulations.testbeds.fresh_machine make demo test

# A test is skipped if the product that it needs cannot be installed.
test-nightly: $(VENV)/dev $(VENV)/installed ## run the nightly tests, except those of test-vm (takes hours)
	@$(MAKE) image ARGS=--if-possible
	$(MAKE) --keep-going netbox nomad network-services || true
	exec $(BIN)/pytest --numprocesses=logical --dist=worksteal -m nightly --ignore=tests/e2e/vm $(ARGS)

# The tests run one at a time, because an emulated machine needs a whole core.
test-vm: $(VENV)/dev $(VENV)/installed ## run the tests on Debian's stock kernel (needs root and QEMU)
	@$(BIN)/python -m simulations.testbeds.vm.image
	exec $(BIN)/pytest -m nightly tests/e2e/vm $(ARGS)

# An emulated daemon needs about 12 CPU seconds to start, so the demo times out on a busy machine.
test-arm64: wheel ## run the wheel's demo and CNI tests on an emulated arm64 (needs Debian and Linux 6.7)
	@exec $(BIN)/python -m simulations.testbeds.arm64 dist/*.whl $(ARGS)

# There is no threshold. Tracing slows the code down, so a failed test does not suppress the report.
coverage: $(VENV)/dev $(VENV)/installed ## report the lines and branches that no test executes
	@rm -rf build/coverage
	status=0
	$(BIN)/coverage run -m pytest --numprocesses=logical --dist=worksteal --timeout=1800 $(ARGS) || status=$$?
	$(BIN)/coverage combine --quiet
	$(BIN)/coverage report
	$(BIN)/coverage html --directory build/coverage/html
	exit $$status

kubernetes: $(KUBERNETES)/bin/containerd $(TOOLS) ## install Kubernetes, containerd, dockerd, Helm
kubernetes: $(KUBERNETES)/bin/runc-testing/runc $(KUBERNETES)/bin/coredns

netbox: $(NETBOX)/installed $(VENV)/installed ## install NetBox for its nightly tests
	@echo "Starting NetBox. The first start migrates its database, which takes about ten minutes."
	exec $(BIN)/python -m simulations.testbeds.netbox.real

nomad: $(NOMAD)/installed ## install Nomad for its nightly test

network-services: $(VENV)/installed ## unpack networkd, NetworkManager and firewalld for their nightly tests
	@exec $(BIN)/python -m simulations.testbeds.network_services

image: $(VENV)/installed ## build deploy/Dockerfile into .cache for the image tests (takes minutes)
	@exec $(BIN)/python -m simulations.testbeds.kubernetes.dockerfile $(ARGS)

check: $(VENV)/dev $(VENV)/installed ## check formatting, lint, types and import rules
	@echo "ruff format"; $(BIN)/ruff format --check .
	echo "ruff check"; $(BIN)/ruff check .
	echo "tasks"; $(BIN)/python -m tools.unsupervised_tasks
	echo "mypy"; $(BIN)/mypy
	echo "lint-imports"; $(BIN)/lint-imports --no-logo

# Some benchmarks need an API server. A full run installs it first, unless KUBEBUILDER_ASSETS is set.
NAMED_PROGRAMS := $(filter-out file,$(origin KUBEBUILDER_ASSETS))
API_SERVER := $(if $(findstring --only,$(ARGS))$(NAMED_PROGRAMS),,$(KUBERNETES)/installed)
# A full run regenerates docs/reference/benchmarks.md.
bench: $(API_SERVER) $(VENV)/compiler $(VENV)/installed ## run benchmarks; ARGS="--only cni"
	@WEAVEIPAM_RELEASE=1 $(BIN)/python hatch_build.py
	exec $(BIN)/python -m simulations bench $(ARGS)

bench-compare: $(VENV)/installed ## find regressions between two benchmark results; OLD=a.json NEW=b.json
	@exec $(BIN)/python -m simulations bench-compare "$(OLD)" "$(NEW)"

bench-scale: $(VENV)/installed ## measure what scale.md lacks (takes hours); ARGS="--nodes 10,100 --again"
	@exec $(BIN)/python -m simulations scale $(ARGS)

sim: $(VENV)/installed ## simulate a cluster with random faults; ARGS="run --seeds 1-100", ARGS=list
	@exec $(BIN)/python -m simulations $(or $(ARGS),run)

sim-nightly: $(VENV)/dev $(VENV)/installed ## run or continue 1,000 seeds and the nightly tests (takes hours)
	@PYTHONPATH=tests/lib exec $(BIN)/python -m tools.nightly $(PARTS) $(ARGS)

wheel: $(VENV)/compiler $(VENV)/installed ## build dist/weaveipam-*.whl for Linux on x86_64 and aarch64
	@rm -rf dist
	WEAVEIPAM_RELEASE=1 $(BIN)/python -m build --wheel --no-isolation --outdir dist
	ls -l dist

# A failed release build leaves dist/ unchanged.
release: $(if $(IMAGE),$(VENV)/compiler $(VENV)/installed) ## build a release in dist/; IMAGE=NAME
	@if [ -z "$(IMAGE)" ]; then
	  echo "IMAGE is not set. Specify the container image that the release refers to:" >&2
	  echo "  make release IMAGE=registry.example.org/weaveipam" >&2
	  exit 1
	fi
	rm -rf build/release
	WEAVEIPAM_RELEASE=1 $(BIN)/python -m tools.release --download-url="$(DOWNLOAD_URL)" \
	  --source-url="$(SOURCE_URL)" "$(IMAGE)" build/release
	rm -rf dist
	mv build/release dist
	ls -l dist

# Sphinx reports a problem only when it reads the page, so every build starts from scratch.
docs: $(DOCS)/installed $(VENV)/installed ## build and check the website in build/docs/site; IMAGE=NAME
	@rm -rf $(DOCS)/site $(DOCS)/doctrees
	$(BIN)/python -m tools.cli_reference > $(DOCS)/commands.md
	export IMAGE="$(IMAGE)" COMMAND_REFERENCE="$(abspath $(DOCS))/commands.md"
	$(DOCS)/venv/bin/sphinx-build --quiet --fail-on-warning --conf-dir tools/website \
	  --doctree-dir $(DOCS)/doctrees $(ARGS) . $(DOCS)/site
	echo "Open file://$(CURDIR)/$(DOCS)/site/index.html"

generate: $(VENV)/installed ## regenerate all files that are derived from the sources
	@$(BIN)/python tools/pool_settings.py
	$(BIN)/python -m tools.findings_reference
	$(BIN)/python -m tools.release.version
	$(BIN)/python tools/chart_manifests.py
	$(BIN)/python -m tools.kubectl_script
	exec $(BIN)/python -m tools.openapi

lock: ## regenerate requirements/ from pyproject.toml; ARGS=--upgrade updates the pinned versions
	@$(find_python)
	[ -x .cache/uv/bin/uv ] || { "$$python" -m venv .cache/uv && .cache/uv/bin/pip install --quiet uv; }
	uv() {
	  .cache/uv/bin/uv pip compile --quiet --universal --generate-hashes --python-version 3.11 \
	    --custom-compile-command "make lock" $(ARGS) "$$@" > /dev/null
	}
	uv pyproject.toml --group pyproject.toml:dev --output-file requirements/dev.lock
	uv --group pyproject.toml:docs --output-file requirements/docs.lock
	# These files share an environment with dev.lock, so they must pin the same versions.
	uv pyproject.toml --constraint requirements/dev.lock --output-file requirements/runtime.lock
	for group in build compiler grpc; do
	  uv --group pyproject.toml:$$group --constraint requirements/dev.lock \
	    --output-file requirements/$$group.lock
	done
	echo "The lock files in requirements/ are up to date with pyproject.toml"

clean: ## remove build output and caches, but keep .venv
	@rm -rf build dist cni/bin .cache .hypothesis .pytest_cache .mypy_cache .ruff_cache .import_linter_cache
	find . -name __pycache__ -not -path './$(VENV)/*' -prune -exec rm -rf {} +
	rm -f $(VENV)/installed

# --- the environment ---------------------------------------------------------------------------

# Sets $python, or exits with a message about what is missing. Debian ships ensurepip, which virtual
# environments need, in a separate package, so an interpreter that has the module is preferred.
define find_python
python=; bare=
for candidate in $(PYTHONS); do
  "$$candidate" -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null || continue
  if "$$candidate" -c 'import ensurepip, venv' 2>/dev/null; then python=$$candidate; break; fi
  bare=$${bare:-$$candidate}
done
if [ -z "$$python" ] && [ -n "$$bare" ]; then
  echo "$$bare cannot create a virtual environment: ensurepip is missing. On Debian and Ubuntu, run:" >&2
  echo "  apt-get install python3-venv" >&2
  exit 1
fi
if [ -z "$$python" ]; then
  echo "weaveipam needs Python 3.11 or newer, but found none. Tried: $(strip $(PYTHONS))." >&2
  echo "Install it, or specify its path: make PYTHON=/path/to/python3.12" >&2
  exit 1
fi
endef

# Creates the virtual environment, or recreates it if its interpreter no longer exists.
define make_venv
if ! $(BIN)/python -c '' 2>/dev/null; then
  $(find_python)
  echo "Creating $(VENV) with $$("$$python" --version) ($$(command -v "$$python"))"
  "$$python" -m venv --clear $(VENV)
fi
endef

install := $(BIN)/python -m pip install --quiet --require-hashes --requirement

# The dependencies of the demo and the daemon.
$(VENV)/locked: requirements/runtime.lock requirements/build.lock
	@$(make_venv)
	echo "Installing packages into $(VENV), verified against the hashes in requirements/ (18 MB to download)"
	$(install) requirements/runtime.lock --requirement requirements/build.lock
	touch $@

# The test and lint dependencies, including the above. Most modules are never imported, so none is compiled.
$(VENV)/dev: requirements/dev.lock
	@$(make_venv)
	echo "Installing $$(grep -c '^[a-z0-9].*==' $<) packages into $(VENV), verified against the hashes in $<."
	echo "First run only: 150 MB to download, 600 MB on disk, mostly ziglang (a C compiler for release wheels)."
	$(install) $< --no-compile
	[ -e $(VENV)/locked ] || touch $(VENV)/locked
	touch $(VENV)/compiler $@

$(VENV)/compiler: requirements/compiler.lock
	@$(make_venv)
	echo "Installing ziglang, a C compiler, into $(VENV): 97 MB to download, 410 MB on disk"
	$(install) $<
	touch $@

# The project itself, in editable mode. Only changes to the inputs of the build hook need a reinstall.
$(VENV)/installed: $(VENV)/locked pyproject.toml $(wildcard hatch_build.py cni/native/*.[ch])
	@echo "Installing weaveipam into $(VENV) (editable), and compiling the CNI plugin"
	$(BIN)/python hatch_build.py || $(MAKE) $(VENV)/compiler
	$(BIN)/python -m pip install --quiet --no-deps --no-build-isolation --editable .
	touch $@

$(DOCS)/installed: requirements/docs.lock
	@$(find_python)
	echo "Installing Sphinx into $(DOCS)/venv, verified against the hashes in $<"
	"$$python" -m venv --clear $(DOCS)/venv
	$(DOCS)/venv/bin/python -m pip install --quiet --require-hashes --no-compile --requirement $<
	touch $@

# Installs the wheel with its runtime dependencies. The next rule adds those of .venv, for the tests.
$(INSTALLED)/runtime: $(wildcard dist/*.whl) requirements/runtime.lock
	@if [ -z "$(wildcard dist/*.whl)" ]; then
	  echo "There is no wheel in dist/. Build it first: make wheel" >&2
	  exit 1
	fi
	$(make_venv)
	echo "Installing $(wildcard dist/*.whl) into $(INSTALLED)"
	$(BIN)/python -m venv --clear $(INSTALLED)
	$(INSTALLED)/bin/python -m pip install --quiet --require-hashes --requirement requirements/runtime.lock
	$(INSTALLED)/bin/python -m pip install --quiet --no-deps dist/*.whl
	touch $@

# Python ignores the .pth files in a directory that is added in this way, so the sources stay invisible.
SITE_PACKAGES := -c 'import sysconfig; print(sysconfig.get_path("purelib"))'
$(INSTALLED)/tests: $(INSTALLED)/runtime $(VENV)/dev
	@$(BIN)/python $(SITE_PACKAGES) > "$$($(INSTALLED)/bin/python $(SITE_PACKAGES))/dev.pth"
	touch $@

# --- Kubernetes for tests ----------------------------------------------------------------------

define need_micromamba
if ! command -v micromamba > /dev/null; then
  echo "micromamba is not on PATH. It is needed to install Kubernetes from conda-forge." >&2
  echo "Install micromamba, or set KUBEBUILDER_ASSETS to a directory with the Kubernetes binaries." >&2
  exit 1
fi
endef

from_conda_forge := --quiet --yes --prefix "$(CURDIR)/$(KUBERNETES)" --override-channels --channel conda-forge

$(KUBERNETES)/installed:
	@$(need_micromamba)
	echo "Installing Kubernetes $(KUBERNETES_VERSION) from conda-forge into $(KUBERNETES): 600 MB on disk"
	rm -rf $(KUBERNETES)
	micromamba create $(from_conda_forge) \
	  $(foreach part,server node client,kubernetes-$(part)=$(KUBERNETES_VERSION))
	touch $@

$(TOOLS): $(KUBERNETES)/installed
	@$(need_micromamba)
	echo "Installing Helm $(HELM_VERSION) and actionlint $(ACTIONLINT_VERSION) into $(KUBERNETES)"
	micromamba install $(from_conda_forge) kubernetes-helm=$(HELM_VERSION) actionlint=$(ACTIONLINT_VERSION)
	touch $@

# If conda-forge has no build for this machine, the tests that need cluster DNS are skipped.
$(KUBERNETES)/bin/coredns: | $(TOOLS)
	@$(need_micromamba)
	echo "Installing CoreDNS $(COREDNS_VERSION) into $(KUBERNETES)"
	micromamba install $(from_conda_forge) coredns=$(COREDNS_VERSION) || true

# If this fails, it prints the reason, and test nodes fall back to the host's containerd.
$(KUBERNETES)/bin/containerd: | $(KUBERNETES)/installed $(VENV)/installed
	@echo "Installing containerd 2 and the standard CNI plugins from Debian testing into $(@D): 160 MB on disk"
	$(BIN)/python -m simulations.testbeds.kubernetes.runtime $(@D) || true

$(KUBERNETES)/bin/runc-testing/runc: | $(KUBERNETES)/installed $(VENV)/installed
	@echo "Installing dockerd and runc from Debian testing into $(KUBERNETES)/bin"
	$(BIN)/python -m simulations.testbeds.docker $(KUBERNETES)/bin || true

# --- NetBox for tests --------------------------------------------------------------------------

# NetBox needs a newer Python than weaveipam does. Its database driver is compiled, and needs libpq-dev.
$(NETBOX)/installed:
	@$(need_micromamba)
	echo "Installing NetBox $(NETBOX_VERSION) from PyPI into $(NETBOX): 700 MB on disk"
	rm -rf $(NETBOX)
	micromamba create --quiet --yes --prefix "$(CURDIR)/$(NETBOX)" --override-channels --channel conda-forge \
	  python=3.12 pip
	CFLAGS=-O0 $(NETBOX)/bin/python -m pip install --quiet netbox==$(NETBOX_VERSION)
	touch $@

# --- Nomad for tests ---------------------------------------------------------------------------

$(NOMAD)/installed:
	@$(need_micromamba)
	echo "Installing Nomad $(NOMAD_VERSION) from conda-forge into $(NOMAD): 160 MB on disk"
	rm -rf $(NOMAD)
	micromamba create --quiet --yes --prefix "$(CURDIR)/$(NOMAD)" --override-channels --channel conda-forge \
	  nomad=$(NOMAD_VERSION)
	touch $@
