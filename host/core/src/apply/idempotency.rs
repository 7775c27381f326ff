//! Idempotency keys: stores the first outcome of a request and returns it to repeats.
//!
//! ```text
//! client               home shard (hash of the key)     anchor shard
//! A: bind k to s2 ---> k -> s2
//! A: call, k ----------------------------------------->  s2: writes; k -> arguments, outcome
//! B: bind k to s5 ---> already s2
//! B: call, k ----------------------------------------->  s2: the outcome, or a mismatch
//! ```
//!
//! Guarantees that at most one request commits per key and retention: every request with the key
//! is applied or coordinated by the anchor shard, which checks and stores the outcome in the entry
//! that commits. A binding expires no earlier than the claims that it answered. Conflicts, faults
//! and refusals leave the key unused. Out of scope: a client's own retries (`state/session.rs`).

use std::collections::BTreeMap;

use bytes::Bytes;
use byteview::ByteView;

use crate::access::is_within_share;
use crate::apply::context::Context;
use crate::apply::writer::Writer;
use crate::bug::{Bug, is_injected};
use crate::change::Cause;
use crate::codec::{decode, encode};
use crate::entry::{Command, Outcome};
use crate::ids::{Owner, Timestamp};
use crate::key::{Key, Kind};
use crate::limits::{
    IDEMPOTENCY_BYTES_MAX, IDEMPOTENCY_EXPIRE_MAX, IDEMPOTENCY_PART_BYTES,
    IDEMPOTENCY_RETENTION_MS_MAX,
};
use crate::refusal::Refusal;
use crate::state::{Internal, State};
use crate::transaction::{Claim, Fingerprint, WriteOp};
use crate::view::{HostError, View};

const READING: &str = "reading an idempotency key";

/// The arguments, outcome and closure result of the request that used a key.
type Stored = (Fingerprint, Bytes, Bytes);

/// Returns the outcome of a command with an idempotency key, or `None` if the command must run.
pub fn respond<S: State>(
    state: &mut S,
    context: &Context,
    claim: &Claim,
    command: &Command,
) -> Result<Option<Outcome>, HostError> {
    let shard = context.router.shard_of_hash(claim.home());
    match command {
        Command::Bind { .. } if shard != context.shard => {
            Ok(Some(Outcome::Refused(Refusal::WrongShard { shard })))
        }
        Command::Bind { retention_ms } => bind(state, context, claim, *retention_ms).map(Some),
        Command::Recall | Command::Conclude(_) => check(state, context, claim, false),
        _ => check(state, context, claim, true),
    }
}

/// Stores the outcome of a command that ran, if it is a commit or a function's own result.
pub fn store<S: State>(
    state: &mut S,
    context: &Context,
    claim: &Claim,
    outcome: &[u8],
) -> Result<(), HostError> {
    if !Outcome::is_result(outcome) {
        return Ok(());
    }
    let stored: Stored = (claim.arguments, Bytes::copy_from_slice(outcome), claim.result.clone());
    let mut rest = encode(&stored);
    let due = Some(claim.expires.min(context.time.after(IDEMPOTENCY_RETENTION_MS_MAX)));
    // The last part is shorter than the others, and may be empty.
    let parts = (0..=rest.len() / IDEMPOTENCY_PART_BYTES).map(|number| {
        let payload = rest.split_to(rest.len().min(IDEMPOTENCY_PART_BYTES));
        let record = Internal::new(claim.owner, due, payload);
        WriteOp::set(key_of(claim, Some(number as u8)), record.to_value())
    });
    commit(state, context, Cause::Transaction { caller: context.caller }, parts)
}

/// Returns up to `max` idempotency records that have expired at `now`.
pub fn expired_keys(view: &dyn View, now: Timestamp, max: usize) -> Result<Vec<Key>, HostError> {
    let early_ms = if is_injected(Bug::EarlyKeyExpiry) { IDEMPOTENCY_RETENTION_MS_MAX } else { 0 };
    let due = Internal::due(view, Kind::Idempotency, now.after(early_ms), max)?;
    if due.is_empty() || Internal::is_restoring(view)? {
        return Ok(vec![]);
    }
    Ok(due.into_iter().map(|(_, key)| key).collect())
}

/// Deletes a bounded number of expired records. Lookups already ignore them.
pub fn expire<S: State>(state: &mut S, context: &Context) -> Result<(), HostError> {
    let mut deletes = BTreeMap::<Owner, Vec<WriteOp>>::new();
    let mut bytes = 0;
    for key in expired_keys(state, context.time, IDEMPOTENCY_EXPIRE_MAX)? {
        bytes += state.get_for_write(&key)?.map_or(0, |record| record.value.as_bytes().len());
        let owner = Internal::get(state, &key)?.map_or(Owner::ADMIN, |record| record.owner);
        let payer = state.resident().change_log.payer(owner);
        deletes.entry(payer).or_default().push(WriteOp::Delete { key });
        if bytes >= IDEMPOTENCY_PART_BYTES {
            break;
        }
    }
    deletes.into_iter().try_for_each(|(owner, deletes)| {
        commit(state, &Context { owner, ..*context }, Cause::Expiry, deletes)
    })
}

fn bind<S: State>(
    state: &mut S,
    context: &Context,
    claim: &Claim,
    retention_ms: u64,
) -> Result<Outcome, HostError> {
    let key = key_of(claim, None);
    let expires = context.time.after(retention_ms.min(IDEMPOTENCY_RETENTION_MS_MAX));
    let binding = match live(state, context, &key)?.filter(|_| !is_injected(Bug::RebindKey)) {
        Some(binding) => Internal { due: binding.due.max(Some(expires)), ..binding },
        None => {
            if let Some(refusal) = check_capacity(state, claim.owner)? {
                return Ok(Outcome::Refused(refusal));
            }
            let earlier = claim.before_access_control().map(|it| key_of(&it, None));
            let earlier = earlier.map_or(Ok(None), |key| live(state, context, &key))?;
            let anchor = earlier.map_or_else(|| encode(&claim.anchor), |it| it.payload);
            Internal::new(claim.owner, Some(expires), anchor)
        }
    };
    let anchor = decode(&binding.payload).map_err(|error| HostError::new(READING, error))?;
    let cause = Cause::Transaction { caller: context.caller };
    commit(state, context, cause, [WriteOp::set(key, binding.to_value())])?;
    Ok(Outcome::Bound { anchor, expires })
}

/// Returns the outcome of a request whose key is used, or cannot be used if it `commits`.
pub fn check(
    view: &impl State,
    context: &Context,
    claim: &Claim,
    commits: bool,
) -> Result<Option<Outcome>, HostError> {
    let shard = context.router.shard_of_hash(claim.anchor);
    if shard != context.shard {
        return Ok(Some(Outcome::Refused(Refusal::WrongShard { shard })));
    }
    let mut stored = load(view, context, claim)?;
    if let (None, Some(earlier)) = (&stored, claim.before_access_control()) {
        stored = load(view, context, &earlier)?;
        // No permission covers the result of another client's transaction closure.
        if !claim.owner.is_admin() && stored.as_ref().is_some_and(|it| !it.2.is_empty()) {
            return Ok(Some(Outcome::Refused(Refusal::IdempotencyMismatch)));
        }
    }
    let refusal = match stored {
        Some((arguments, outcome, result))
            if arguments == claim.arguments || is_injected(Bug::IgnoreArguments) =>
        {
            return Ok(Some(Outcome::Repeated { outcome, result }));
        }
        Some(_) => Refusal::IdempotencyMismatch,
        None if !commits => return Ok(None),
        // The key may have been bound to another shard since then.
        None if claim.expires <= context.time => Refusal::IdempotencyExpired,
        None if let Some(refusal) =
            view.resident().change_log.check_rate(claim.owner, context.time) =>
        {
            refusal
        }
        None => return Ok(check_capacity(view, claim.owner)?.map(Outcome::Refused)),
    };
    Ok(Some(Outcome::Refused(refusal)))
}

fn load(view: &impl View, context: &Context, claim: &Claim) -> Result<Option<Stored>, HostError> {
    let mut bytes = vec![];
    for number in 0..=u8::MAX {
        let part = live(view, context, &key_of(claim, Some(number)))?;
        let Some(Internal { payload, .. }) = part else { return Ok(None) };
        bytes.extend_from_slice(&payload);
        if payload.len() < IDEMPOTENCY_PART_BYTES {
            break;
        }
    }
    decode(&bytes).map(Some).map_err(|error| HostError::new(READING, error))
}

fn live(view: &impl View, context: &Context, key: &Key) -> Result<Option<Internal>, HostError> {
    Ok(Internal::get(view, key)?.filter(|record| record.due > Some(context.time)))
}

/// Returns a refusal if `owner` may not add a record. The size of an outcome is not known in
/// advance, so the last one may exceed the limit.
fn check_capacity(view: &impl State, owner: Owner) -> Result<Option<Refusal>, HostError> {
    if view.header().space_alarm.is_some() {
        return Ok(Some(Refusal::DISK_FULL));
    }
    let bytes = |of| Internal::usage(view, Kind::Idempotency, of).map(|used| used.bytes as usize);
    let fits = is_within_share(owner, bytes(Some(owner))?, bytes(None)?, IDEMPOTENCY_BYTES_MAX);
    Ok(if fits { None } else { Some(Refusal::TooManyIdempotencyKeys) })
}

/// Returns the key of one part of the outcome, or of the binding if `part` is `None`.
fn key_of(claim: &Claim, part: Option<u8>) -> Key {
    let body = [&claim.id(), part.as_slice()].concat();
    let tag_hash = if part.is_some() { claim.anchor } else { claim.home() };
    Key::internal(Kind::Idempotency, &body, tag_hash).expect("the body is short")
}

/// Writes a revision of its own. It has the same commit time as the entry's other writes, so a
/// backup contains both or neither.
fn commit<S: State>(
    state: &mut S,
    context: &Context,
    cause: Cause,
    writes: impl IntoIterator<Item = WriteOp>,
) -> Result<(), HostError> {
    let mut writer = Writer::begin(state).owned_by(context.owner);
    for write in writes {
        writer.write(&write)?;
    }
    writer.finish(context.shard, || cause, |_| ByteView::default());
    Ok(())
}
