//! The function bodies of the hostile guests, in the WebAssembly text format.

/// Instructions repeated until fuel runs out. Locals: `$i` is a counter, `$r` is random, `$x` is an
/// i64, `$f` and `$g` are floats. The guest has 16 MiB of memory and two tables of 20,000 elements.
pub const LOOPS: &[(&str, &str)] = &[
    ("empty loop", ""),
    ("integer additions", "(local.set $x (i64.add (local.get $x) (i64.const 3)))"),
    ("multiplications", "(local.set $x (i64.mul (local.get $x) (i64.const 3)))"),
    (
        "64-bit division, dependent chain",
        "(local.set $x (i64.div_u (i64.or (local.get $x) (i64.const 0x7000000000000000)) (i64.or \
         (i64.shr_u (local.get $x) (i64.const 40)) (i64.const 3))))",
    ),
    (
        "64-bit remainder, dependent chain",
        "(local.set $x (i64.rem_s (i64.or (local.get $x) (i64.const 0x7000000000000000)) (i64.or \
         (i64.shr_u (local.get $x) (i64.const 40)) (i64.const 3))))",
    ),
    ("square roots, dependent chain", "(local.set $f (f64.sqrt (local.get $f)))"),
    (
        "float divisions, dependent chain",
        "(local.set $f (f64.div (local.get $f) (f64.const \
        1.0000001)))",
    ),
    (
        "float additions, dependent chain",
        "(local.set $f (f64.add (local.get $f) (f64.const \
        1.1)))",
    ),
    (
        "float minimum, dependent chain",
        "(local.set $f (f64.min (local.get $f) (f64.const \
        1.1)))",
    ),
    (
        "nearest, dependent chain",
        "(local.set $f (f64.nearest (f64.add (local.get $f) \
        (f64.const 1.1))))",
    ),
    (
        "32-bit ceil, dependent chain",
        "(local.set $g (f32.ceil (f32.add (local.get $g) \
        (f32.const 1.1))))",
    ),
    (
        "denormal multiplication, 64-bit",
        "(local.set $f (f64.mul (f64.const 0x1p-1060) (f64.add \
        (local.get $f) (f64.const 0x1p-1060))))",
    ),
    ("denormal addition, 64-bit", "(local.set $f (f64.sub (f64.const 0x1p-1060) (local.get $f)))"),
    (
        "denormal product, 64-bit",
        "(local.set $f (f64.mul (f64.const 0x1.8p-1026) (f64.add \
        (local.get $f) (f64.const 0.7))))",
    ),
    (
        "denormal product of two small numbers, \
        64-bit",
        "(local.set $f (f64.add (f64.const 0x1p-520) (f64.mul (f64.const 0x1.8p-520) \
            (local.get $f))))",
    ),
    (
        "denormal division, 64-bit",
        "(local.set $f (f64.div (f64.const 0x1p-1060) (f64.add \
        (local.get $f) (f64.const 1.5))))",
    ),
    (
        "denormal square root",
        "(local.set $f (f64.sqrt (f64.add (f64.mul (local.get $f) (f64.const \
        0)) (f64.const 0x1p-1060))))",
    ),
    (
        "denormal multiplication, 32-bit",
        "(local.set $g (f32.mul (f32.const 0x1.8p-130) (f32.add \
        (local.get $g) (f32.const 0.7))))",
    ),
    (
        "denormal division, 32-bit",
        "(local.set $g (f32.div (f32.const 0x1.8p-130) (f32.add \
        (local.get $g) (f32.const 1.7))))",
    ),
    (
        "denormal promotion and demotion",
        "(local.set $g (f32.demote_f64 (f64.add (f64.promote_f32 \
        (f32.add (local.get $g) (f32.const 0x1.8p-130))) (f64.const 0x1p-140))))",
    ),
    (
        "denormal conversion to an integer",
        "(local.set $x (i64.add (local.get $x) \
        (i64.trunc_sat_f64_s (f64.add (f64.convert_i64_s (i64.and (local.get $x) (i64.const 1))) \
        (f64.const 0x1p-1060)))))",
    ),
    (
        "truncations",
        "(local.set $x (i64.add (i64.const 1) (i64.trunc_sat_f64_u (f64.convert_i64_u \
        (local.get $x)))))",
    ),
    (
        "32-bit truncations",
        "(local.set $x (i64.add (i64.const 1) (i64.trunc_sat_f32_s \
        (f32.convert_i64_u (local.get $x)))))",
    ),
    (
        "bit counts",
        "(local.set $x (i64.add (i64.popcnt (local.get $x)) (i64.clz (i64.ctz \
        (local.get $x)))))",
    ),
    (
        "random branches",
        "(if (i32.and (local.get $r) (i32.const 0x10000)) (then (local.set $x \
        (i64.add (local.get $x) (i64.const 1)))))",
    ),
    (
        "random br_table",
        "(block $d (block $c (block $b (block $a (br_table $a $b $c $d (i32.and (i32.shr_u \
         (local.get $r) (i32.const 16)) (i32.const 3))))
            (local.set $x (i64.const 1))) (local.set $x (i64.const 2))) (local.set $x (i64.const \
         3)))",
    ),
    (
        "random loads of 16 MiB, dependent chain",
        "(local.set $r (i32.add (i32.mul (local.get $r) (i32.const 1664525)) (i32.add \
            (i32.load (i32.and (local.get $r) (i32.const 0xfffff8))) (i32.const 1013904223))))",
    ),
    (
        "random loads across lines, dependent chain",
        "(local.set $r (i32.add (i32.mul (local.get $r) (i32.const 1664525)) (i32.add \
            (i32.load (i32.or (i32.and (local.get $r) (i32.const 0xffefc0)) (i32.const 61))) \
            (i32.const 1013904223))))",
    ),
    (
        "random stores to 16 MiB",
        "(i64.store (i32.and (local.get $r) (i32.const 0xfffff8)) \
        (local.get $x))",
    ),
    (
        "stores across pages",
        "(i64.store (i32.or (i32.and (local.get $r) (i32.const 0xffe000)) \
        (i32.const 4093)) (local.get $x))",
    ),
    ("stores across one page's end", "(i64.store (i32.const 4093) (local.get $x))"),
    ("loads across one page's end", "(local.set $x (i64.load (i32.const 4093)))"),
    (
        "stores across pages, in order",
        "(i64.store offset=4093 (local.get $i) (local.get $x)) \
        (local.set $i (i32.and (i32.add (local.get $i) (i32.const 0x11000)) (i32.const \
        0xffe000)))",
    ),
    (
        "loads across pages, in order",
        "(local.set $x (i64.load offset=4093 (local.get $i))) \
        (local.set $i (i32.and (i32.add (local.get $i) (i32.const 0x11000)) (i32.const \
        0xffe000)))",
    ),
    (
        "loads of pages in order",
        "(local.set $x (i64.load (local.get $i))) (local.set $i (i32.and \
        (i32.add (local.get $i) (i32.const 0x11040)) (i32.const 0xffffc0)))",
    ),
    (
        "store and load that overlap",
        "(i32.store (i32.const 5) (local.get $r)) (i32.store8 \
        (i32.const 7) (local.get $r)) (local.set $x (i64.load (i32.const 3)))",
    ),
    ("calls", "(call $leaf)"),
    (
        "calls of many parameters",
        "(call $many (i64.const 1) (i64.const 2) (i64.const 3) (i64.const \
        4) (i64.const 5) (i64.const 6) (i64.const 7) (i64.const 8) (i64.const 9) (i64.const 10))",
    ),
    ("indirect calls", "(call_indirect (i32.const 0))"),
    (
        "random indirect calls",
        "(call_indirect (i32.and (i32.shr_u (local.get $r) (i32.const 16)) \
        (i32.const 3)))",
    ),
    ("memory.size", "(drop (memory.size))"),
    ("memory.grow by zero", "(drop (memory.grow (i32.const 0)))"),
    ("memory.grow that is refused", "(drop (memory.grow (i32.const 1)))"),
    ("memory.grow by too much", "(drop (memory.grow (i32.const 65535)))"),
    ("memory.fill of length zero", "(memory.fill (i32.const 0) (i32.const 1) (i32.const 0))"),
    ("memory.fill of 100 bytes", "(memory.fill (i32.const 0) (i32.const 1) (i32.const 100))"),
    ("memory.fill of 15 MiB", "(memory.fill (i32.const 0) (i32.const 1) (i32.const 0xf00000))"),
    ("memory.copy of length zero", "(memory.copy (i32.const 0) (i32.const 1) (i32.const 0))"),
    (
        "memory.copy of 7 MiB",
        "(memory.copy (i32.const 0) (i32.const 0x800001) (i32.const \
        0x700000))",
    ),
    (
        "memory.copy backwards across pages",
        "(memory.copy (i32.const 4091) (i32.const 4090) \
        (i32.const 60))",
    ),
    (
        "memory.copy of scattered lines",
        "(memory.copy (i32.and (local.get $r) (i32.const 0xffffc0)) \
        (i32.const 0) (i32.const 8))",
    ),
    ("memory.init of length zero", "(memory.init $d (i32.const 0) (i32.const 0) (i32.const 0))"),
    ("memory.init of 8 bytes", "(memory.init $d (i32.const 0) (i32.const 0) (i32.const 8))"),
    ("data.drop", "(data.drop $d)"),
    ("elem.drop", "(elem.drop $e)"),
    ("table.get", "(drop (table.get $t (i32.const 3)))"),
    (
        "table.get of elements never used",
        "(drop (table.get $t (i32.rem_u (i32.shr_u (local.get $r) \
        (i32.const 8)) (i32.const 19000))))",
    ),
    ("table.set", "(table.set $t (i32.const 9) (ref.null func))"),
    ("table.set of a function", "(table.set $t (i32.const 9) (ref.func $leaf))"),
    ("ref.func", "(drop (ref.is_null (ref.func $leaf)))"),
    ("table.size", "(drop (table.size $t))"),
    ("table.grow by zero", "(drop (table.grow $t (ref.null func) (i32.const 0)))"),
    ("table.grow that is refused", "(drop (table.grow $t (ref.null func) (i32.const 99)))"),
    ("table.fill of length zero", "(table.fill $t (i32.const 0) (ref.null func) (i32.const 0))"),
    ("table.fill", "(table.fill $t (i32.const 5) (ref.func $leaf) (i32.const 19000))"),
    ("table.copy of length zero", "(table.copy $u $t (i32.const 0) (i32.const 0) (i32.const 0))"),
    ("table.copy", "(table.copy $u $t (i32.const 0) (i32.const 5) (i32.const 19000))"),
    ("table.copy over itself", "(table.copy $t $t (i32.const 5) (i32.const 6) (i32.const 19000))"),
    ("table.init of length zero", "(table.init $t $e (i32.const 0) (i32.const 0) (i32.const 0))"),
    ("table.init", "(table.init $t $e (i32.const 5) (i32.const 0) (i32.const 40))"),
];

/// Host calls repeated until fuel runs out. Offset 0 holds `n/000007`, 16 holds `v/1`, and 24 holds
/// a prefix that matches no key. The last digits of the counter `$n` are written into the key at
/// offset 0.
pub const HOST: &[(&str, &str)] = &[
    ("get", "(call $get (i32.const 0) (i32.const 8) (i32.const 128))"),
    ("get of a missing key", "(call $get (i32.const 24) (i32.const 1) (i32.const 128))"),
    ("get of a key of 1 KiB", "(call $get (i32.const 24) (i32.const 1024) (i32.const 128))"),
    ("get of 1 MiB", "(call $get (i32.const 16) (i32.const 3) (i32.const 128))"),
    ("get-many of none", "(call $get-many (i32.const 0) (i32.const 0) (i32.const 128))"),
    ("get-many of 1,024", "(call $get-many (i32.const 0x100000) (i32.const 1024) (i32.const 128))"),
    (
        "get-many of too many",
        "(call $get-many (i32.const 0x100000) (i32.const 90000) (i32.const 128))",
    ),
    ("exists", "(drop (call $exists (i32.const 0) (i32.const 8)))"),
    ("exists with an oversized key", "(drop (call $exists (i32.const 0) (i32.const 1100000)))"),
    ("exists on a 1 MiB value", "(drop (call $exists (i32.const 16) (i32.const 3)))"),
    ("put", "(call $put (i32.const 0) (i32.const 8) (i32.const 0) (i32.const 0))"),
    ("put of 1 MiB", "(call $put (i32.const 0) (i32.const 8) (i32.const 0) (i32.const 1048576))"),
    (
        "put of a key of 1 KiB",
        "(call $put (i32.const 0) (i32.const 1024) (i32.const 0) (i32.const 0))",
    ),
    ("delete of a missing key", "(drop (call $delete (i32.const 24) (i32.const 1)))"),
    (
        "put and delete",
        "(call $put (i32.const 0) (i32.const 8) (i32.const 0) (i32.const 0)) (drop (call $delete \
         (i32.const 0) (i32.const 8)))",
    ),
    ("delete on a 1 MiB value", "(drop (call $delete (i32.const 16) (i32.const 3)))"),
    (
        "scan of an empty range",
        "(call $scan (i32.const 24) (i32.const 1) (i32.const 1) (i32.const 24) (i32.const 1) \
         (i32.const 0) (i32.const 9) (i32.const 128))",
    ),
    (
        "scan of no keys",
        "(call $scan (i32.const 0) (i32.const 1) (i32.const 1) (i32.const 0) (i32.const 2) \
         (i32.const 0) (i32.const 0) (i32.const 128))",
    ),
    (
        "scan of one key",
        "(call $scan (i32.const 0) (i32.const 1) (i32.const 0) (i32.const 0) (i32.const 0) \
         (i32.const 0) (i32.const 1) (i32.const 128))",
    ),
    (
        "scan of 1,000 keys",
        "(call $scan (i32.const 0) (i32.const 1) (i32.const 0) (i32.const 0) (i32.const 0) \
         (i32.const 0) (i32.const 1000) (i32.const 128))",
    ),
    (
        "scan of 1,000 keys in reverse",
        "(call $scan (i32.const 0) (i32.const 1) (i32.const 1) (i32.const 16) (i32.const 1) \
         (i32.const 1) (i32.const 1000) (i32.const 128))",
    ),
    (
        "scan of values of 1 MiB",
        "(call $scan (i32.const 16) (i32.const 1) (i32.const 0) (i32.const 0) (i32.const 0) \
         (i32.const 0) (i32.const 9) (i32.const 128))",
    ),
    (
        "scan with long bounds",
        "(call $scan (i32.const 0) (i32.const 1000000) (i32.const 0) (i32.const 0) (i32.const 0) \
         (i32.const 0) (i32.const 1) (i32.const 128))",
    ),
];

/// Attacks that target a cost incurred once per call, regardless of how much work the call does.
pub const ONCE: &[(&str, &str)] = &[
    (
        "first touch of 16 MiB",
        "(memory 256) (func (export \"run\") (local $i i32) (loop (i32.store8 (local.get $i) \
         (i32.const 1)) (local.set $i (i32.add (local.get $i) (i32.const 4096))) (br_if 0 \
         (i32.lt_u (local.get $i) (i32.const 0x1000000)))))",
    ),
    (
        "first touch, then denormals",
        "(memory 256) (func (export \"run\") (local $i i32) (local $f f64) (loop (i32.store8 \
         (local.get $i) (i32.const 1)) (local.set $i (i32.add (local.get $i) (i32.const 4096))) \
         (br_if 0 (i32.lt_u (local.get $i) (i32.const 0x1000000)))) (loop (local.set $f (f64.mul \
         (f64.const 0x1p-1060) (f64.add (local.get $f) (f64.const 0x1p-1060)))) (br 0)))",
    ),
    (
        "memory.grow page by page, each touched",
        "(memory 0) (func (export \"run\") (local $i i32) (loop (br_if 1 (i32.eq (memory.grow \
         (i32.const 1)) (i32.const -1))) (i32.store8 (local.get $i) (i32.const 1)) (i32.store8 \
         (i32.add (local.get $i) (i32.const 0x8000)) (i32.const 1)) (local.set $i (i32.add \
         (local.get $i) (i32.const 65536))) (br 0)))",
    ),
    ("maximum recursion depth", "(func $run (export \"run\") (call $run))"),
    (
        "four tables of 20,000",
        "(table 20000 funcref) (table 20000 funcref) (table 20000 funcref) (table 20000 funcref) \
         (func (export \"run\"))",
    ),
    ("nothing", "(func (export \"run\"))"),
    (
        "first touch of 2 MiB",
        "(memory 32) (func (export \"run\") (local $i i32) (loop (i32.store8 (local.get $i) \
         (i32.const 1)) (local.set $i (i32.add (local.get $i) (i32.const 4096))) (br_if 0 \
         (i32.lt_u (local.get $i) (i32.const 0x200000)))))",
    ),
];
