# Development and CI tasks. Requires rustup or nix; each target installs the other tools it needs.

CARGO ?= cargo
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
BUILD = $(if $(filter dist,$(PROFILE)),release/build,$(CARGO) build $(FLAGS) --profile $(PROFILE) --workspace)

# $(call timed,NAME,COMMAND) runs the command and appends its duration to the file $STEPS, if set.
timed = echo "=== $(1)"; start=$$(date +%s); { $(2); } && echo "$$(($$(date +%s) - start)) $(1)" >> "$${STEPS:-/dev/null}"

.NOTPARALLEL:
.PHONY: correctness clients demo test test-programs test-all format spelling dependencies check bench bench-peers bench-scale dist release package image book sim sim-release guest-toolchain language-toolchains monitoring-tools network-tools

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
## With BASE, the default is PARTS=path: puts and gets against their targets; its last rows need
## micromamba, to install etcd and Valkey
## BASE is built without profile-guided optimization, so add PGO=0 to measure a code change
bench: guest-toolchain
ifdef BASE
	test -d $(BASE_DIR) || git archive --prefix=$(BASE_DIR)/ $(BASE) | tar x
	@# Both builds use the current load generator, which Cargo discovers in src/bin.
	rm -f $(BASE_DIR)/benches/src/bin/aspen-load.rs
	install -CD -m 644 -t $(BASE_DIR)/benches/src/bin/aspen-load benches/src/bin/aspen-load/*
	cd $(BASE_DIR) && $(CARGO) build --profile dist --workspace $(LOAD_PROGRAMS) $(if $(OTHER_PARTS),--bin aspen-bench)
	@# An older build may reject the current examples, so it runs with its own.
	printf '#!/bin/sh\ncd $(BASE_DIR) && exec target/dist/aspen-bench "$$@"\n' > $(BASE_DIR)/target/dist/bench
	chmod +x $(BASE_DIR)/target/dist/bench
endif
	release/build $(LOAD_PROGRAMS) --bin aspen-bench $(if $(OTHER_PARTS),--lib)
	target/dist/aspen-bench $(if $(BASE),--base $(BASE_DIR)/target/dist/bench) $(PARTS)
	$(if $(and $(BASE),$(filter path transfers,$(or $(PARTS),path))),python3 benches/suite targets)

## bench-peers: compare with etcd, Valkey and PostgreSQL, and write docs/performance.md
## bench-scale: load 20 million keys, and write the results to docs/operations/sizing.md
## ARGS passes options; `python3 benches/suite peers --help` lists them
bench-peers bench-scale: guest-toolchain
	release/build $(LOAD_PROGRAMS)
	python3 benches/suite $(@:bench-%=%) $(ARGS)

## dist: build target/dist/aspen for production, with profile-guided optimization
## PGO=0 omits that here and in every other production build, which halves the build time
dist: guest-toolchain
	release/build --bin aspen

## release: build this platform's release files in target/artifacts, then install and test each one
release: guest-toolchain
	@changes=$$(git status --porcelain) && test -z "$$changes" \
	|| { echo "$$changes"; echo "a release needs a clean clone; commit or remove these changes"; exit 1; }
	@python3 -c 'import ensurepip, tomllib' && npm --version >/dev/null \
	&& { test "$$(uname -s)" != Linux || dpkg-deb --version >/dev/null; } \
	|| { echo "a release needs Python 3.11 with venv, Node.js with npm and, on Linux, dpkg-deb"; exit 1; }
	@$(call timed,release: build,release/build --bin aspen --lib)
	@$(call timed,release: assemble,rm -rf target/artifacts && release/assemble.py target/dist target/artifacts)
	@$(call timed,release: verify,release/verify.py target/artifacts)

## package: build a Debian package in target/
package: dist
	host/aspen/package/debian.sh target/dist/aspen target

## clients: build the Python wheels and npm tarballs in target/clients; PROFILE=dist optimizes them
clients: $(if $(filter dist,$(PROFILE)),guest-toolchain)
	$(BUILD) --lib
	python3 host/bindings/package.py target/$(if $(filter dev,$(PROFILE)),debug,$(PROFILE)) target/clients

# The image builder: podman, buildah or docker.
ENGINE ?= podman

## image: build the container image `aspen`
image: dist
	install -D target/dist/aspen target/image/aspen
	$(ENGINE) build --tag aspen --file host/aspen/package/Containerfile target/image

## book: build searchable documentation in target/book/html; requires mdBook 0.5.2
book:
	rm -rf target/book && mkdir -p target/book/pages
	git ls-files -z | xargs -0 cp --parents -t target/book/pages
	sed -e 's#](#](docs/#' -e 's#](docs/\.\./#](#' docs/SUMMARY.md > target/book/pages/SUMMARY.md
	cp docs/book.toml target/book && mdbook build target/book

## correctness: run five nodes under faults for 30 minutes and write docs/correctness.md; needs root
## PROFILE=dist tests the production build; ARGS="--duration 5m --seed 7" sets options (see --help)
correctness: guest-toolchain
	@command -v nft >/dev/null && command -v ip >/dev/null \
	&& find /usr/lib* /usr/local/lib -maxdepth 3 -name libfaketimeMT.so.1 | grep -q . \
	|| { apt-get update -qq && apt-get install -y -qq --no-install-recommends nftables iproute2 libfaketime; }
	$(CARGO) test $(PORCUPINE) && $(CARGO) build $(PORCUPINE)
	$(CARGO) --config .cargo/bugs.toml build $(FEATURES) --workspace --bin aspen
	mkdir -p target/correctness && rm -f $(BUG_BINARY) && mv target/debug/aspen $(BUG_BINARY)
	$(CARGO) build $(FLAGS) --workspace --bin aspen --bin aspen-correctness
	$(if $(BINARY),,$(BUILD) --bin aspen)
	target/debug/aspen-correctness --bug-binary $(BUG_BINARY) --page docs/correctness.md \
	  --binary $(or $(BINARY),target/$(PROFILE:dev=debug)/aspen \
	  --build "commit $$(release/commit) with the $(PROFILE) profile") $(ARGS)
correctness: PORCUPINE = --locked --quiet --manifest-path tests/porcupine/Cargo.toml --target-dir target/porcupine
correctness: BUG_BINARY = target/correctness/aspen-with-bugs

## sim: run the deterministic simulator; SEEDS=2000 runs more seeds, SEED=7 replays one
sim: guest-toolchain
	$(CARGO) sim $(if $(SEED),run $(SEED),sweep --seeds $(or $(SEEDS),600))

## sim-release: run or resume this commit's sweep of 10,000 seeds, and write its page; takes hours
sim-release: guest-toolchain
	$(CARGO) --config .cargo/sim.toml --config .cargo/sweep.toml run --profile dist --package aspen-tests \
	  --bin aspen-sim -- release --first $(if $(SEEDS),--seeds $(SEEDS)) $(if $(JOBS),--jobs $(JOBS))

# Installs the C, JavaScript and Python toolchains from Debian, npm and PyPI. If one cannot be
# installed, prints a warning, and its tests are skipped.
language-toolchains:
	@examples/bank-c/build.sh --install || echo "no clang for wasm32: C is not tested"
	@examples/bank-js/build.sh --install || echo "no componentize-js: JavaScript is not tested"
	@examples/bank-py/build.sh --install || echo "no componentize-py: Python is not tested"
	@test -x target/python-tools/bin/gunicorn || { python3 -m venv target/python-tools \
	  && target/python-tools/bin/pip install --quiet --disable-pip-version-check mypy==2.4.1 fastapi==0.168.3 \
	       uvicorn==0.58.0 gunicorn==27.0.1; } \
	|| echo "no mypy or uvicorn: types and services in Python are not tested"
	@test -d target/node-tools/node_modules/esbuild || npm install --prefix target/node-tools --no-audit --no-fund \
	       --loglevel error typescript@5.9.3 @types/node@20.19.43 express@5.3.0 @types/express@5.0.6 pyright@1.1.414 \
	       playwright-core@1.64.1 esbuild@0.28.2 \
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
	@test -d "$$(rustc --print target-libdir --target wasm32-unknown-unknown 2>/dev/null)" \
	|| dpkg -s rustc-web rust-web-src cargo-web lld-22 >/dev/null 2>&1 \
	|| rustup target add wasm32-unknown-unknown 2>/dev/null \
	|| { echo "installing Debian's toolchain for WebAssembly guests"; \
	     apt-get update -qq && apt-get install -y -qq --no-install-recommends \
	       rustc-web rust-web-src cargo-web lld-22; } \
	|| { echo "cannot install a toolchain for wasm32-unknown-unknown; run as root, or:"; \
	     echo "  rustup target add wasm32-unknown-unknown"; exit 1; }
