//! Applies multipart uploads: storing parts, assembling them, and expiring idle ones.
//!
//! Guarantees that assembled bytes match their hash. Out of scope: validating the component, which
//! the leader of shard 0 does before it proposes a deployment.

use bytes::Bytes;

use crate::apply::context::Context;
use crate::entry::{Outcome, UploadPart};
use crate::ids::{ComponentHash, Timestamp};
use crate::limits::{LARGE_COMPONENT_BYTES_MAX, UPLOAD_PART_BYTES_MAX, UPLOADS_MAX};
use crate::refusal::{Refusal, Resource};
use crate::state::{Catalog, State, UploadId, UploadParts, upload_row};
use crate::view::HostError;

/// Who sends the parts of a component.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Uploader {
    Client,
    /// The leader copies a component of the catalog.
    Leader,
}

/// Stores a part if it is the next one expected. The outcome reports the number of bytes stored so
/// far.
pub fn part<S: State>(
    state: &mut S,
    context: &Context,
    uploader: Uploader,
    part: &UploadPart,
) -> Result<Outcome, HostError> {
    let UploadPart { component, total, offset, bytes } = part;
    if *total > LARGE_COMPONENT_BYTES_MAX as u64 {
        return Ok(Outcome::Refused(Refusal::ComponentTooLarge { bytes: *total }));
    }
    if uploader == Uploader::Client && context.shard != Catalog::SHARD {
        return Ok(Outcome::Refused(Refusal::WrongShard { shard: Catalog::SHARD }));
    }
    // A shard that serves requests must get past this version even under the alarm. A later one may
    // reduce the retention or drop a table.
    let is_required = uploader == Uploader::Leader && context.router.has(context.shard);
    if state.header().space_alarm.is_some() && !is_required {
        return Ok(Outcome::Refused(Refusal::DISK_FULL));
    }

    let upload = (context.caller, *component);
    let uploads = &state.resident().uploads;
    let staged = uploads.get(&upload);
    let (there, total) = staged.map_or((0, *total), |staged| (staged.bytes, staged.total));
    let is_next = *offset == there && !bytes.is_empty();
    if uploader == Uploader::Client
        && staged.is_none()
        && !uploads.held().admits(context.owner, 1, UPLOADS_MAX)
    {
        let over = Refusal::OverShare { resource: Resource::Uploads };
        return Ok(Outcome::Refused(if context.owner.is_admin() {
            Refusal::TooManyUploads
        } else {
            over
        }));
    }
    let after = there + bytes.len() as u64;
    if !is_next || after > total || bytes.len() > UPLOAD_PART_BYTES_MAX {
        state.resident_mut().uploads.touch(&upload, context.time);
        return Ok(Outcome::PartStored { bytes: there });
    }
    let row = upload_row(&upload, *offset, bytes);
    let hash = ComponentHash::of(&row);
    state.set_component(&hash, &row);
    let uploads = &mut state.resident_mut().uploads;
    let there = uploads.add(upload, context.owner, total, hash, bytes.len() as u64);
    uploads.touch(&upload, context.time);
    Ok(Outcome::PartStored { bytes: there })
}

/// Returns the component of an upload, if all parts are stored and match its hash.
pub fn assemble<S: State>(state: &S, upload: &UploadId) -> Result<Option<Bytes>, HostError> {
    let staged = state.resident().uploads.get(upload);
    let Some(staged) = staged.filter(|staged| staged.is_whole()) else { return Ok(None) };
    let whole = staged.assemble(state)?;
    let whole = whole
        .ok_or_else(|| HostError::new("assembling a multipart upload", "a part is missing"))?;
    Ok((ComponentHash::of(&whole) == upload.1).then_some(whole))
}

/// True if a component is stored. Parts are stored beside components, but do not count.
pub fn is_component<S: State>(state: &S, hash: &ComponentHash) -> Result<bool, HostError> {
    let is_part = state.resident().uploads.parts().any(|part| part == hash);
    Ok(!is_part && state.has_component(hash)?)
}

/// Aborts the uploads that meet a condition.
pub fn remove_all<S: State>(state: &mut S, is_removed: impl Fn(&UploadParts) -> bool) {
    let removed = state.resident().uploads.iter().filter(|(_, staged)| is_removed(staged));
    for upload in Vec::from_iter(removed.map(|(upload, _)| *upload)) {
        remove(state, &upload);
    }
}

/// Aborts uploads that have been idle for too long.
pub fn expire<S: State>(state: &mut S, now: Timestamp) {
    while let Some(upload) = state.resident().uploads.first_due(now) {
        remove(state, &upload);
    }
}

/// Removes an upload and its parts.
pub fn remove<S: State>(state: &mut S, upload: &UploadId) {
    for part in state.resident_mut().uploads.remove(upload) {
        state.remove_component(&part);
    }
}
