# Development and CI tasks; `make help` lists them. Only `make setup` installs system packages,
# apart from the fallback in `guest-toolchain`.

CARGO ?= cargo
# The demo shares its artifacts with the tests. `make demo PROFILE=release` runs faster, but takes
# much longer to build.
PROFILE ?= dev
BUILT = target/$(PROFILE:dev=debug)
# Huge pages make rustc about 5% faster.
export MALLOC_CONF ?= thp:always,metadata_thp:always
# The demo and the benchmarks use the same code cache as the tests (.cargo/config.toml).
export ASPEN_CACHE_DIR ?= $(CURDIR)/target/cache

# `CHECK=1` runs Clippy and rustdoc during compilation, which is faster than `make check` in a
# clean clone. It also optimizes the server's crates, for a run of all tests.
FLAGS = --locked $(if $(CHECK),--config .cargo/ci.toml) $(FEATURES)
BUILD = $(if $(filter dist,$(PROFILE)),release/build,$(CARGO) build $(FLAGS) --profile $(PROFILE) --workspace)

# cargo-nextest runs test binaries in parallel; `cargo test` runs them one at a time.
RUN_TESTS = $(CARGO) $(if $(shell $(CARGO) nextest --version 2>/dev/null),nextest run,test --tests --no-fail-fast)
# Cluster tests mostly wait for elections and restarts, so it takes several to keep a core busy.
# A system test starts several processes, and some have deadlines, so fewer of them run at once.
CORES := $(shell nproc 2>/dev/null || getconf _NPROCESSORS_ONLN)
test: export NEXTEST_TEST_THREADS ?= $(shell expr $(CORES) + 4)
test-system: export NEXTEST_TEST_THREADS ?= $(shell expr $(CORES) + 2)

# $(call timed,NAME,COMMAND) runs the command and appends its duration to the file $STEPS, if set.
timed = echo "=== $(1)"; start=$$(date +%s); { $(2); } && echo "$$(($$(date +%s) - start)) $(1)" >> "$${STEPS:-/dev/null}"

.NOTPARALLEL:
.PHONY: help demo sql test sim test-system setup test-all engine golden check format spelling dependencies \
  bench bench-report bench-scale bench-soak bench-pools bench-gateway bench-languages \
  dist release package clients image book correctness sim-release test-arm \
  system-build system-tools guest-toolchain

help:
	@sed -n 's/^## \{0,1\}//p' Makefile

## With Rust, its wasm32 target and a C compiler:
##   demo         load 69,659 real purchases on three nodes, kill the leader, reshard and query
demo: guest-toolchain
	@$(call timed,demo: build,$(CARGO) build $(FLAGS) --profile $(PROFILE) --bin aspen --bin aspen-demo)
	@$(call timed,demo: run,$(BUILT)/aspen-demo)

##   sql          build `aspen` and `aspen-sql`, which it needs for SQL, Arrow and Parquet
sql:
	$(CARGO) build $(FLAGS) --profile $(PROFILE) --workspace --bin aspen --bin aspen-sql

##   test         run the unit, model, golden and cluster tests, with 1/12 of the fuzz cases
test: guest-toolchain
	@$(call timed,test: build,$(CARGO) build $(FLAGS) --tests --config 'build.rustc-wrapper=".cargo/fast-tests"')
	@$(call timed,test: doctests,$(CARGO) test --quiet --doc $(FLAGS))
	@$(call timed,test: run,$(RUN_TESTS) $(FLAGS))

##   sim          run the simulator with 1/12 of its seeds and injected bugs, chosen by the commit;
##                SEEDS=2000 runs that many seeds, and SEED=7 replays one
sim: guest-toolchain
ifneq ($(SEED)$(SEEDS),)
	$(CARGO) sim $(if $(SEED),run $(SEED),sweep --seeds $(SEEDS))
else
	@$(call timed,sim: build,$(CARGO) sim-test $(FEATURES) --no-run)
	@$(call timed,sim: run,$(CARGO) sim-test $(FEATURES) -- --show-output --test-threads 2)
endif

##   engine       rebuild the JavaScript engine of the TypeScript SDK; also needs clang and llvm-ar
engine:
	guest-sdk/typescript/engine/build.sh

##   golden       regenerate the golden files and the reference pages; review the diff
golden: guest-toolchain
	UPDATE_GOLDEN=1 $(CARGO) test $(FLAGS) --test integration -- --nocapture golden_sets
	UPDATE_GOLDEN=1 $(CARGO) test $(FLAGS) --test integration match_on_fresh_instances
	UPDATE_GOLDEN=1 $(CARGO) test $(FLAGS) --test integration -- scripts:: client_gen::
	UPDATE_GOLDEN=1 $(CARGO) test $(FLAGS) --test cli --test integration reference::

##
## On Linux, as root:
##   setup        list and install the tools for the targets below; DRY_RUN=1 only lists them
setup:
	@$(call timed,setup,.ci/setup $(if $(DRY_RUN),--dry-run))

##   test-system  test disk and network faults, other languages, packages and the manual's commands;
##                runs the tests of the changed paths and 1/6 of the others; ASPEN_SHARE=1/1 runs all
test-system: system-tools guest-toolchain system-build
	@$(if $(CHANGED),cp $(CHANGED),.ci/changed >) target/changed-paths
	@$(NEXTEST) list $(SYSTEM) --message-format json | .ci/select target/changed-paths > $(SELECTED)
	@$(call timed,test-system: relay,! grep -q attacks::nat:: $(SELECTED) || .ci/tool iroh-relay --version)
	@$(call timed,test-system: run,$(NEXTEST) run $(SYSTEM) --filterset "$$(cat $(SELECTED))")
test-system: SELECTED = target/system-tests
test-system: NEXTEST = .ci/tool cargo-nextest nextest
test-system: SYSTEM = $(FLAGS) --workspace --profile system

system-build:
	@$(call timed,test-system: build,$(CARGO) build $(FLAGS) --workspace --bins --tests)

system-tools:
	@.ci/setup --check

##   test-all     run all three tiers, with every test, seed, bug and fuzz case, and the golden calls
##                on an interpreter
test-all: FEATURES = --features aspen-functions/interpreter
test-all: export ASPEN_SHARE = 1/1
test-all: system-tools test test-system sim

##   test-arm     cross-compile the golden calls for aarch64, and run them under QEMU
test-arm:
	tests/arm.sh

##   correctness  run five nodes under faults for 30 minutes and write docs/correctness.md;
##                PROFILE=dist tests the production build; ARGS="--duration 5m" sets options
correctness: guest-toolchain
	$(CARGO) test $(PORCUPINE) && $(CARGO) build $(PORCUPINE)
	$(CARGO) --config .cargo/bugs.toml build $(FEATURES) --workspace --bin aspen
	mkdir -p target/correctness && rm -f $(BUG_BINARY) && mv target/debug/aspen $(BUG_BINARY)
	$(CARGO) build $(FLAGS) --workspace --bin aspen --bin aspen-correctness
	$(if $(BINARY),,$(BUILD) --bin aspen)
	target/debug/aspen-correctness --bug-binary $(BUG_BINARY) --page docs/correctness.md \
	  --binary $(or $(BINARY),$(BUILT)/aspen \
	  --build "commit $$(release/commit) with the $(PROFILE) profile") $(ARGS)
correctness: PORCUPINE = --locked --quiet --manifest-path tests/porcupine/Cargo.toml --target-dir target/porcupine
correctness: BUG_BINARY = target/correctness/aspen-with-bugs

##
## Checks and benchmarks:
##   check        check formatting, spelling, dependencies, Clippy lints and API documentation
check: format spelling dependencies
	@$(call timed,lints,$(CARGO) clippy --workspace --all-targets -- -D warnings)
	@$(call timed,documentation,RUSTDOCFLAGS="-D warnings" $(CARGO) doc --workspace --no-deps)
	@if [ -x "$$(command -v nix-instantiate)" ]; then nix-instantiate --parse flake.nix >/dev/null; fi

format:
	@$(call timed,format,$(CARGO) fmt --all --check)

spelling:
	@$(call timed,spelling,.ci/tool typos --format brief)

dependencies:
	@$(call timed,licenses and bans,.ci/tool cargo-deny --workspace --locked check licenses bans sources)

##   bench        measure a plain release build; BASE=REVISION compares with that revision;
##                ARGS="put failover" selects benchmarks, and ARGS=--help lists them
bench: guest-toolchain
	python3 benches/suite run $(if $(BASE),--base $(BASE)) $(ARGS)

##   bench-languages  measure calls in Rust, TypeScript and Python; BASE=REVISION compares
bench-languages: guest-toolchain
	cargo build --release --locked --workspace --exclude aspen-sql --bin aspen --lib
	python3 benches/suite languages $(if $(BASE),--base $(BASE)) $(ARGS)

##   bench-pools  compare with PostgreSQL on real and emulated cores; BASE=REVISION compares too
bench-pools: guest-toolchain
	cargo build --release --locked --workspace --bin aspen --bin aspen-load
	python3 benches/suite pools $(if $(BASE),--base $(BASE)) $(ARGS)

##   bench-gateway  compare pgbench through the gateway with pgbench on PostgreSQL
bench-gateway: guest-toolchain
	cargo build --release --locked --workspace --bin aspen --bin aspen-load
	python3 benches/suite gateway $(ARGS)

##
## Published results, on a plain release build; these need root:
##   bench-report  compare with PostgreSQL, etcd and Valkey, and write docs/performance.md
##   bench-scale  load 20 million keys, and write the results to docs/operations/sizing.md
##   bench-soak   run TPC-C for 30 minutes under a memory limit, and write to the same page
bench-report bench-scale bench-soak: guest-toolchain
	cargo build --release --locked --workspace --bin aspen --bin aspen-load --bin aspen-sql
	python3 benches/suite $(@:bench-%=%) $(ARGS)

##
## Release files, with link-time optimization:
##   dist         build target/dist/aspen and target/dist/aspen-sql
dist: guest-toolchain
	release/build --bin aspen --bin aspen-sql

##   release      build this platform's release files in target/artifacts, and test each one
release: guest-toolchain
	@changes=$$(git status --porcelain) && test -z "$$changes" \
	|| { echo "$$changes"; echo "a release needs a clean clone; commit or remove these changes"; exit 1; }
	@python3 -c 'import ensurepip, tomllib' && npm --version >/dev/null \
	&& { test "$$(uname -s)" != Linux || dpkg-deb --version >/dev/null; } \
	|| { echo "a release needs Python 3.11 with venv, Node.js with npm and, on Linux, dpkg-deb"; exit 1; }
	@$(call timed,release: build,release/build --bin aspen --bin aspen-sql --lib)
	@$(call timed,release: assemble,rm -rf target/artifacts && release/assemble.py target/dist target/artifacts)
	@$(call timed,release: verify,release/verify.py target/artifacts)

##   package      build a Debian package in target/
package: dist
	host/aspen/package/debian.sh target/dist/aspen target

##   image        build the container image `aspen`; ENGINE is podman, buildah or docker
ENGINE ?= podman
image: dist
	install -D -t target/image target/dist/aspen target/dist/aspen-sql
	$(ENGINE) build --tag aspen --file host/aspen/package/Containerfile target/image

##   sim-release  run or resume this commit's sweep of 10,000 seeds, and write its page; takes hours
sim-release: guest-toolchain
	$(CARGO) --config .cargo/sim.toml --config .cargo/sweep.toml run --profile dist \
	  --bin aspen-sim -- release --first $(if $(SEEDS),--seeds $(SEEDS)) $(if $(JOBS),--jobs $(JOBS))

##
## Other:
##   clients      build the Python wheels and npm tarballs in target/clients; PROFILE=dist optimizes
clients: $(if $(filter dist,$(PROFILE)),guest-toolchain)
	$(BUILD) $(if $(filter dist,$(PROFILE)),,--exclude aspen-sql) --lib
	python3 host/bindings/package.py $(BUILT) target/clients

##   book         build searchable documentation in target/book/html; requires mdBook 0.5.2
book:
	rm -rf target/book && mkdir -p target/book/pages
	git ls-files -z | xargs -0 cp --parents -t target/book/pages
	sed -e 's#](#](docs/#' -e 's#](docs/\.\./#](#' docs/SUMMARY.md > target/book/pages/SUMMARY.md
	cp docs/book.toml target/book && mdbook build target/book

# Functions are built for wasm32-unknown-unknown. Where rustup cannot add that target, Debian's
# packages can build it from source (see host/toolchain/src/build.rs).
DEBIAN_RUST = rustc-web rust-web-src cargo-web lld-22
guest-toolchain:
	@test -d "$$(rustc --print target-libdir --target wasm32-unknown-unknown 2>/dev/null)" \
	|| dpkg -s $(DEBIAN_RUST) >/dev/null 2>&1 \
	|| rustup target add wasm32-unknown-unknown \
	|| { test "$$(id -u)" = 0 \
	     && echo "rustup cannot add the wasm32 target; installing Debian's $(DEBIAN_RUST)" \
	     && apt-get update -qq && apt-get install -y -qq --no-install-recommends $(DEBIAN_RUST); } \
	|| { echo "Aspen needs Rust's wasm32-unknown-unknown target. Run one of these commands:"; \
	     echo "  rustup target add wasm32-unknown-unknown"; \
	     echo "  sudo apt-get install --no-install-recommends $(DEBIAN_RUST)"; exit 1; }
