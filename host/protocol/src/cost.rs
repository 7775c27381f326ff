//! The cost of a request in budget units. One unit corresponds roughly to the work of one small
//! put.
//!
//! A node charges [`before`] when a request arrives, and [`after`] for costs that are known only
//! once the response is ready. Out of scope: the token bucket (`aspen-node`).

use crate::error::ErrorReply;
use crate::request::{Request, Response};
use aspen_core::codec::decode;
use aspen_core::entry::{CatalogChange, Command, Outcome};
use aspen_core::ids::Fuel;
use aspen_core::limits::{CHANGE_SET_BYTES_MAX, METERED_UNIT_BYTES};
use aspen_core::transaction::{Operation, OperationResult, Read};

/// Number of request or response bytes that cost one budget unit.
pub const UNIT_BYTES: u64 = 4096;

/// Amount of fuel that costs one budget unit.
pub const UNIT_FUEL: u64 = 1_000_000;

/// Number of keys, operations or revisions that cost one budget unit.
pub const UNIT_ITEMS: u64 = 16;

/// The surcharge for a request that may read much more than it returns. It applies to range
/// conditions, historical reads, and reads of a component's interface or a shard's catalog index.
pub const SEARCH_UNITS: u64 = 10;

/// The surcharge for a request that runs the compiler, starts a job, or briefly pauses all shards.
pub const HEAVY_UNITS: u64 = 100;

/// Returns the up-front cost of a request whose encoded size is `bytes`.
pub fn before(request: &Request, bytes: usize) -> u64 {
    let (reads, operations): (&[Read], usize) = match request {
        Request::Get { keys, reads, .. } => (reads, keys.len()),
        Request::Scan(scan) => (&scan.reads, 0),
        Request::ReserveKeys { reads, ranges, writes, .. } => {
            (&[], reads.len() + ranges.len() + writes.len())
        }
        Request::Write { command: Command::WriteForJob(step), .. } => {
            (&step.transact.reads, step.transact.then.len())
        }
        _ if let Some(it) = request.transact() => (&it.reads, it.operations().count()),
        _ => (request.call().map_or(&[], |call| &call.reads), 0),
    };
    let surcharge = match request {
        Request::OpenView { .. } => HEAVY_UNITS,
        Request::ChangeCatalog { change, .. } => match **change {
            CatalogChange::EndCanary { .. } | CatalogChange::RemoveAlias { .. } => SEARCH_UNITS,
            _ => HEAVY_UNITS,
        },
        Request::OpenHistorical { .. }
        | Request::QueryHistorical { .. }
        | Request::ReplayCall { .. } => SEARCH_UNITS,
        Request::Write { command: Command::WriteForJob(step), .. } => {
            step.deleted_bytes.min(CHANGE_SET_BYTES_MAX as u64) / METERED_UNIT_BYTES
        }
        // Every write on the shard is compared with a reservation.
        Request::ReserveKeys { .. } => SEARCH_UNITS,
        Request::Query(query) if query.cross_shard => SEARCH_UNITS,
        Request::Describe { .. } | Request::Components | Request::Timers { .. } => SEARCH_UNITS,
        Request::Tables { name: None, .. } | Request::AwaitCatalog { .. } => SEARCH_UNITS,
        _ if reads.iter().any(|read| matches!(read, Read::Range { .. })) => SEARCH_UNITS,
        _ => 0,
    };
    1 + bytes as u64 / UNIT_BYTES + (reads.len() + operations) as u64 / UNIT_ITEMS + surcharge
}

/// Returns the additional cost of a response whose encoded size is `bytes`.
pub fn after(response: &Response, bytes: usize) -> u64 {
    let work = match response {
        Response::Outcome(encoded) => match Outcome::committed_results(encoded) {
            Some(results) => results.map(|result| revoked(&result)).sum::<u64>() / UNIT_ITEMS,
            None => decode(encoded).map_or(0, |outcome| of_outcome(&outcome)),
        },
        Response::Query(reply) => of_outcome(&reply.outcome),
        Response::Live(update) => update.units,
        // The function ran, but these errors do not report its fuel.
        Response::Error(ErrorReply::QueryWrites { .. } | ErrorReply::TooManyLiveQueries) => {
            HEAVY_UNITS
        }
        Response::ReplayedCall(both) => {
            of_outcome(&both.was.outcome) + of_outcome(&both.now.outcome)
        }
        Response::Page(page) => u64::from(page.keys) / UNIT_ITEMS,
        // Do not charge a waiting watcher for unrelated revisions, because skipping them costs the
        // node nothing.
        Response::Changes(page) if page.more => {
            page.through.get().saturating_sub(page.after.get()) / UNIT_ITEMS / UNIT_ITEMS
        }
        _ => 0,
    };
    work + bytes as u64 / UNIT_BYTES
}

/// Returns the units charged for fuel, function writes, and the keys of revoked leases.
pub fn of_outcome(outcome: &Outcome) -> u64 {
    let items = match outcome {
        Outcome::Returned { writes, .. } => u64::from(*writes),
        Outcome::Committed { results, .. } => results.iter().map(revoked).sum(),
        _ => 0,
    };
    of_fuel(outcome.fuel()) + items / UNIT_ITEMS
}

/// Returns the cost of the fuel that a function used, if one ran.
pub fn of_fuel(fuel: Option<Fuel>) -> u64 {
    fuel.map_or(0, Fuel::get) / UNIT_FUEL
}

fn revoked(result: &OperationResult) -> u64 {
    if let OperationResult::Revoked { keys } = result { *keys } else { 0 }
}

/// Returns true for the small requests that keep a client connected and its leases alive. These
/// requests use a separate token bucket, so that they do not wait behind the client's other
/// requests.
pub fn is_upkeep(request: &Request) -> bool {
    match request {
        Request::Cluster | Request::CloseView { .. } | Request::ReleaseKeys { .. } => true,
        Request::Write { command: Command::OpenSession, .. } => true,
        Request::Write { command: Command::Transact(it), .. } => {
            it.reads.is_empty() && it.operations().all(|op| matches!(op, Operation::KeepAlive(_)))
        }
        _ => false,
    }
}
