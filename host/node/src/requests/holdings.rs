//! The resources that each owner holds on a shard, for administrators.

use std::collections::BTreeMap;

use aspen_core::access::Ledger;
use aspen_core::ids::{Owner, ShardId};
use aspen_core::protocol::{ErrorReply, Holdings, Response};
use aspen_core::state::Resident;
use aspen_core::view::View;

use crate::context::{NodeContext, led_and_ready};
use crate::replica::failed;

/// Returns the resources held by each owner.
pub async fn holdings(node: &NodeContext, shard: ShardId) -> Result<Response, ErrorReply> {
    let replica = led_and_ready(node, shard).await?;
    let views = replica.views.held();
    let inspect = move |view: &dyn View, resident: &Resident, _| {
        let mut all: BTreeMap<Owner, Holdings> = BTreeMap::new();
        let mut add = |ledger: &Ledger, field: fn(&mut Holdings) -> &mut u64| {
            ledger
                .iter()
                .for_each(|(owner, held)| *field(all.entry(owner).or_default()) = held as u64);
        };
        let (sessions, session_bytes) = resident.sessions.held();
        add(sessions, |it| &mut it.sessions);
        add(session_bytes, |it| &mut it.session_bytes);
        add(resident.leases.held(), |it| &mut it.leases);
        add(&resident.uploads.held(), |it| &mut it.uploads);
        add(resident.locks.prepares(), |it| &mut it.prepares);
        add(&views, |it| &mut it.views);
        for (_, schedule) in resident.schedules.iter() {
            all.entry(schedule.owner()).or_default().schedules += 1;
        }
        for (_, alias) in view.components().aliases()? {
            all.entry(alias.now().owner()).or_default().names += 1;
        }
        Ok(Response::Holdings(all.into_iter().collect()))
    };
    replica.reader.inspect(inspect).await.map_err(failed)
}
