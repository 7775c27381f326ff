//! Detects the toolchain that built a component, so that errors can suggest the right fix.
//!
//! Compilers identify themselves in `producers` sections. These affect only the error message,
//! never whether a component is accepted.

use wasmparser::{KnownCustom, Parser, Payload};

/// A tool that builds components or core modules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Toolchain {
    JavaScript,
    Python,
    Rust,
    Go,
    /// Any other toolchain; most use clang.
    Other,
}

/// Producer names. Interpreters are listed first because they are written in C and Rust.
const PRODUCERS: [(&str, Toolchain); 6] = [
    ("ComponentizeJS", Toolchain::JavaScript),
    ("componentize-py", Toolchain::Python),
    ("TinyGo", Toolchain::Go),
    ("Rust", Toolchain::Rust),
    ("rustc", Toolchain::Rust),
    ("wit-bindgen-rust", Toolchain::Rust),
];

impl Toolchain {
    /// Returns the tool that made a component; `Other` if none is known.
    pub(crate) fn of(component: &[u8]) -> Toolchain {
        let payloads = Parser::new(0).parse_all(component).map_while(Result::ok);
        let names: Vec<&str> = payloads.flat_map(|payload| names(&payload)).collect();
        let mut marks = PRODUCERS.iter();
        let found = marks.find(|(mark, _)| names.iter().any(|name| name.starts_with(mark)));
        found.map_or(Toolchain::Other, |(_, toolchain)| *toolchain)
    }

    /// Returns advice on building without WASI.
    pub(super) fn without_wasi(self) -> &'static str {
        match self {
            Toolchain::JavaScript => {
                "run componentize-js with disableFeatures: ['clocks', 'fetch-event', 'http', \
                 'random', 'stdio']"
            }
            Toolchain::Python => "run componentize-py with --stub-wasi",
            Toolchain::Rust => {
                "build with `aspen build`, which targets wasm32-unknown-unknown instead of \
                 wasm32-wasip2"
            }
            Toolchain::Go | Toolchain::Other => {
                "build for a target without an operating system, such as wasm32-unknown-unknown"
            }
        }
    }

    /// Returns advice on disabling the feature named in the validator's message.
    pub(super) fn without_feature(self, message: &str) -> &'static str {
        let is_simd = message.contains("SIMD");
        match self {
            _ if message.contains("memory64") => "compile for wasm32, not wasm64",
            Toolchain::Rust if is_simd => "remove the flag -C target-feature=+simd128",
            Toolchain::Rust => "remove the flags -C target-feature and -C target-cpu",
            _ if is_simd => "compile without SIMD (clang: -mno-simd128, zig: -mcpu=mvp)",
            _ => "compile for WebAssembly 1.0 (clang, zig: -mcpu=mvp)",
        }
    }
}

/// Returns the names in a section of producers, and those that componentize-py gives to exports.
fn names<'a>(payload: &Payload<'a>) -> Vec<&'a str> {
    match payload {
        Payload::CustomSection(section) => {
            let KnownCustom::Producers(fields) = section.as_known() else { return vec![] };
            let fields = fields.into_iter().map_while(Result::ok);
            let values = fields.flat_map(|field| field.values.into_iter().map_while(Result::ok));
            values.map(|value| value.name).collect()
        }
        Payload::ExportSection(exports) => {
            let names = exports.clone().into_iter().map_while(Result::ok).map(|it| it.name);
            names.filter(|name| name.starts_with("componentize-py")).take(1).collect()
        }
        _ => vec![],
    }
}
