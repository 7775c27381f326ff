//! Sets `ASPEN` to the path of the binary. Cargo does this only for the binary's own package.

use std::path::PathBuf;

fn main() {
    // The directory is PROFILE/build/PACKAGE/out.
    let out = PathBuf::from(std::env::var_os("OUT_DIR").expect("Cargo sets OUT_DIR"));
    let profile = out.ancestors().nth(3).expect("OUT_DIR is in the profile's directory");
    println!("cargo::rustc-env=ASPEN={}", profile.join("aspen").display());
    println!("cargo::rerun-if-changed=build.rs");
}
