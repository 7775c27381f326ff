//! [`Plan`]: finds the calls of a batch, predicts their inputs, and divides them into lanes.
//!
//! A wrong prediction only causes a call to run again.

use std::collections::BTreeMap;

use aspen_core::apply::{Context, entry_time};
use aspen_core::entry::{Command, Entry, EntryReader};
use aspen_core::ids::ShardId;
use aspen_core::placement::tag_hash;
use aspen_core::state::{Header, RequestStatus, Resident};
use openraft::EntryPayload;

use super::lane::PlannedCall;
use crate::types::{Proposal, RaftEntry};

/// The index of a Raft entry, and the place of an entry among those that it contains.
pub type Position = (u64, usize);

/// The calls of a batch. A call's *number* is its place in `steps`.
#[derive(Default)]
pub struct Plan {
    /// In log order.
    pub steps: Vec<Step>,
    /// The number of each lane's first call.
    pub first_calls: Vec<usize>,
    /// The number of calls in the longest lane.
    pub longest_lane: usize,
}

pub struct Step {
    pub position: Position,
    pub planned: PlannedCall,
    /// The number of the next call in the same lane.
    pub next: Option<usize>,
}

/// The end of a lane, while it is being planned.
struct LaneEnd {
    last_call: usize,
    length: usize,
}

impl Plan {
    /// Plans a batch that starts from `header` and `resident`.
    pub fn new<'a>(
        shard: ShardId,
        mut header: Header,
        resident: &Resident,
        entries: impl Iterator<Item = &'a RaftEntry>,
    ) -> Plan {
        let mut plan = Plan::default();
        let mut lanes = BTreeMap::new();
        for raft_entry in entries {
            let EntryPayload::Normal(Proposal(bytes)) = &raft_entry.payload else { continue };
            let mut reader = EntryReader::new(bytes);
            // Apply reports an entry that cannot be decoded.
            for place in 0.. {
                let Ok(Some(entry)) = reader.read() else { break };
                header.clock = entry_time(header.clock, entry);
                match &entry.command {
                    // This entry commits the batch, so later calls start from another state.
                    Command::Verify => return plan,
                    _ if !is_new(resident, entry) => {}
                    Command::Call(call) => {
                        // Most calls and transactions write.
                        header.revision = header.revision.next();
                        let context = Context::new(shard, &header, entry);
                        let planned =
                            PlannedCall { call: call.clone(), context, revision: header.revision };
                        plan.add((raft_entry.log_id.index, place), planned, &mut lanes);
                    }
                    Command::Transact(_) => header.revision = header.revision.next(),
                    _ => {}
                }
            }
        }
        plan
    }

    /// Returns the number of the call at `position`, if it is planned.
    pub fn number_of(&self, position: Position) -> Option<usize> {
        self.steps.binary_search_by_key(&position, |step| step.position).ok()
    }

    fn add(
        &mut self,
        position: Position,
        planned: PlannedCall,
        lanes: &mut BTreeMap<u64, LaneEnd>,
    ) {
        let number = self.steps.len();
        let tag = tag_hash(planned.call.key.as_bytes());
        let lane = lanes.entry(tag).or_insert(LaneEnd { last_call: number, length: 0 });
        if lane.length == 0 {
            self.first_calls.push(number);
        } else {
            self.steps[lane.last_call].next = Some(number);
        }
        lane.last_call = number;
        lane.length += 1;
        self.longest_lane = self.longest_lane.max(lane.length);
        self.steps.push(Step { position, planned, next: None });
    }
}

/// Returns false for a retry, whose stored outcome is returned without running anything.
fn is_new(resident: &Resident, entry: &Entry) -> bool {
    match &entry.request {
        Some(request) => resident.sessions.status(request, &entry.caller) == RequestStatus::New,
        None => true,
    }
}
