//! The fuel cost of memory (excluding instructions) and of instantiating a large component.

use crate::golden::Case;
use crate::guest::{padded, plain, typed};

/// Named guests. The first 32 pages are free, and each further page costs fuel.
const SMALL: [(&str, &str); 6] = [
    ("32 pages at the start", r#"(memory 32) (func (export "run"))"#),
    ("33 pages at the start", r#"(memory 33) (func (export "run"))"#),
    (
        "grown to 32 pages",
        r#"(memory 1) (func (export "run") (drop (memory.grow (i32.const 31))))"#,
    ),
    (
        "grown to 33 pages",
        r#"(memory 1) (func (export "run") (drop (memory.grow (i32.const 32))))"#,
    ),
    (
        "grown beyond its own maximum",
        r#"(memory 33 34) (func (export "run") (drop (memory.grow (i32.const 2))))"#,
    ),
    (
        "grown in two steps",
        r#"(memory 33) (func (export "run") (drop (memory.grow (i32.const 1)))
            (drop (memory.grow (i32.const 2))))"#,
    ),
];

const LARGE: [(&str, &str); 7] = [
    ("without memory", ""),
    ("with 33 pages", "(memory 33)"),
    (
        "with 80 bytes of data",
        r#"(memory 1) (data (i32.const 0) "0123456789012345678901234567890123456789")
            (data (i32.const 65496) "0123456789012345678901234567890123456789")"#,
    ),
    ("with a segment that is not used", r#"(memory 1) (data "01234567")"#),
    ("with three elements", "(table 9 funcref) (elem (i32.const 1) func 0 0 0)"),
    (
        "with elements that are expressions",
        "(table 9 funcref) (elem (i32.const 1) funcref (ref.null func) (ref.func 0))",
    ),
    ("with an empty segment of elements", "(table 9 funcref) (elem (i32.const 1) func)"),
];

pub fn add(cases: &mut Vec<Case>) {
    for (name, body) in SMALL {
        cases.push(Case::new(format!("memory {name}"), plain(body)));
    }
    for (name, body) in LARGE {
        let component = plain(&format!(r#"(func (export "run")) {body}"#));
        cases.push(Case::new(format!("large {name}"), padded(&component)));
    }
    // Depending on how much fuel the loop has used, the final `memory.grow` (255 pages, 224 of them
    // charged) may run out of fuel.
    let spent = r#"(memory (export "memory") 1)
        (func (export "run") (param $left i32) (result i32)
            (loop (if (local.get $left)
                (then (local.set $left (i32.sub (local.get $left) (i32.const 1))) (br 1))))
            (memory.grow (i32.const 255)))"#;
    let case = Case::new(
        "memory paid for at the end",
        typed(spent, r#"(param "n" u32) (result s32)"#, ""),
    );
    cases.push(Case { ask: crate::golden::Ask::Boundary(200_000_000), ..case });
}
