# Everything a person or the CI does with this repository. Needs rustup (or nix); the rest is
# installed by the targets that need it.

CARGO ?= cargo
# As many as CI has time for: about three minutes on two cores.
SEEDS ?= 600
# `make demo PROFILE=dev` builds next to nothing after `make test`.
PROFILE ?= release

# With the tests, crates of others have more features. A build without the tests would compile much once more.
ALL_PROGRAMS = --workspace --bins --tests
DEMO_PROGRAMS = $(if $(filter dev,$(PROFILE)),$(ALL_PROGRAMS),--workspace --bin aspen --bin aspen-demo)

# cargo-nextest runs tests of several programs at a time; without it cargo runs one program after another.
TESTS = $(if $(shell $(CARGO) nextest --version 2>/dev/null),$(NEXTEST),$(CARGO) test --workspace --tests $(FLAGS))

# Tests of clusters mostly wait, so the simulator is built meanwhile, at the lowest priority. With the list of its programs
# nextest does not wait for that build. The pipe carries nothing: unlike `&` it lets Ctrl-C end both sides.
NEXTEST = $(CARGO) nextest list --workspace $(FLAGS) --list-type binaries-only --message-format json > target/tests.json \
  && nice -n 19 $(CARGO) sim-test --no-run > /dev/null 2>&1 | $(CARGO) nextest run --binaries-metadata target/tests.json

# `CHECK=1` lints and documents our crates as they are compiled: in a clean clone sooner than `make check`.
FLAGS = $(if $(CHECK),--config "build.rustc-workspace-wrapper='.ci/checked'")

# $(call timed,NAME,COMMAND) runs the command. Its seconds become a line of the file that STEPS names, if any.
timed = echo "=== $(1)"; start=$$(date +%s); { $(2); } && echo "$$(($$(date +%s) - start)) $(1)" >> "$${STEPS:-/dev/null}"

.NOTPARALLEL:
.PHONY: demo test test-programs test-all format check bench package image book sim guest-toolchain language-toolchains monitoring-tools

## demo: the main job on real input: three nodes, a function, 69,659 purchases, a killed leader
demo: guest-toolchain
	@$(call timed,demo: build,$(CARGO) build $(FLAGS) --profile $(PROFILE) $(DEMO_PROGRAMS))
	@$(call timed,demo: run,target/$(if $(filter dev,$(PROFILE)),debug,$(PROFILE))/aspen-demo)

## test: every test; of the simulator's seeds and bugs a twelfth, with every commit another (`test-all`: all)
test: test-programs
	@$(call timed,examples in comments,$(CARGO) test --workspace --doc $(FLAGS))
	@$(call timed,tests: run (while the simulator is built),$(TESTS))
	@$(call timed,simulator: run,$(CARGO) sim-test -- --show-output --test-threads 2)

# The programs of the tests, and the tools that they run.
test-programs: guest-toolchain
	@mkdir -p target; \
	( $(call timed,tools: install (while the tests are built),$(MAKE) --no-print-directory language-toolchains monitoring-tools) ) \
	  > target/languages.log 2>&1 & languages=$$!; \
	$(call timed,tests: build,$(CARGO) build $(FLAGS) $(ALL_PROGRAMS)); built=$$?; \
	wait $$languages; cat target/languages.log; exit $$built

## test-all: every test with every seed and bug
test-all: export ASPEN_SHARE = 1/1
test-all: test

format:
	@$(call timed,format,$(CARGO) fmt --all --check)

## check: formatting, lints, documentation
check: format
	@$(call timed,lints,$(CARGO) clippy --workspace --all-targets -- -D warnings)
	@$(call timed,documentation,RUSTDOCFLAGS="-D warnings" $(CARGO) doc --workspace --no-deps)
	@if [ -x "$$(command -v nix-instantiate)" ]; then nix-instantiate --parse flake.nix >/dev/null; fi

## bench: every figure of docs/performance.md (built as for production, which takes long)
## PARTS="cluster embedded" takes only these; BASE=<revision> compares their loads with that build's, in turns
bench: guest-toolchain
ifdef BASE
	rm -rf target/base/source && mkdir -p target/base/source
	git archive $(BASE) | tar xm -C target/base/source
	cd target/base/source && $(CARGO) build --target-dir .. --profile dist --workspace --bin aspen --bin aspen-bench
	@# An earlier build may refuse the functions of today: it runs among its own examples.
	mkdir -p target/base/source/target
	printf '#!/bin/sh\ncd target/base/source && exec ../dist/aspen-bench "$$@"\n' > target/base/bench
	chmod +x target/base/bench
endif
	$(CARGO) build --profile dist --workspace --lib --bin aspen --bin aspen-bench
	target/dist/aspen-bench $(if $(BASE),--base target/base/bench) $(PARTS)

## package: a package for Debian and its like, with the program as for production, in target/
package:
	$(CARGO) build --profile dist --bin aspen
	host/aspen/package/debian.sh target/dist/aspen target

# What builds images: podman, buildah or docker.
ENGINE ?= podman

## image: the container image `aspen`, with the program as for production
image:
	$(CARGO) build --profile dist --bin aspen
	install -D target/dist/aspen target/image/aspen
	$(ENGINE) build --tag aspen --file host/aspen/package/Containerfile target/image

## book: the documentation with a search, in target/book/html; needs mdBook (`cargo install mdbook --version 0.5.2`)
book:
	rm -rf target/book && mkdir -p target/book/pages
	git ls-files -z | xargs -0 cp --parents -t target/book/pages
	sed -e 's#](#](docs/#' -e 's#](docs/\.\./#](#' docs/SUMMARY.md > target/book/pages/SUMMARY.md
	cp docs/book.toml target/book && mdbook build target/book

## sim: whole clusters in simulated time, a seed each; SEEDS=2000 for more, SEED=7 to replay one
sim: guest-toolchain
	$(CARGO) sim $(if $(SEED),run $(SEED),sweep --seeds $(SEEDS))

# What builds functions in C, JavaScript and Python, from Debian, npm and PyPI. Where they cannot be reached,
# or there is no apt-get, npm or python3, this says so, and the tests leave those examples out.
language-toolchains:
	@examples/bank-c/build.sh --install || echo "no clang for wasm32: C is left out"
	@examples/bank-js/build.sh --install || echo "no componentize-js: JavaScript is left out"
	@examples/bank-py/build.sh --install || echo "no componentize-py: Python is left out"
	@test -x target/python-tools/bin/mypy || { python3 -m venv target/python-tools \
	  && target/python-tools/bin/pip install --quiet --disable-pip-version-check mypy==2.4.1 fastapi==0.168.3 \
	       uvicorn==0.58.0; } \
	|| echo "no mypy or uvicorn: types and services in Python are not tested"
	@test -x target/node-tools/node_modules/.bin/tsc || npm install --prefix target/node-tools --no-audit --no-fund \
	       --loglevel error typescript@5.9.3 @types/node@20.19.43 express@5.3.0 @types/express@5.0.6 pyright@1.1.414 \
	|| echo "no tsc, express or pyright: types and services in JavaScript are not tested"

# The programs that read a node's figures in production, from Debian. Without them the tests leave their part out.
monitoring-tools:
	@command -v promtool >/dev/null && command -v prometheus-node-exporter >/dev/null && command -v systemd-analyze >/dev/null \
	&& command -v tmux >/dev/null \
	|| { apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends \
	       prometheus prometheus-node-exporter systemd tmux >/dev/null 2>&1; } \
	|| echo "no promtool, node_exporter, systemd-analyze or tmux: what they read is not tested"

# Functions are built for wasm32-unknown-unknown. Where rustup cannot add that target, Debian's
# packages can build it from source (see host/aspen/src/build.rs).
guest-toolchain:
	@rustup target list --installed 2>/dev/null | grep -q wasm32-unknown-unknown \
	|| dpkg -s rustc-web rust-web-src cargo-web lld-22 >/dev/null 2>&1 \
	|| rustup target add wasm32-unknown-unknown 2>/dev/null \
	|| { echo "installing Debian's toolchain for WebAssembly guests"; \
	     apt-get update -qq && apt-get install -y -qq --no-install-recommends \
	       rustc-web rust-web-src cargo-web lld-22; } \
	|| { echo "cannot install a toolchain for wasm32-unknown-unknown; run as root, or:"; \
	     echo "  rustup target add wasm32-unknown-unknown"; exit 1; }
