# Development and CI tasks. Requires rustup or nix; each target installs the other tools it needs.

CARGO ?= cargo
# The number of seeds that `make sim` runs.
SEEDS ?= 600
# The demo shares its artifacts with `make test`. `make demo PROFILE=release` runs faster, but takes
# much longer to build.
PROFILE ?= dev
# Huge pages make rustc about 5% faster.
export MALLOC_CONF ?= thp:always,metadata_thp:always
# The demo and the benchmarks use the same code cache as the tests (.cargo/config.toml).
export ASPEN_CACHE_DIR ?= $(CURDIR)/target/cache

# `--workspace` selects the same dependency features in every build, so nothing is compiled twice.
ALL_PROGRAMS = --workspace --bins --tests
DEMO_PROGRAMS = --workspace --bin aspen --bin aspen-demo
LOAD_PROGRAMS = --bin aspen --bin aspen-load
# Empty if the selected benchmarks need no other programs. Linking each other program takes minutes.
OTHER_PARTS = $(filter-out path transfers large-state tables queries live wan,$(or $(PARTS),$(if $(BASE),path,all)))
BASE_DIR = target/base/$(shell git rev-parse --short=12 $(BASE))

# cargo-nextest runs test binaries in parallel; `cargo test` runs them one at a time.
TESTS = $(if $(shell $(CARGO) nextest --version 2>/dev/null),$(NEXTEST),$(CARGO) test --workspace --tests $(FLAGS))

# Cluster tests are mostly idle, so the simulator is built alongside them at the lowest priority.
# Given the list of binaries, nextest does not wait for the build lock. The pipe carries no data:
# unlike `&`, it lets Ctrl-C stop both sides.
NEXTEST = $(CARGO) nextest list --workspace $(FLAGS) --list-type binaries-only --message-format json > target/tests.json \
  && nice -n 19 $(CARGO) sim-test $(FEATURES) --no-run > /dev/null 2>&1 | $(CARGO) nextest run --binaries-metadata target/tests.json

# `CHECK=1` runs Clippy and rustdoc during compilation, which is faster than `make check` in a
# clean clone.
FLAGS = $(if $(CHECK),--config "build.rustc-workspace-wrapper='.ci/checked'") $(FEATURES)

# $(call timed,NAME,COMMAND) runs the command and appends its duration to the file $STEPS, if set.
timed = echo "=== $(1)"; start=$$(date +%s); { $(2); } && echo "$$(($$(date +%s) - start)) $(1)" >> "$${STEPS:-/dev/null}"

.NOTPARALLEL:
.PHONY: demo test test-programs test-all format spelling dependencies check bench package image book sim guest-toolchain language-toolchains monitoring-tools network-tools

## demo: load 69,659 real purchases into a table on three nodes, add an index and kill the leader
demo: guest-toolchain
	@$(call timed,demo: build,$(CARGO) build $(FLAGS) --profile $(PROFILE) $(DEMO_PROGRAMS))
	@$(call timed,demo: run,target/$(if $(filter dev,$(PROFILE)),debug,$(PROFILE))/aspen-demo)

## test: run all tests, and 1/12 of the simulator's seeds and injected bugs (rotating by commit)
test: test-programs
	@$(call timed,doctests,$(CARGO) test --workspace --doc $(FLAGS))
	@$(call timed,tests: run (while the simulator is built),$(TESTS))
	@$(call timed,simulator: run,$(CARGO) sim-test $(FEATURES) -- --show-output --test-threads 2)

# Builds the test binaries and installs the tools that they run.
test-programs: guest-toolchain
	@mkdir -p target; \
	( $(call timed,tools: install (while the tests are built),$(MAKE) --no-print-directory language-toolchains monitoring-tools network-tools) ) \
	  > target/languages.log 2>&1 & languages=$$!; \
	$(call timed,tests: build,$(CARGO) build $(FLAGS) $(ALL_PROGRAMS)); built=$$?; \
	wait $$languages; cat target/languages.log; exit $$built

## test-all: every test with every seed and bug, and the golden calls on an interpreter
test-all: FEATURES = --features aspen-functions/interpreter
test-all: export ASPEN_SHARE = 1/1
test-all: test

format:
	@$(call timed,format,$(CARGO) fmt --all --check)

spelling:
	@$(call timed,spelling,.ci/tool typos --format brief)

dependencies:
	@$(call timed,licenses and bans,.ci/tool cargo-deny --locked check licenses bans sources)

## check: formatting, spelling, dependency policy, Clippy and rustdoc
check: format spelling dependencies
	@$(call timed,lints,$(CARGO) clippy --workspace --all-targets -- -D warnings)
	@$(call timed,documentation,RUSTDOCFLAGS="-D warnings" $(CARGO) doc --workspace --no-deps)
	@if [ -x "$$(command -v nix-instantiate)" ]; then nix-instantiate --parse flake.nix >/dev/null; fi

## bench: run the benchmarks with the production profile
## PARTS="cluster embedded" selects benchmarks; BASE=<revision> compares with that revision
## With BASE, the default is PARTS=path: puts, gets and watches against their targets
bench: guest-toolchain
ifdef BASE
	test -d $(BASE_DIR) || git archive --prefix=$(BASE_DIR)/ $(BASE) | tar x
	@# Both builds use the current load generator, which Cargo discovers in src/bin.
	install -CD -m 644 -t $(BASE_DIR)/benches/src/bin benches/src/bin/aspen-load.rs
	cd $(BASE_DIR) && $(CARGO) build --profile dist --workspace $(LOAD_PROGRAMS) $(if $(OTHER_PARTS),--bin aspen-bench)
	@# An older build may reject the current examples, so it runs with its own.
	printf '#!/bin/sh\ncd $(BASE_DIR) && exec target/dist/aspen-bench "$$@"\n' > $(BASE_DIR)/target/dist/bench
	chmod +x $(BASE_DIR)/target/dist/bench
endif
	$(CARGO) build --profile dist --workspace $(LOAD_PROGRAMS) --bin aspen-bench $(if $(OTHER_PARTS),--lib)
	target/dist/aspen-bench $(if $(BASE),--base $(BASE_DIR)/target/dist/bench) $(PARTS)

## package: build a Debian package in target/
package:
	$(CARGO) build --profile dist --bin aspen
	host/aspen/package/debian.sh target/dist/aspen target

# The image builder: podman, buildah or docker.
ENGINE ?= podman

## image: build the container image `aspen`
image:
	$(CARGO) build --profile dist --bin aspen
	install -D target/dist/aspen target/image/aspen
	$(ENGINE) build --tag aspen --file host/aspen/package/Containerfile target/image

## book: build searchable documentation in target/book/html; requires mdBook 0.5.2
book:
	rm -rf target/book && mkdir -p target/book/pages
	git ls-files -z | xargs -0 cp --parents -t target/book/pages
	sed -e 's#](#](docs/#' -e 's#](docs/\.\./#](#' docs/SUMMARY.md > target/book/pages/SUMMARY.md
	cp docs/book.toml target/book && mdbook build target/book

## sim: run the deterministic simulator; SEEDS=2000 runs more seeds, SEED=7 replays one
sim: guest-toolchain
	$(CARGO) sim $(if $(SEED),run $(SEED),sweep --seeds $(SEEDS))

# Installs the C, JavaScript and Python toolchains from Debian, npm and PyPI. If one cannot be
# installed, prints a warning, and its tests are skipped.
language-toolchains:
	@examples/bank-c/build.sh --install || echo "no clang for wasm32: C is not tested"
	@examples/bank-js/build.sh --install || echo "no componentize-js: JavaScript is not tested"
	@examples/bank-py/build.sh --install || echo "no componentize-py: Python is not tested"
	@test -x target/python-tools/bin/mypy || { python3 -m venv target/python-tools \
	  && target/python-tools/bin/pip install --quiet --disable-pip-version-check mypy==2.4.1 fastapi==0.168.3 \
	       uvicorn==0.58.0; } \
	|| echo "no mypy or uvicorn: types and services in Python are not tested"
	@test -d target/node-tools/node_modules/playwright-core || npm install --prefix target/node-tools --no-audit --no-fund \
	       --loglevel error typescript@5.9.3 @types/node@20.19.43 express@5.3.0 @types/express@5.0.6 pyright@1.1.414 \
	       playwright-core@1.64.1 \
	|| echo "no tsc, express or pyright: types and services in JavaScript are not tested"
	@command -v chromium >/dev/null || { apt-get update -qq && DEBIAN_FRONTEND=noninteractive \
	  apt-get install -y -qq --no-install-recommends chromium fonts-dejavu-core >/dev/null 2>&1; } \
	|| echo "no Chromium: the shop's page is not tested"

# Installs Debian's monitoring tools. Without them, the tests that use them are skipped.
monitoring-tools:
	@command -v promtool >/dev/null && command -v prometheus-node-exporter >/dev/null && command -v systemd-analyze >/dev/null \
	&& command -v tmux >/dev/null \
	|| { apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends \
	       prometheus prometheus-node-exporter systemd tmux >/dev/null 2>&1; } \
	|| echo "no promtool, node_exporter, systemd-analyze or tmux: monitoring is not tested"

# Installs the tools that emulate NAT, and builds iroh's relay server from its crate. Without them,
# the tests that use them are skipped.
network-tools:
	@command -v nft >/dev/null && command -v ip >/dev/null && command -v openssl >/dev/null \
	|| { apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends \
	       nftables iproute2 openssl >/dev/null 2>&1; } \
	|| echo "no nftables, iproute2 or openssl: wide-area networks are not tested"
	@CARGO_TERM_QUIET=true .ci/tool iroh-relay --version >/dev/null || echo "no iroh-relay: relays are not tested"

# Functions are built for wasm32-unknown-unknown. Where rustup cannot add that target, Debian's
# packages can build it from source (see host/toolchain/src/build.rs).
guest-toolchain:
	@rustup target list --installed 2>/dev/null | grep -q wasm32-unknown-unknown \
	|| dpkg -s rustc-web rust-web-src cargo-web lld-22 >/dev/null 2>&1 \
	|| rustup target add wasm32-unknown-unknown 2>/dev/null \
	|| { echo "installing Debian's toolchain for WebAssembly guests"; \
	     apt-get update -qq && apt-get install -y -qq --no-install-recommends \
	       rustc-web rust-web-src cargo-web lld-22; } \
	|| { echo "cannot install a toolchain for wasm32-unknown-unknown; run as root, or:"; \
	     echo "  rustup target add wasm32-unknown-unknown"; exit 1; }
