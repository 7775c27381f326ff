//! Applies multipart uploads: storing parts, finishing uploads, and expiring idle ones.
//!
//! Guarantees that stored bytes match their hash, and that parts are deleted when an upload ends,
//! successfully or not. Out of scope: validating the component, which the leader does before
//! proposing the final entry.

use bytes::Bytes;

use crate::apply::components::{self, Deploy};
use crate::apply::context::Context;
use crate::entry::{Outcome, UploadPart};
use crate::function::Functions;
use crate::ids::{ComponentHash, Name, Owner, Timestamp};
use crate::limits::{
    LARGE_COMPONENT_BYTES_MAX, LARGE_COMPONENTS_MAX, UPLOAD_PART_BYTES_MAX, UPLOADS_MAX,
};
use crate::refusal::{Refusal, Resource};
use crate::state::{State, UploadId, upload_row};
use crate::view::HostError;

/// Stores a part if it is the next one expected. The outcome reports the number of bytes stored so
/// far.
pub fn part<S: State>(
    state: &mut S,
    context: &Context,
    part: &UploadPart,
) -> Result<Outcome, HostError> {
    let UploadPart { component, total, offset, bytes } = part;
    if *total > LARGE_COMPONENT_BYTES_MAX as u64 {
        return Ok(Outcome::Refused(Refusal::ComponentTooLarge { bytes: *total }));
    }
    let upload = (context.caller, *component);
    let uploads = &state.resident().uploads;
    let staged = uploads.get(&upload);
    let (there, total) = staged.map_or((0, *total), |staged| (staged.bytes, staged.total));
    let is_next = *offset == there && !bytes.is_empty();
    if staged.is_none() && !uploads.held().admits(context.owner, 1, UPLOADS_MAX) {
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

/// Concatenates the uploaded parts and points an alias to the resulting component. If the component
/// is already stored, no parts need to have been uploaded.
pub fn finish<S: State>(
    state: &mut S,
    functions: &dyn Functions,
    deploy: &Deploy<'_>,
    name: &Name,
    component: ComponentHash,
) -> Result<Outcome, HostError> {
    let upload = (deploy.context.caller, component);
    if components::exists(state, &component)? {
        remove(state, &upload);
        return components::point(state, deploy, name, component, None);
    }
    let Some(whole) = take(state, &upload)? else {
        return Ok(Outcome::Refused(Refusal::UploadIncomplete));
    };
    while state.header().large_components as usize >= LARGE_COMPONENTS_MAX {
        if !components::evict_oldest_large(state, deploy.context.owner, name)? {
            return Ok(Outcome::Refused(Refusal::TooManyComponents));
        }
    }
    let outcome = components::store(state, functions, deploy, name, &whole)?;
    let is_over = matches!(
        outcome,
        Outcome::Refused(Refusal::OverShare { resource: Resource::LargeComponents })
    );
    if is_over && components::evict_oldest_large(state, deploy.context.owner, name)? {
        return components::store(state, functions, deploy, name, &whole);
    }
    Ok(outcome)
}

/// Ends an upload whose parts are all stored. Returns the component if it matches its hash.
pub fn take<S: State>(state: &mut S, upload: &UploadId) -> Result<Option<Bytes>, HostError> {
    let staged = state.resident().uploads.get(upload);
    let Some(staged) = staged.filter(|staged| staged.is_whole()).cloned() else { return Ok(None) };
    let whole = staged.assemble(state)?;
    remove(state, upload);
    let whole = whole
        .ok_or_else(|| HostError::new("assembling a multipart upload", "a part is missing"))?;
    Ok((ComponentHash::of(&whole) == upload.1).then_some(whole))
}

/// Aborts an owner's uploads.
pub fn release<S: State>(state: &mut S, owner: Owner) {
    let owned = state.resident().uploads.iter().filter(|(_, staged)| staged.owner == owner);
    let owned: Vec<UploadId> = owned.map(|(upload, _)| *upload).collect();
    owned.iter().for_each(|upload| remove(state, upload));
}

/// Aborts uploads that have been idle for too long.
pub fn expire<S: State>(state: &mut S, now: Timestamp) {
    while let Some(upload) = state.resident().uploads.first_due(now) {
        remove(state, &upload);
    }
}

/// Removes an upload and its parts.
fn remove<S: State>(state: &mut S, upload: &UploadId) {
    for part in state.resident_mut().uploads.remove(upload) {
        state.remove_component(&part);
    }
}
