//! Checks that every documented limit and price matches the code.
//!
//! The WIT file, SDK, documentation and CLI help repeat numbers from `limits.rs`, `prices.rs` and
//! other files. Each phrase below has a `{}` placeholder per number, and the expected values.
//! Phrases listed for a file must occur in that file. Documentation phrases are checked wherever
//! they occur, so pages can be rewritten; new wording for a limit needs a new phrase here. Out of
//! scope: measured results, and CHANGELOG.md, which describes earlier versions.

use std::path::{Path, PathBuf};

use aspen_core::limits::*;
use aspen_functions::limits::*;
use aspen_functions::prices::*;
use aspen_functions::{COMPILE_CPU_SECONDS, COMPILE_MEMORY_MIB};
use aspen_tables::limits::{ANY_OF_VALUES_MAX, GROUPS_MAX, LIST_ENTRIES_MAX};

/// A phrase and its formatted numbers.
type Phrase = (&'static str, Vec<String>);

/// Minimum number of numeric values that must be found across all documents.
const FOUND_MIN: usize = 80;

/// Formats a number as in the documentation: `20,000,000`.
fn n(number: impl TryInto<u64>) -> String {
    let number: u64 = number.try_into().ok().expect("limits are not negative");
    let digits = number.to_string();
    let groups: Vec<&str> = digits.as_bytes().rchunks(3).rev().map(utf8).collect();
    groups.join(",")
}

fn utf8(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).expect("digits are ASCII")
}

/// Formats a size as in the documentation: `64 KiB`.
fn bytes(number: impl TryInto<u64>) -> String {
    let number: u64 = number.try_into().ok().expect("limits are not negative");
    let units = [(30, "GiB"), (20, "MiB"), (10, "KiB")];
    let unit = units.iter().find(|(bits, _)| number.is_multiple_of(1 << bits));
    unit.map_or_else(|| n(number), |(bits, unit)| format!("{} {unit}", n(number >> bits)))
}

fn wit() -> Vec<Phrase> {
    vec![
        ("The fuel limit per call is {}. Fuel", vec![n(CALL_FUEL_MAX)]),
        ("a host call costs {}, and {} per byte in and out", vec![n(HOST_CALL_FUEL), n(BYTE_FUEL)]),
        (
            "a scan costs {}, {} per byte, and {} per key visited",
            vec![n(SCAN_FUEL), n(BYTE_FUEL), n(SCAN_ENTRY_FUEL)],
        ),
        ("`get-many` costs {}, and the price of a `get` for each key", vec![n(HOST_CALL_FUEL)]),
        (
            "arguments and results cost {} per encoded byte, and {} per value",
            vec![n(BYTE_FUEL), n(VALUE_FUEL)],
        ),
        (
            "memory costs nothing up to {}, and {} per page of {} beyond",
            vec![bytes(FREE_MEMORY_BYTES), n(MEMORY_PAGE_FUEL), bytes(WASM_PAGE_BYTES)],
        ),
        (
            "{} per field of each row, and {} per value",
            vec![n(TABLE_FIELD_FUEL), n(TABLE_VALUE_FUEL)],
        ),
        ("counted or skipped costs {}, and {} per byte", vec![n(COUNTED_KEY_FUEL), n(BYTE_FUEL)]),
        ("in up to {} combinations", vec![n(ANY_OF_VALUES_MAX)]),
        ("for each of up to {} groups", vec![n(GROUPS_MAX)]),
        ("costs {} per byte of the registered schema", vec![n(SCHEMA_BYTE_FUEL)]),
        (
            "A key is 1 to {} bytes, a value 0 to {} bytes.",
            vec![n(KEY_BYTES_MAX), n(VALUE_BYTES_MAX)],
        ),
    ]
}

/// Phrases required in every description of the `aspen:function` functions.
fn host_functions() -> Vec<Phrase> {
    vec![
        ("values of up to {} keys", vec![n(GET_MANY_KEYS_MAX)]),
        (
            "A call writes at most {} keys and {} of keys and values.",
            vec![n(CALL_WRITES_MAX), bytes(TXN_BYTES_MAX)],
        ),
    ]
}

fn host_scan() -> Phrase {
    let phrase =
        "A page ends after `limit` keys, after {} keys, or after the key that brings it above {}.";
    (phrase, vec![n(SCAN_ENTRIES_MAX), bytes(SCAN_PAGE_BYTES)])
}

fn host_log() -> Phrase {
    let phrase = "A node keeps the first {} lines of a call, {} bytes of each.";
    (phrase, vec![n(LOG_LINES_MAX), n(LOG_LINE_BYTES_MAX)])
}

/// Individual files and the phrases that each must contain.
fn files() -> Vec<(&'static str, Vec<Phrase>)> {
    let bindings = [host_functions(), vec![host_scan(), host_log()]].concat();
    let store = vec![
        (
            "A key is 1 to {} bytes, a value up to {};",
            vec![n(KEY_BYTES_MAX), bytes(VALUE_BYTES_MAX)],
        ),
        ("at most `limit` of them and at most {}.", vec![n(SCAN_ENTRIES_MAX)]),
    ];
    let may_write = || vec![("far below the {} that a call may write", vec![n(CALL_WRITES_MAX)])];
    vec![
        ("wit/aspen.wit", [wit(), bindings.clone()].concat()),
        ("examples/bank-c/bindings/bank.h", bindings),
        ("guest-sdk/src/store.rs", [store, host_functions()].concat()),
        ("guest-sdk/src/context.rs", vec![host_log()]),
        ("guest-sdk/src/keys.rs", vec![("Keys can be at most {} bytes", vec![n(KEY_BYTES_MAX)])]),
        ("examples/inventory/src/lib.rs", may_write()),
        ("examples/order-book/src/lib.rs", may_write()),
        (
            "host/functions/src/check/error.rs",
            vec![("components larger than {} cannot have", vec![bytes(COMPONENT_BYTES_MAX)])],
        ),
    ]
}

/// Phrases about functions in the documentation and CLI help.
fn documents_on_functions() -> Vec<Phrase> {
    vec![
        ("fuel per call | {}", vec![n(CALL_FUEL_MAX)]),
        ("{} per host call plus {} per byte", vec![n(HOST_CALL_FUEL), n(BYTE_FUEL)]),
        ("{} per scan plus {} per key", vec![n(SCAN_FUEL), n(SCAN_ENTRY_FUEL)]),
        ("{} per value and {} per byte in arguments", vec![n(VALUE_FUEL), n(BYTE_FUEL)]),
        (
            "beyond {} each page of {} costs {} fuel",
            vec![bytes(FREE_MEMORY_BYTES), bytes(WASM_PAGE_BYTES), n(MEMORY_PAGE_FUEL)],
        ),
        ("| memory | {}, hard", vec![bytes(GUEST_MEMORY_BYTES_MAX)]),
        ("call depth | {} slots", vec![n(GUEST_STACK_SLOTS_MAX)]),
        ("writes per call | {} keys, {}", vec![n(CALL_WRITES_MAX), bytes(TXN_BYTES_MAX)]),
        ("may write {} keys, and each index entry", vec![n(CALL_WRITES_MAX)]),
        ("up to {} combinations of values", vec![n(ANY_OF_VALUES_MAX)]),
        ("up to {} groups", vec![n(GROUPS_MAX)]),
        ("up to {} entries in indexes on lists", vec![n(LIST_ENTRIES_MAX)]),
        ("skipped row costs {} fuel and {} per byte", vec![n(COUNTED_KEY_FUEL), n(BYTE_FUEL)]),
        ("together with the call's writes | {} |", vec![bytes(CALL_COMMIT_BYTES_MAX)]),
        (
            "| component | {}; {} functions, bodies up to {}, {} locals, {} nested blocks",
            vec![
                bytes(COMPONENT_BYTES_MAX),
                n(FUNCTIONS_MAX),
                bytes(BODY_BYTES_MAX),
                n(LOCALS_MAX),
                n(NESTING_MAX),
            ],
        ),
        ("compiling a component | {} s of CPU, {}", compiling(1, 1)),
        ("s of CPU, 1 GiB | {} s of CPU, {} |", compiling(9, 3)),
        (
            "components, aliases | {} of each; {} versions per alias",
            vec![n(COMPONENTS_MAX), n(ALIAS_HISTORY_MAX)],
        ),
        ("default key scopes exceed {}", vec![bytes(ALIAS_BYTES_MAX)]),
        ("log lines | {} of {} bytes", vec![n(LOG_LINES_MAX), n(LOG_LINE_BYTES_MAX)]),
        (
            "timers | {} per shard; arguments up to {}",
            vec![n(TIMERS_MAX), bytes(TIMER_ARGS_BYTES_MAX)],
        ),
        ("keeps its parts for {} minutes", vec![n(UPLOAD_IDLE_MS / 60_000)]),
        ("the last {} of each shard", vec![bytes(CALL_LOG_BYTES_MAX)]),
        ("most {} of the keys that the call read", vec![n(QUERY_READS_MAX)]),
        ("keeps about {} ms of function time", vec![n(node("LOG_WORK"))]),
        ("raise it up to {}", vec![n(ALIAS_FUEL_MAX)]),
    ]
}

/// Phrases about large components in the documentation.
fn documents_on_large_components() -> Vec<Phrase> {
    let large_fuel = "| fuel for instantiation | none | {}, plus {} \
        per module segment, {} per element and {} per {} bytes of data |";
    let large_functions = "| functions, largest body, nested blocks | {}, {}, {} | {}, {}, {} |";
    vec![
        ("component of more than {} is **large**", vec![bytes(COMPONENT_BYTES_MAX)]),
        ("component above {} is *large*", vec![bytes(COMPONENT_BYTES_MAX)]),
        (
            "| component | {} | {}, sent in parts of {}",
            vec![
                bytes(COMPONENT_BYTES_MAX),
                bytes(LARGE_COMPONENT_BYTES_MAX),
                bytes(UPLOAD_PART_BYTES_MAX),
            ],
        ),
        (
            "| per cluster | {} components | {} in total |",
            vec![n(COMPONENTS_MAX), bytes(LARGE_COMPONENTS_BYTES_MAX)],
        ),
        ("keeps at most {} of large components", vec![bytes(ALIAS_LARGE_BYTES_MAX)]),
        (
            large_fuel,
            vec![
                n(LARGE_INSTANCE_FUEL),
                n(SEGMENT_FUEL),
                n(ELEMENT_FUEL),
                n(1u64),
                n(DATA_BYTES_PER_FUEL),
            ],
        ),
        (
            "| memory | {} | {} |",
            vec![bytes(GUEST_MEMORY_BYTES_MAX), bytes(LARGE_GUEST_MEMORY_BYTES_MAX)],
        ),
        (
            large_functions,
            vec![
                n(FUNCTIONS_MAX),
                bytes(BODY_BYTES_MAX),
                n(NESTING_MAX),
                n(LARGE_FUNCTIONS_MAX),
                bytes(LARGE_BODY_BYTES_MAX),
                n(LARGE_NESTING_MAX),
            ],
        ),
        (
            "| core modules, tables, globals | {}, {}, {} | {}, {}, {} |",
            vec![
                n(CORE_INSTANCES_MAX),
                n(TABLES_MAX),
                n(GLOBALS_MAX),
                n(LARGE_CORE_INSTANCES_MAX),
                n(LARGE_TABLES_MAX),
                n(LARGE_GLOBALS_MAX),
            ],
        ),
        (
            "| call depth | {} slots in each module | {} slots, shared",
            vec![n(GUEST_STACK_SLOTS_MAX), n(LARGE_SHARED_SLOTS)],
        ),
        (
            "| concurrent calls per process | {} | {} |",
            vec![n(CONCURRENT_CALLS_MAX), n(LARGE_CONCURRENT_CALLS_MAX)],
        ),
    ]
}

/// The compiler process limits, scaled for a large component (`compile_check.rs`).
fn compiling(time: u64, memory: u64) -> Vec<String> {
    vec![n(time * COMPILE_CPU_SECONDS), bytes((memory * COMPILE_MEMORY_MIB) << 20)]
}

/// Phrases about data, transactions and clusters in the documentation and CLI help.
fn documents_on_data() -> Vec<Phrase> {
    let factors = || REPLICATION_FACTORS.map(n).to_vec();
    let transaction = || vec![n(TXN_OPS_MAX), bytes(TXN_BYTES_MAX)];
    vec![
        ("| key, value | {}, {} |", vec![bytes(KEY_BYTES_MAX), bytes(VALUE_BYTES_MAX)]),
        ("| {} operations, {}", transaction()),
        ("| {}, {} operations |", vec![bytes(TXN_BYTES_MAX), n(TXN_OPS_MAX)]),
        ("operations per transaction (reads and writes) | {} |", vec![n(TXN_OPS_MAX)]),
        ("keys and values per transaction | {} |", vec![bytes(TXN_BYTES_MAX)]),
        ("or conflict can return | {}:", vec![bytes(RESULTS_BYTES_MAX)]),
        ("a transaction's range reads can scan | {} |", vec![n(RANGE_READ_KEYS_MAX)]),
        ("previous values in one revision | {} |", vec![bytes(VALUES_BEFORE_BYTES_MAX)]),
        ("overwrites or deletes more than {} of values", vec![bytes(VALUES_BEFORE_BYTES_MAX)]),
        ("A commit with more than {} of changes", vec![bytes(CHANGE_SET_BYTES_MAX)]),
        ("than the last {} deletions", vec![n(TOMBSTONES_MAX)]),
        (
            "{} gets and scans; {} scanned keys; {} of keys and range bounds; {} of records",
            vec![
                n(CALL_READS_MAX),
                n(CALL_SCANNED_KEYS_MAX),
                bytes(CALL_READ_KEYS_BYTES_MAX),
                bytes(CALL_READ_BYTES_MAX),
            ],
        ),
        ("| keys per lease | {} |", vec![n(LEASE_KEYS_MAX)]),
        ("| keys attached to leases, per shard | {},", vec![bytes(LEASED_KEYS_BYTES_MAX)]),
        ("| leases and TTLs per shard | {} |", vec![n(LEASES_MAX)]),
        ("in-flight requests per client, per shard | {}, and", vec![n(SESSION_WINDOW)]),
        ("an hour, and up to {} of them on each shard", vec![bytes(CHANGE_LOG_BYTES_DEFAULT)]),
        ("limited to {} per shard by default", vec![bytes(CHANGE_LOG_BYTES_DEFAULT)]),
        ("unless you set `--shards` (1 to {})", vec![n(SHARDS_MAX)]),
        ("shards in the new cluster (1 to {})", vec![n(SHARDS_MAX)]),
        ("| shards | 1 to {}", vec![n(SHARDS_MAX)]),
        ("shards in a new cluster (1 to {})", vec![n(SHARDS_MAX)]),
        ("new number of shards (1 to {})", vec![n(SHARDS_MAX)]),
        ("limited by the node count [default: {}]", vec![n(REPLICATION_FACTOR_DEFAULT)]),
        ("{}, {} or {} replicas", factors()),
        ("new cluster ({}, {} or {})", factors()),
        ("| replicas per shard | {}, {} or {}", factors()),
        ("nodes and at most {} shards", vec![n(SHARDS_MAX)]),
        ("up to {} nodes", vec![n(NODES_MAX)]),
        ("| nodes | {} |", vec![n(NODES_MAX)]),
        ("client connections per node | {} |", vec![n(aspen_net::limits::CLIENT_CONNECTIONS_MAX)]),
        ("concurrent consistent scans per shard | {} |", vec![n(node("VIEWS_MAX"))]),
        ("at most {} a second", vec![bytes(node("SNAPSHOT_BYTES_PER_SECOND"))]),
        ("heartbeat interval is {} ms times", vec![n(node("HEARTBEAT_SHARE"))]),
    ]
}

/// Documentation phrases about disk space and retention.
fn on_disk() -> Vec<Phrase> {
    let store = |name| constant("host/store/src/limits.rs", name);
    let log = node("LOG_BYTES_MAX");
    vec![
        ("A cluster has up to {} quotas", vec![n(QUOTAS_MAX)]),
        ("| quotas | {} |", vec![n(QUOTAS_MAX)]),
        ("quotas, without components | {}", vec![bytes(CATALOG_BYTES_MAX)]),
        ("The records total at most {}", vec![bytes(CATALOG_BYTES_MAX)]),
        ("the last {} signatures", vec![n(SIGNATURES_MAX)]),
        ("the last {} events of each kind", vec![n(AUDIT_EVENTS_MAX)]),
        ("Above {} distinct denials", vec![n(node("AUDIT_WAITING_MAX"))]),
        ("logs are limited to a total of {} plus half", vec![bytes(log)]),
        (
            "; {} and {} respectively, if larger",
            vec![bytes(log / node("LOG_SINCE_DIVISOR")), bytes(log / node("LOG_KEPT_DIVISOR"))],
        ),
        (
            "another S or {} of free space, and {} of recent writes",
            vec![
                bytes(store("STATE_WASTE_BYTES_MAX")),
                bytes(
                    store("CHECKPOINT_BYTES")
                        + store("UNFLUSHED_MEMTABLES_MAX") * store("MEMTABLE_BYTES_MAX"),
                ),
            ],
        ),
        ("share of {} per node", vec![bytes(log / node("LOG_SHARED_DIVISOR"))]),
        ("twice the size of the logs plus {}", vec![bytes(2 * store("LOG_SEGMENT_BYTES"))]),
        ("minimum budget is {}", vec![bytes(aspen_store::MEMORY_BYTES_MIN)]),
        ("have a fixed budget of {}", vec![bytes(aspen_store::MEMORY_BYTES_DEFAULT)]),
        ("segment files of {}", vec![bytes(store("LOG_SEGMENT_BYTES"))]),
    ]
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn read(path: &str) -> String {
    let text = std::fs::read_to_string(root().join(path));
    text.unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Returns one of the node's private limits. Durations are in milliseconds.
fn node(name: &str) -> u64 {
    constant("host/node/src/limits.rs", name)
}

/// Returns the value of a constant in a source file: `64`, `1 << 20` or `Duration::from_secs(4)`.
fn constant(path: &str, name: &str) -> u64 {
    let text = read(path);
    let is_name = |word: &str| word.trim_end_matches(':') == name;
    let mut settings = text.lines().filter_map(|line| line.split_once(" = "));
    let setting = settings.find(|(left, _)| left.split(' ').any(is_name));
    let (_, value) = setting.unwrap_or_else(|| panic!("{path} has no {name}"));
    let value = value.trim_end_matches(';').replace('_', "");
    let (value, factor) = match value.trim_end_matches(')').split_once("::from") {
        Some((_, value)) if value.starts_with("secs(") => (value[5..].to_string(), 1000),
        Some((_, value)) => (value["millis(".len()..].to_string(), 1),
        None => (value, 1),
    };
    let (number, shift) = value.split_once(" << ").unwrap_or((&value, "0"));
    factor * (number.parse::<u64>().unwrap() << shift.parse::<u32>().unwrap())
}

/// Joins text into one line and strips comment markers.
fn one_line(text: &str) -> String {
    let words = text.split_whitespace();
    words.filter(|word| !["//", "///", "//!"].contains(word)).collect::<Vec<_>>().join(" ")
}

/// Matches a phrase at the start of `text`. Returns the match length and the captured numbers.
fn match_phrase<'a>(text: &'a str, phrase: &str) -> Option<(usize, Vec<&'a str>)> {
    let (mut rest, mut numbers) = (text, vec![]);
    for (at, part) in phrase.split("{}").enumerate() {
        if at > 0 {
            let number = number(rest)?;
            numbers.push(number);
            rest = &rest[number.len()..];
        }
        rest = rest.strip_prefix(part)?;
    }
    Some((text.len() - rest.len(), numbers))
}

/// Returns the number at the start of `text`, including any size unit.
fn number(text: &str) -> Option<&str> {
    let end = text.find(|c| !is_of_number(c)).unwrap_or(text.len());
    let digits = text[..end].trim_end_matches(',');
    let units = [" KiB", " MiB", " GiB"];
    let unit = units.iter().find(|unit| text[digits.len()..].starts_with(**unit));
    let length = digits.len() + unit.map_or(0, |unit| unit.len());
    (!digits.is_empty()).then(|| &text[..length])
}

fn is_of_number(c: char) -> bool {
    c.is_ascii_digit() || c == ','
}

/// Returns the positions where the phrase may start: at its first words, or at a number that
/// precedes them.
fn starts(text: &str, phrase: &str) -> Vec<usize> {
    let words = phrase.split("{}").find(|part| !part.is_empty()).expect("a phrase has words");
    let is_number_first = phrase.starts_with("{}");
    let start = |(at, _)| match is_number_first {
        true => text[..at].trim_end_matches(is_of_number).len(),
        false => at,
    };
    text.match_indices(words).map(start).collect()
}

/// Checks every occurrence of a phrase. Returns how many numbers were found, and any errors.
fn compare(path: &str, text: &str, (phrase, right): &Phrase) -> (usize, Vec<String>) {
    let (mut found, mut errors) = (0, vec![]);
    for at in starts(text, phrase) {
        let Some((length, numbers)) = match_phrase(&text[at..], phrase) else { continue };
        found += numbers.len();
        if numbers != *right {
            let (said, right) = (&text[at..at + length], right.join(", "));
            errors.push(format!("{path} says {said:?}; in the code it is {right}"));
        }
    }
    (found, errors)
}

/// Returns all documents, and the sources that hold the CLI's help.
fn documents() -> Vec<(String, String)> {
    let mut directories = ["docs", "examples", "host/aspen/src"].map(PathBuf::from).to_vec();
    let mut files = ["README.md", "ARCHITECTURE.md"].map(String::from).to_vec();
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(root().join(&directory)).unwrap() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            let path = directory.join(&name);
            let is_text = name.ends_with(".md") || name.ends_with(".rs");
            let is_foreign = ["target", "node_modules"].contains(&&*name);
            if root().join(&path).is_dir() && !is_foreign {
                directories.push(path);
            } else if is_text {
                files.push(path.display().to_string());
            }
        }
    }
    files.into_iter().map(|path| (path.clone(), one_line(&read(&path)))).collect()
}

#[test]
fn numbers_in_wit_and_sdk_match_the_code() {
    let mut errors = vec![];
    for (path, phrases) in files() {
        let text = one_line(&read(path));
        for phrase in phrases {
            let (found, wrong) = compare(path, &text, &phrase);
            errors.extend(wrong);
            if found == 0 {
                let (words, right) = phrase;
                errors.push(format!("{path} has no {words:?} (with {})", right.join(", ")));
            }
        }
    }
    assert!(errors.is_empty(), "{}", errors.join("\n"));
}

#[test]
fn numbers_in_documents_and_help_match_the_code() {
    let phrases =
        [documents_on_functions(), documents_on_large_components(), documents_on_data(), on_disk()]
            .concat();
    let (mut found, mut errors) = (0, vec![]);
    for (path, text) in documents() {
        for phrase in &phrases {
            let (of_phrase, wrong) = compare(&path, &text, phrase);
            found += of_phrase;
            errors.extend(wrong);
        }
    }
    assert!(errors.is_empty(), "{}", errors.join("\n"));
    assert!(found >= FOUND_MIN, "only {found} numbers are found: the phrases are out of date");
}

/// The SDK depends on no other Aspen crate, so its harness duplicates the limits.
#[test]
fn numbers_in_the_harness_match_the_code() {
    let check = |path: &str, name: &str, right: usize| {
        let found = constant(path, name);
        assert_eq!(found, right as u64, "{path}: {name} is {found}, in the code it is {right}");
    };
    let harness = "guest-sdk/src/testing/limits.rs";
    check(harness, "KEY_BYTES_MAX", KEY_BYTES_MAX);
    check(harness, "VALUE_BYTES_MAX", VALUE_BYTES_MAX);
    check(harness, "WRITES_MAX", CALL_WRITES_MAX);
    check(harness, "WRITES_BYTES_MAX", TXN_BYTES_MAX);
    check(harness, "GET_MANY_KEYS_MAX", GET_MANY_KEYS_MAX);
    check(harness, "PAGE_ENTRIES_MAX", SCAN_ENTRIES_MAX);
    check(harness, "PAGE_BYTES", SCAN_PAGE_BYTES);
    check(harness, "LOG_LINES_MAX", LOG_LINES_MAX);
    check(harness, "LOG_LINE_BYTES_MAX", LOG_LINE_BYTES_MAX);
    check(harness, "TIMER_DUE_MS_MAX", aspen_core::limits::TIMER_DUE_MS_MAX as usize);
    check("guest-sdk/src/range.rs", "PAGE_MAX", SCAN_ENTRIES_MAX);
}

#[test]
fn numbers_that_do_not_match_are_reported() {
    let phrase = ("at most {} keys and {}", vec![n(1024u64), bytes(4u64 << 20)]);
    let check = |text: &str, found: usize, error: &str| {
        let (numbers, errors) = compare("a.md", &one_line(text), &phrase);
        assert_eq!((numbers, &*errors.join("\n")), (found, error), "{text}");
    };
    check("/// writes at most 1,024\n/// keys and 4 MiB.", 2, "");
    check("at most 24 keys, and 4 MiB", 0, "");
    let wrong = "a.md says \"at most 1,024 keys and 4 KiB\"; in the code it is 1,024, 4 MiB";
    check("at most 1,024 keys and 4 KiB", 2, wrong);
}
