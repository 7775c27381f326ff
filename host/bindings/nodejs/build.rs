//! Configures the linker for the API symbols that Node.js provides.

fn main() {
    napi_build::setup();
}
