//! Input in a newer format is rejected with an error that says so, and files are left unchanged.
//!
//! Out of scope: backups (`backups.rs`), and the log, tickets and handshakes, which only their own
//! crates can write (`store/src/tests/log.rs`, `net/src/ticket.rs`, `net/tests/faults.rs`).

use std::path::Path;

use aspen_client::{ScanToken, TokenError, WatchToken};
use aspen_core::codec::encode;
use aspen_core::val::{ValError, decode_vals};
use aspen_protocol::{ErrorReply, batch};
use aspen_tests::tamper::connect;

use crate::formats::content::SHARDS;
use crate::formats::directories::{state_file, unpack};
use crate::formats::generate::Kind;
use crate::formats::newest;

/// The remedy that every format error must mention.
const REMEDY: &str = aspen_core::codec::FORMAT_REMEDY;

/// Returns the error for opening a directory, and checks that `file` is unchanged.
async fn refused(path: &Path, file: &Path) -> String {
    let before = std::fs::read(file).unwrap();
    let error = aspen_node::open_sharded(path, SHARDS).await.err().unwrap();
    let mut text = error.to_string();
    let mut cause = std::error::Error::source(&error);
    while let Some(error) = cause {
        text = format!("{text}: {error}");
        cause = error.source();
    }
    assert!(before == std::fs::read(file).unwrap(), "it is unchanged: {text}");
    text
}

#[tokio::test(flavor = "multi_thread")]
async fn identity_of_another_format_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    unpack(&newest(), Kind::Stopped, dir.path());
    let path = dir.path().join("node.json");
    let text = std::fs::read_to_string(&path).unwrap();
    // Also rename the address field, because a later format may not have it.
    let text =
        text.replacen("\"format\": ", "\"format\": 7", 1).replacen("\"address\"", "\"at\"", 1);
    std::fs::write(&path, text).unwrap();
    let refused = refused(dir.path(), &path).await;
    assert!(refused.contains("node.json has format 7"), "{refused}");
    assert!(refused.contains("this binary supports format "), "{refused}");
    assert!(refused.contains(REMEDY), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn state_of_another_format_is_refused() {
    for shard in ["shard-1", "system"] {
        let dir = tempfile::tempdir().unwrap();
        unpack(&newest(), Kind::Stopped, dir.path());
        let path = state_file(dir.path(), shard);
        let db = connect(&path);
        // The format version is stored with its bitwise complement in the upper half of the value.
        let format = 77;
        db.pragma_update(None, "user_version", format | (!format & 0xffff) << 16).unwrap();
        db.close().unwrap();
        let refused = refused(dir.path(), &path).await;
        assert!(refused.contains(&path.display().to_string()), "{refused}");
        assert!(
            refused.contains("file has format 77, but this binary supports format "),
            "{refused}"
        );
        assert!(refused.contains(REMEDY), "{refused}");
    }
}

#[test]
fn newer_tokens_arguments_and_requests_are_typed_errors() {
    let body = format!("{:016x}4d", seahash::hash(&[77]));
    let newer = Some(TokenError::Format { format: 77 });
    assert_eq!(format!("scan1-{body}").parse::<ScanToken>().err(), newer);
    assert_eq!(format!("watch1-{body}").parse::<WatchToken>().err(), newer);
    assert_eq!(decode_vals(&vec![77, 0].into()), Err(ValError::Format { format: 77 }));
    let unknown_request = encode(&(0u64, 0u32, 999u32));
    for (bytes, wanted) in [(&[77, 0, 0, 0][..], "has format 77"), (&unknown_request, "malformed")]
    {
        let error = batch::decode_requests(bytes).unwrap_err();
        assert!(matches!(error, ErrorReply::Malformed { reason } if reason.contains(wanted)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn component_for_a_newer_interface_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let store = aspen_node::open(dir.path()).await.unwrap();
    for (version, wanted) in [("77.0.0", "store@77.0.0"), ("0.1.0", "later")] {
        let import =
            format!(r#""aspen:function/store@{version}" (instance (export "later" (func)))"#);
        let component = wat::parse_str(format!("(component (import {import}))")).unwrap();
        let error = store.client().functions().upload("new", component).await.unwrap_err();
        assert!(error.to_string().contains(wanted), "{error}");
    }
    store.close().await;
}
