//! Every type that is stored or transmitted with postcard keeps its structure and its bytes.
//!
//! Postcard writes neither names nor field counts, so the only compatible change is a new last
//! variant. Field and variant names are compared too, to detect a swap. Type names are not: a type
//! may be renamed or moved. Out of scope: what is inside a byte string (`encodings.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::fs;
use std::num::NonZeroU32;
use std::path::Path;

use aspen_core::codec::{CodecError, decode, encode};
use aspen_core::{access, change, entry, ids, key, placement, state, two_phase, view};
use aspen_protocol::{Request, Response, ScanToken, Timed, WatchToken, forward};
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};

use crate::formats::tracer::{ROOT, Schema, trace};
use crate::formats::{archive, read, sets};

/// Everything that is encoded on its own. Append new kinds at the end.
#[derive(Serialize, Deserialize)]
#[allow(clippy::large_enum_variant, reason = "the size does not matter in a test")]
enum Formats {
    // The wire.
    Request(Timed<Request>),
    Response(Timed<Response>),
    Hop(forward::Hop),
    Forwarded(forward::Forwarded),
    Peer(aspen_node::PeerFormats),
    TicketNode(aspen_net::PeerAddr),
    TicketRelay(aspen_net::Relay),
    ScanToken(ScanToken),
    WatchToken(WatchToken),
    // The log and the state.
    Entry(entry::Entry),
    Outcome(entry::Outcome),
    Store(aspen_store::StoreFormats),
    ChangeSet(change::ChangeSet),
    ChangeLog(state::ChangeLog),
    Alias(view::Alias),
    Prepared(two_phase::PendingPrepare),
    Decision(two_phase::Decision),
    Upload(state::UploadParts),
    Quota(state::Quota),
    Catalog(state::Catalog),
    CatalogRecord(state::CatalogRecord),
    HeldComponents(state::HeldComponents),
    Session(state::SessionImage),
    Lease(state::LeaseImage),
    Internal(state::Internal),
    Usage(state::Amount),
    Timer(state::Timer),
    // Values in the system group.
    Placement(placement::Placement),
    Operators(BTreeMap<ids::NodeId, ids::Caller>),
    Access(access::AccessList),
    Budgets(BTreeMap<key::Pattern, NonZeroU32>),
    Signatures(Vec<access::Signature>),
    Audit(u64, access::AuditEvent),
}

/// Types that other tests freeze: `node.json` is in the directories, and a ticket in the encodings.
const FROZEN_ELSEWHERE: [&str; 3] = [
    "aspen_node::config::directory::Identity",
    "aspen_node::config::directory::Format",
    "aspen_net::ticket::Content",
];

pub fn create(set: &Path) {
    let (schema, samples) = trace::<Formats>();
    fs::write(set.join("types.txt"), print(&schema)).unwrap();
    let mut vectors = String::new();
    for (label, sample) in samples {
        writeln!(vectors, "{label} {}", HEXLOWER.encode(&encode(&sample))).unwrap();
    }
    fs::write(set.join("vectors.txt"), vectors).unwrap();
}

fn print(schema: &Schema) -> String {
    let mut text = String::new();
    for (name, paths) in schema {
        writeln!(text, "\n{name}").unwrap();
        paths.iter().for_each(|(path, kind)| writeln!(text, "  {path} = {kind}").unwrap());
    }
    text
}

fn parse(text: &str) -> Schema {
    let entry = |line: &str| {
        let (path, kind) = line.trim().split_once(" = ").unwrap();
        (path.to_string(), kind.to_string())
    };
    let types = text.trim().split("\n\n").map(|block| block.split_once('\n').unwrap());
    types.map(|(name, paths)| (name.to_string(), paths.lines().map(entry).collect())).collect()
}

/// Walks both schemas from their roots, and describes what `current` has changed or lost.
fn incompatibilities(released: &Schema, current: &Schema) -> Vec<String> {
    let (mut pending, mut seen, mut found) = (vec![(ROOT, ROOT)], BTreeSet::new(), vec![]);
    while let Some((old, new)) = pending.pop() {
        for (path, was) in &released[old] {
            let now = current[new].get(path).map_or("missing", String::as_str);
            match was.strip_prefix('@').zip(now.strip_prefix('@')) {
                Some(pair) => pending.extend(seen.insert(pair).then_some(pair)),
                None if was == now => {}
                None => found.push(format!("{new}: {path} was {was}, and is now {now}")),
            }
        }
    }
    found
}

#[test]
fn released_types_keep_their_structure() {
    let (current, _) = trace::<Formats>();
    for set in sets() {
        let found = incompatibilities(&parse(&read(&set, "types.txt")), &current);
        assert!(found.is_empty(), "incompatible with {}:\n{}", set.display(), found.join("\n"));
    }
}

#[test]
fn released_vectors_round_trip_and_altered_ones_are_errors() {
    for set in sets() {
        for line in read(&set, "vectors.txt").lines() {
            let (label, hex) = line.split_once(' ').unwrap();
            let bytes = HEXLOWER.decode(hex.as_bytes()).unwrap();
            let value: Formats = decode(&bytes).expect(label);
            assert_eq!(HEXLOWER.encode(&encode(&value)), hex, "{label}");

            let error = |bytes: &[u8]| decode::<Formats>(bytes).err().expect(label);
            (0..bytes.len()).for_each(|end| _ = error(&bytes[..end]));
            let (longer, newer) = ([&bytes[..], &[0]].concat(), [&[77], &bytes[1..]].concat());
            assert!(matches!(error(&longer), CodecError::Trailing { bytes: 1 }), "{label}");
            assert!(matches!(error(&newer), CodecError::Format { format: 77 }), "{label}");
        }
    }
}

#[test]
fn every_serialized_type_is_frozen() {
    let (schema, _) = trace::<Formats>();
    let traced = schema.keys().map(|name| name.split('<').next().unwrap());
    let frozen: BTreeSet<&str> = traced.chain(FROZEN_ELSEWHERE).collect();
    let mut declared = vec![];
    for name in ["core", "protocol", "net", "store", "node"] {
        let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../host/{name}/src"));
        for (file, text) in archive::files(&sources) {
            let Some(module) = file.strip_suffix(".rs") else { continue };
            if module.starts_with("tests/") {
                // These modules are not part of a server.
                continue;
            }
            let items = syn::parse_file(str::from_utf8(&text).unwrap()).unwrap().items;
            let path = |ty| format!("aspen_{name}::{}::{ty}", module.replace('/', "::"));
            declared.extend(items.iter().filter_map(serialized_name).map(path));
        }
    }
    assert!(declared.len() > 100, "the declarations are found");
    declared.retain(|name| !frozen.contains(name.as_str()));
    assert!(declared.is_empty(), "append to `Formats` in {}: {declared:#?}", file!());
}

/// Returns the name of a struct or enum that is deserialized by its own fields or variants.
fn serialized_name(item: &syn::Item) -> Option<String> {
    let (attributes, name) = match item {
        syn::Item::Enum(it) => (&it.attrs, &it.ident),
        syn::Item::Struct(it) if matches!(it.fields, syn::Fields::Named(_)) => {
            (&it.attrs, &it.ident)
        }
        _ => return None,
    };
    let lists = attributes.iter().filter_map(|it| it.meta.require_list().ok());
    let text: String = lists.map(|list| list.tokens.to_string()).collect();
    (text.contains("Deserialize") && !text.contains("try_from")).then(|| name.to_string())
}

#[test]
fn only_appended_variants_are_compatible() {
    macro_rules! schema {
        ($variants:tt $fields:tt) => {{
            #[derive(Serialize, Deserialize)]
            enum Message $variants
            #[derive(Serialize, Deserialize)]
            struct Row $fields
            trace::<Option<Message>>().0
        }};
    }
    let released = parse(&print(&schema!({ A, B, C(Vec<Row>) } { x: u32, y: u32 })));
    let check = |current: Schema, wanted: &str| {
        let found = incompatibilities(&released, &current).join("\n");
        assert!(found.contains(wanted) && found.is_empty() == wanted.is_empty(), "{found}");
    };
    check(schema!({ A, B, C(Vec<Row>), D(u8) } { x: u32, y: u32 }), "");
    check(schema!({ B, A, C(Vec<Row>) } { x: u32, y: u32 }), "00:A was unit, and is now missing");
    check(schema!({ A, C(Vec<Row>) } { x: u32, y: u32 }), "01:B was unit, and is now missing");
    check(schema!({ A, B(u8), C(Vec<Row>) } { x: u32, y: u32 }), "01:B was unit, and is now u8");
    check(schema!({ A, B, C(Option<Row>) } { x: u32, y: u32 }), "was list, and is now option");
    check(schema!({ A, B, C(Vec<Row>) } { x: u32, y: u64 }), "y was u32, and is now u64");
    check(schema!({ A, B, C(Vec<Row>) } { y: u32, x: u32 }), "is now { y, x }");
    check(schema!({ A, B, C(Vec<Row>) } { x: u32, y: u32, z: Option<u8> }), "now { x, y, z }");
}
