//! Multipart uploads are ordered, atomic and private to the client that started them.

use crate::catalog_changes::{assert_changed, canary, point, remove};
use crate::shard::{Native, Shard, set};
use aspen_core::apply::apply;
use aspen_core::codec::decode;
use aspen_core::entry::{Command, Entry, Outcome, UploadPart};
use aspen_core::ids::{Caller, ComponentHash, Name, ShardId, Timestamp};
use aspen_core::limits::{
    ALIAS_LARGE_BYTES_MAX, COMPONENT_BYTES_MAX, LARGE_COMPONENT_BYTES_MAX, UPLOAD_IDLE_MS,
    UPLOAD_PART_BYTES_MAX, UPLOADS_MAX,
};
use aspen_core::refusal::Refusal;
use aspen_core::state::State;
use aspen_core::view::Components;
use bytes::Bytes;

/// Returns component bytes in the large size class, distinct for each `n`.
fn large(n: u8) -> Bytes {
    vec![n; COMPONENT_BYTES_MAX + 300].into()
}

fn part(whole: &Bytes, offset: usize) -> Command {
    let end = whole.len().min(offset + UPLOAD_PART_BYTES_MAX);
    Command::UploadPart(UploadPart {
        component: ComponentHash::of(whole),
        total: whole.len() as u64,
        offset: offset as u64,
        bytes: whole.slice(offset.min(end)..end),
    })
}

fn finish(name: &str, whole: &Bytes) -> Command {
    point(name, ComponentHash::of(whole))
}

fn stored(bytes: usize) -> Outcome {
    Outcome::PartStored { bytes: bytes as u64 }
}

fn send(shard: &mut Shard, whole: &Bytes) {
    for offset in (0..whole.len()).step_by(UPLOAD_PART_BYTES_MAX) {
        let there = whole.len().min(offset + UPLOAD_PART_BYTES_MAX);
        assert_eq!(shard.run(part(whole, offset)), stored(there));
    }
}

fn upload(shard: &mut Shard, name: &str, whole: &Bytes) -> Outcome {
    send(shard, whole);
    shard.run(finish(name, whole))
}

#[test]
fn parts_are_assembled_and_deleted() {
    let mut shard = Shard::new();
    let whole = large(1);
    let component = ComponentHash::of(&whole);
    assert_changed(upload(&mut shard, "bank", &whole));
    assert_eq!(shard.model.component(&component).unwrap().unwrap(), whole);
    assert_eq!(shard.model.resident().uploads.parts().count(), 0);
    assert_eq!(shard.large_components(), 1);
    // Deploying the same component under another alias does not require uploading it again.
    assert_changed(shard.run(finish("shop", &whole)));
    for name in ["bank", "shop"] {
        shard.run(remove(name));
    }
    assert!(shard.model.component(&component).unwrap().is_none());
    assert_eq!(shard.large_components(), 0);
}

#[test]
fn out_of_order_part_is_ignored_and_reports_where_to_resume() {
    let mut shard = Shard::new();
    let whole = large(1);
    let mib = UPLOAD_PART_BYTES_MAX;
    assert_eq!(shard.run(part(&whole, mib)), stored(0));
    assert_eq!(shard.run(finish("bank", &whole)), Outcome::Refused(Refusal::ComponentUnknown));
    assert_eq!(shard.run(part(&whole, 0)), stored(mib));
    assert_eq!(shard.run(part(&whole, 0)), stored(mib), "again");
    assert_eq!(shard.run(part(&whole, 2 * mib)), stored(mib), "one is missing");
    assert_eq!(shard.run(part(&whole, mib)), stored(2 * mib));
    assert_eq!(shard.run(finish("bank", &whole)), Outcome::Refused(Refusal::ComponentUnknown));
    let (component, total) = (ComponentHash::of(&whole), whole.len() as u64);
    let offset = 2 * mib as u64;
    let bytes = Bytes::from(vec![1; 301]);
    let beyond = Command::UploadPart(UploadPart { component, total, offset, bytes });
    assert_eq!(shard.run(beyond), stored(2 * mib), "more than the whole");
    assert_eq!(shard.run(part(&whole, 2 * mib)), stored(whole.len()));
    assert_changed(shard.run(finish("bank", &whole)));
}

#[test]
fn corrupt_upload_is_rejected_and_cleaned_up() {
    let mut shard = Shard::new();
    let whole = large(1);
    let component = ComponentHash::of(b"something else");
    for offset in (0..whole.len()).step_by(UPLOAD_PART_BYTES_MAX) {
        let Command::UploadPart(part) = part(&whole, offset) else { unreachable!() };
        shard.run(Command::UploadPart(UploadPart { component, ..part }));
    }
    assert_eq!(shard.run(point("bank", component)), Outcome::Refused(Refusal::ComponentUnknown));
    // A refused change has no effect, so the client discards the parts.
    shard.run(Command::AbortUpload(component));
    assert_eq!(shard.model.resident().uploads.parts().count(), 0);
    assert!(shard.model.alias(&Name::new("bank").unwrap()).unwrap().is_none());
}

#[test]
fn interrupted_upload_expires() {
    let mut shard = Shard::new();
    let whole = large(1);
    shard.run(part(&whole, 0));
    let due = shard.clock + UPLOAD_IDLE_MS;
    assert_eq!(shard.model.resident().next_due(), Some(Timestamp::new(due)));
    shard.clock = due - 1;
    shard.run(Command::Tick);
    assert_eq!(shard.model.resident().uploads.parts().count(), 1);
    // A duplicate part also resets the idle timer.
    shard.run(part(&whole, 0));
    shard.clock = due;
    shard.run(Command::Tick);
    assert_eq!(shard.model.resident().uploads.parts().count(), 1);
    shard.clock = due - 1 + UPLOAD_IDLE_MS;
    // Any entry expires the upload, regardless of its command.
    shard.transact(vec![], vec![set("a", "1")]);
    assert_eq!(shard.model.resident().uploads.parts().count(), 0);
    assert_eq!(shard.model.resident().uploads.next_due(), None);
    assert_eq!(shard.run(part(&whole, UPLOAD_PART_BYTES_MAX)), stored(0), "starts over");
}

#[test]
fn upload_belongs_to_its_initiator() {
    let mut shard = Shard::new();
    let whole = large(1);
    send(&mut shard, &whole);
    let outsider = Entry {
        layout: Default::default(),
        quantum: None,
        stamp: Timestamp::new(shard.clock),
        seed: 1,
        caller: Caller::new([9; 32]),
        tenant: None,
        claim: None,
        request: None,
        command: finish("bank", &whole),
    };
    let applied = apply(&mut shard.model, &Native, ShardId::new(0), &outsider);
    let outcome: Outcome = decode(&applied.unwrap().outcome).unwrap();
    assert_eq!(outcome, Outcome::Refused(Refusal::ComponentUnknown));
    assert_changed(shard.run(finish("bank", &whole)));
}

#[test]
fn upload_part_cannot_be_called() {
    let mut shard = Shard::new();
    shard.run(part(&large(1), 0));
    let row = *shard.model.resident().uploads.parts().next().unwrap();
    let bytes = shard.model.component(&row).unwrap().unwrap();
    assert!(!bytes.starts_with(b"\0asm"));
    assert_eq!(shard.run(point("bank", row)), Outcome::Refused(Refusal::ComponentUnknown));
    assert_eq!(shard.run(canary("native", row, 50)), Outcome::Refused(Refusal::ComponentUnknown));
}

#[test]
fn uploads_have_a_limit() {
    let mut shard = Shard::new();
    let total = LARGE_COMPONENT_BYTES_MAX as u64 + 1;
    let Command::UploadPart(first) = part(&large(0), 0) else { unreachable!() };
    let too_large = Command::UploadPart(UploadPart { total, ..first });
    let refusal = Refusal::ComponentTooLarge { bytes: total };
    assert_eq!(shard.run(too_large), Outcome::Refused(refusal));
    for n in 0..UPLOADS_MAX as u8 {
        assert_eq!(shard.run(part(&large(n), 0)), stored(UPLOAD_PART_BYTES_MAX));
    }
    let more = shard.run(part(&large(99), 0));
    assert_eq!(more, Outcome::Refused(Refusal::TooManyUploads));
    shard.clock += UPLOAD_IDLE_MS;
    shard.run(Command::Tick);
    assert_eq!(shard.run(part(&large(99), 0)), stored(UPLOAD_PART_BYTES_MAX));
    shard.run(Command::AbortUpload(ComponentHash::of(&large(99))));
    assert_eq!(shard.model.resident().uploads.parts().count(), 0);
}

#[test]
fn alias_drops_its_oldest_large_component() {
    let mut shard = Shard::new();
    let kept = ALIAS_LARGE_BYTES_MAX / LARGE_COMPONENT_BYTES_MAX;
    let mut releases = vec![];
    for n in 0..=kept as u8 {
        let whole = Bytes::from(vec![n; LARGE_COMPONENT_BYTES_MAX]);
        let component = ComponentHash::of(&whole);
        for offset in (0..whole.len()).step_by(UPLOAD_PART_BYTES_MAX) {
            let bytes = whole.slice(offset..offset + UPLOAD_PART_BYTES_MAX);
            let total = whole.len() as u64;
            let offset = offset as u64;
            shard.run(Command::UploadPart(UploadPart { component, total, offset, bytes }));
        }
        assert_changed(shard.run(point("edited", component)));
        releases.push(component);
    }
    assert!(!shard.model.has_component(&releases[0]).unwrap());
    assert_eq!(shard.large_components(), kept);

    // A rollback adds no component, so it drops none.
    assert_changed(shard.run(point("edited", releases[1])));
    assert_eq!(shard.large_components(), kept);
}
