# `make help` lists the targets.

SHELL := bash
.SHELLFLAGS := -euo pipefail -c
.ONESHELL:
.DEFAULT_GOAL := help

CARGO ?= cargo
TARGET := $(or $(CARGO_TARGET_DIR),target)
HOST := $(shell rustc -vV 2>/dev/null | sed -n 's/^host: //p')
XTASK ?= $(CARGO) run -q --bin xtask --
FUZZ_SECONDS ?= 60
# The version of the library that draws the diagrams of the site.
MERMAID := 11.12.0
export CARGO

# The Cargo profile: `image`, `dist`, `release-local` and `bench*` default to release-lto, `static` to release, `run` and `demo` to dev.
# All but dev link statically.
image dist release-local bench bench-page: PROFILE ?= release-lto
static: PROFILE ?= release
run: PROFILE ?= dev
IS_DEV = $(filter dev,$(PROFILE))
OUTPUT = $(TARGET)/$(if $(IS_DEV),debug,$(HOST)/$(PROFILE))
# Packed relocations save 0.7 MB, but a program that is linked with a glibc before 2.36 cannot start with them.
PACK_RELOCATIONS = $(shell getconf GNU_LIBC_VERSION 2>/dev/null | awk -F. '$$2 >= 36 { print "-C link-arg=-Wl,-z,pack-relative-relocs" }')
STATIC_BUILD = RUSTFLAGS="-C target-feature=+crt-static $(PACK_RELOCATIONS) $(2)" $(CARGO) build --profile $(PROFILE) --target $(HOST)
# $(call BUILD,PROGRAM...[,RUSTFLAGS]). Without -p, Cargo resolves the same features as for the tests, and compiles nothing twice.
# Optimised builds leave out the features that only tests need.
BUILD = $(if $(IS_DEV),$(CARGO) build,$(STATIC_BUILD) -p broker -p operator -p bench) --locked $(1:%=--bin %)
# Without the commit id, the driver changes only with its code.
BUILD_DRIVER = CGO_ENABLED=0 go -C testing/bench/driver build -trimpath -buildvcs=false -o "$(abspath $(OUTPUT))/"

# Profile-guided optimisation, for `dist`, `release-local` and `bench-page`. PGO=no builds the broker only once.
PGO ?= yes
PGO_PROFILE = $(abspath $(TARGET))/pgo/myelin.profdata
# The instrumented build has a fixed commit id, so that a commit which changes no code keeps the profile.
define GUIDED_BUILD
$(BUILD_DRIVER)
testing/packaging/pgo.sh "$(OUTPUT)" "$(PGO_PROFILE)" env MYELIN_COMMIT=training $(call BUILD,myelin bench,-C profile-generate)
$(call BUILD,$(1),-C profile-use=$(PGO_PROFILE))
endef
# $(call RELEASE_BUILD,PROGRAM...) builds what a release ships.
RELEASE_BUILD = $(call $(if $(IS_DEV)$(filter no,$(PGO)),BUILD,GUIDED_BUILD),$(1))

.PHONY: help
help: ## List the targets
	@sed -n 's/^\([a-z0-9-]*\):.*## \(.*\)/  \1\t\2/p' Makefile | expand -t 16

.PHONY: run
run: ## Run a local three-server JetStream cluster until Ctrl-C; needs only Rust
	@$(call BUILD,myelin)
	exec testing/demo/local.sh "$(OUTPUT)/myelin" "$(TARGET)/run"

.PHONY: build
build: ## Build the broker and the operator for development
	$(CARGO) build --bin myelin --bin myelin-operator

.PHONY: check
check: ## Type-check everything
	$(CARGO) check --all-targets
	$(CARGO) check --test '*'

.PHONY: quick
quick: tidy lint-format lint-rust ## Run the Rust lints and the unit tests; needs only Rust
	$(CARGO) test --quiet --lib --bins --no-fail-fast

.PHONY: test
test: ## Run the Rust lints, unit tests and black-box tests; needs only Rust. STAGES="broker e2e" runs whole stages instead
	@testing/test.sh $(STAGES)

.PHONY: test-system
test-system: ## Run the other lints and short tests, with nats-server and Kubernetes; installs its tools, and needs root
	@testing/test.sh --system $(STAGES)

.PHONY: test-sample
test-sample: ## Run the few seeds and long tests that the commit's hash selects
	@testing/test.sh --sample $(STAGES)

.PHONY: test-long
test-long: ## Run the long tests: many seeds, scale, wide end-to-end scenarios
	@testing/test.sh --long $(STAGES)

.PHONY: setup
setup: ## Install the tools of `make test-system`, and run nothing
	@testing/test.sh --setup

.PHONY: it
it: ## Run the broker's black-box tests, including those that need nats-server
	MYELIN_MINIO="$$(testing/tools/minio.sh)" MYELIN_REFERENCE="$$(testing/tools/build.sh)/nats-server" \
		$(CARGO) test --test blackbox

.PHONY: e2e
e2e: ## Run the end-to-end tests in the local Kubernetes
	@testing/test.sh e2e

.PHONY: lint lint-format lint-rust lint-dependencies lint-go lint-python lint-javascript lint-lua lint-shell lint-charts lint-workflows lint-examples
lint: tidy lint-format lint-rust lint-dependencies lint-go lint-python lint-javascript lint-lua lint-shell lint-charts lint-workflows lint-examples ## Lint Rust, dependencies, Go, Python, JavaScript, Lua, shell scripts, charts, workflows and examples

lint-format:
	$(CARGO) fmt --all --check

# Clippy is the compiler of the dev profile (.cargo/rustc-wrapper.sh), and Cargo repeats the warnings of cached builds.
lint-rust: export CARGO_BUILD_WARNINGS = deny
lint-rust:
	testing/tools/check-lints.sh $(CARGO) build
	$(CARGO) build --all-targets --keep-going
	$(CARGO) build --test '*' --keep-going

lint-dependencies:
	$(CARGO) deny --log-level error check bans licenses sources

lint-go:
	gofmt -l docs/examples testing/kubernetes testing/clients/go testing/bench/driver | (! grep .)
	CGO_ENABLED=0 go -C testing/kubernetes vet -trimpath ./...
	CGO_ENABLED=0 go -C docs/examples/worker vet -trimpath ./...
	CGO_ENABLED=0 go -C docs/examples/parcels vet -trimpath ./...
	CGO_ENABLED=0 go -C docs/examples/tenants vet -trimpath ./...
	CGO_ENABLED=0 go -C testing/clients/go vet -trimpath ./...
	CGO_ENABLED=0 go -C testing/bench/driver vet -trimpath ./...

lint-python:
	git ls-files -z '*.py' | xargs -0 flake8 --max-line-length 110
	git ls-files -z '*.py' | xargs -0 mypy --strict --ignore-missing-imports --cache-dir "$(TARGET)/mypy"

lint-javascript:
	testing/browser/npm.sh lint

lint-lua:
	git ls-files -z '*.lua' | xargs -0 luacheck --std lua51 --quiet

lint-shell:
	git ls-files -z '*.sh' .ci/run | xargs -0 shellcheck --external-sources

lint-charts:
	"$$(testing/tools/build.sh)/helm" lint charts/operator charts/operator-crds
	testing/packaging/check-runbooks.sh

lint-workflows:
	actionlint

lint-examples:
	testing/packaging/check-examples.sh

.PHONY: audit
audit: ## Check dependencies for security advisories; needs cargo-deny and internet access
	$(CARGO) deny check advisories

.PHONY: tidy
tidy: ## Check dependency rules, file sizes, spelling and generated files
	$(XTASK) tidy
	$(XTASK) codegen --check

.PHONY: codegen
codegen: ## Regenerate the files that are derived from Rust types
	$(XTASK) codegen

.PHONY: docs
docs: ## Build the manual as a site in target/site; needs npm and Python 3.15
	@venv="$(TARGET)/site-venv"
	if ! cmp -s testing/site/requirements.txt "$$venv/requirements.txt"; then
	  python3 -m venv --clear "$$venv"
	  "$$venv/bin/pip" install --quiet --disable-pip-version-check --requirement testing/site/requirements.txt
	  cp testing/site/requirements.txt "$$venv"
	fi
	[ -e "$$venv/mermaid-$(MERMAID).tgz" ] || npm pack --silent --pack-destination "$$venv" mermaid@$(MERMAID)
	MERMAID_PACKAGE="$$venv/mermaid-$(MERMAID).tgz" PYTHONDONTWRITEBYTECODE=1 \
	  "$$venv/bin/mkdocs" build --strict --site-dir "$(abspath $(TARGET))/site"
	echo "To read it: python3 -m http.server --bind 127.0.0.1 --directory $(TARGET)/site"

.PHONY: screenshots
screenshots: ## Retake the manual's pictures of the console; needs npm, Chromium and pngquant
	$(CARGO) build --bin myelin
	MYELIN_BROKER="$$(realpath $(TARGET)/debug/myelin)" testing/browser/npm.sh screenshots

.PHONY: static
static: ## Link the broker statically, as a release does, and print its path
	@$(call BUILD,myelin)
	realpath "$(OUTPUT)/myelin"

.PHONY: image
image: ## Write image archives to target/images, without a container engine
	@$(call BUILD,myelin myelin-operator)
	testing/packaging/images.sh "$(OUTPUT)" "$(TARGET)/images" dev

.PHONY: dist
dist: ## Write binaries, images, charts, install.yaml and checksums to target/dist
	@$(call RELEASE_BUILD,myelin myelin-operator)
	rm -rf "$(TARGET)/dist"
	testing/packaging/dist.sh "$(OUTPUT)" "$(TARGET)/dist"

.PHONY: release-local
release-local: ## Publish a release to a local registry, and install from it; needs what the demo needs
	@$(call RELEASE_BUILD,myelin myelin-operator)
	testing/packaging/rehearse.sh "$(OUTPUT)"

.PHONY: chart
chart: ## Package both charts
	@helm="$$(testing/tools/build.sh)/helm"
	mkdir -p $(TARGET)/charts
	for chart in operator-crds operator; do "$$helm" package charts/$$chart --destination $(TARGET)/charts; done

.PHONY: bench bench-page
bench: ## Benchmark Myelin against nats-server; ARGS="--cases core" selects cases
bench: COMPILE = BUILD
bench: MEASURE = bench compare --ours $(OUTPUT)/myelin --reference "$$tools/nats-server" $(ARGS)
bench-page: ## Measure and rewrite docs/benchmarks.md; needs root, Python and Mosquitto
bench-page: COMPILE = RELEASE_BUILD
bench-page: MEASURE = testing/bench/page.py "$(TARGET)/bench-results"
bench bench-page:
	@$(call $(COMPILE),myelin bench)
	tools=$$(testing/tools/build.sh)
	$(BUILD_DRIVER)
	PATH=$$tools:$(abspath $(OUTPUT)):$$PATH $(MEASURE)

.PHONY: fuzz
fuzz: ## Fuzz every parser for FUZZ_SECONDS each
	@command -v cargo-fuzz > /dev/null || $(CARGO) install --locked cargo-fuzz
	cd testing/fuzz
	for target in fuzz_targets/*.rs; do
	  RUSTC_BOOTSTRAP=1 $(CARGO) fuzz run --fuzz-dir . "$$(basename "$$target" .rs)" -- -max_total_time=$(FUZZ_SECONDS)
	done

.PHONY: demo
demo: ## Show failover and autoscaling in Kubernetes; CONTEXT=name uses your own cluster
	@testing/demo/run.sh

.PHONY: demo-down
demo-down: ## Remove everything that the demo created
	@testing/demo/remove.sh

.PHONY: tools
tools: ## Build the pinned Go programs (nats, nsc, nats-server), fetch Helm, and print their paths
	@directory=$$(testing/tools/build.sh) && ls -d "$$directory"/*

.PHONY: kubernetes
kubernetes: ## Install the local Kubernetes and print the paths of its programs
	@directory=$$(testing/kubernetes/build.sh) && ls -d "$$directory"/*
