# RELEASING.md states how much of this file has been verified.
{
  description = "Aspen: a distributed, strictly serializable key-value store, programmable with WebAssembly";

  inputs = {
    nixpkgs.url = "github:NixOS/nixpkgs/nixos-26.05";
    rust-overlay = {
      url = "github:oxalica/rust-overlay";
      inputs.nixpkgs.follows = "nixpkgs";
    };
  };

  outputs =
    {
      self,
      nixpkgs,
      rust-overlay,
    }:
    let
      inherit (nixpkgs) lib;
      systems = [
        "x86_64-linux"
        "aarch64-linux"
        "x86_64-darwin"
        "aarch64-darwin"
      ];

      outputsFor =
        system:
        let
          pkgs = import nixpkgs {
            inherit system;
            overlays = [ rust-overlay.overlays.default ];
          };
          # The toolchain from rust-toolchain.toml, plus the WebAssembly target for functions.
          rust = (pkgs.rust-bin.fromRustupToolchainFile ./rust-toolchain.toml).override {
            targets = [ "wasm32-unknown-unknown" ];
          };
          rustPlatform = pkgs.makeRustPlatform {
            cargo = rust;
            rustc = rust;
          };
          workspace = {
            inherit ((lib.importTOML ./Cargo.toml).workspace.package) version;
            src = self;
            cargoLock.lockFile = ./Cargo.lock;
            # The full test suite downloads guest compilers, which the sandbox prevents.
            doCheck = false;
          };

          aspen = rustPlatform.buildRustPackage (
            workspace
            // {
              pname = "aspen";
              buildType = "dist";
              cargoBuildFlags = [
                "--package=aspen"
                "--package=aspen-sql"
              ];
              nativeBuildInputs = [ pkgs.installShellFiles ];
              postInstall = ''
                $out/bin/aspen debug manual $out/share/man/man1
                for kind in bash fish zsh; do
                  installShellCompletion --cmd aspen --$kind <($out/bin/aspen debug completions $kind)
                done
              '';
              meta = {
                description = "Key-value store that you program with WebAssembly functions";
                license = [
                  lib.licenses.mit
                  lib.licenses.asl20
                ];
                mainProgram = "aspen";
              };
            }
          );

          cargoCheck =
            name: command:
            rustPlatform.buildRustPackage (
              workspace
              // {
                pname = "aspen-${name}";
                buildPhase = command;
                installPhase = "mkdir $out";
              }
            );

          clusterCheck =
            pkgs.runCommand "aspen-cluster"
              {
                nativeBuildInputs = [ aspen ];
                __darwinAllowLocalNetworking = true;
              }
              ''
                export ASPEN_CACHE_DIR=$PWD/cache
                aspen dev --nodes 3 &
                until aspen status > /dev/null 2>&1; do kill -0 $!; sleep 1; done
                aspen put greeting hello
                test "$(aspen get greeting)" = hello
                aspen sql --csv "select value from _keys" | grep -x hello
                aspen upload ${./host/functions/tests/golden/bank.wasm} --name bank
                kill $! && wait
                mkdir $out
              '';

          alias = name: target: pkgs.writeShellScriptBin name ''exec ${target} "$@"'';

          # What `make setup` would install from Debian. It still installs its pinned tools with
          # pip, npm and Cargo; on NixOS, their prebuilt binaries need `programs.nix-ld`.
          tools = with pkgs; [
            rust
            cargo-nextest
            curl
            git
            gnumake
            lld
            nodejs
            openssl
            prometheus
            prometheus.cli
            python3
            tmux
            # The tests use Debian's name.
            (alias "prometheus-node-exporter" "${prometheus-node-exporter}/bin/node_exporter")
          ];
          linuxTools = with pkgs; [
            chromium
            iproute2
            nftables
            procps
            systemd
            util-linux
            # Nix's wrapper adds options that are invalid for WebAssembly.
            (alias "clang" "${llvmPackages.clang-unwrapped}/bin/clang -resource-dir ${llvmPackages.clang}/resource-root")
          ];
        in
        {
          packages = {
            inherit aspen;
            default = aspen;
          };
          checks = {
            cluster = clusterCheck;
            format = cargoCheck "format" "cargo fmt --all --check";
            unit = cargoCheck "unit" "cargo test --offline -p aspen-core -p aspen-protocol -p aspen-guest";
          };
          devShells.default = pkgs.mkShell {
            packages = tools ++ lib.optionals pkgs.stdenv.hostPlatform.isLinux linuxTools;
          };
        };
    in
    {
      packages = lib.genAttrs systems (system: (outputsFor system).packages);
      checks = lib.genAttrs systems (system: (outputsFor system).checks);
      devShells = lib.genAttrs systems (system: (outputsFor system).devShells);
    };
}
