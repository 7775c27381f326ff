//! Call logs and per-function metrics.
//!
//! Guarantees that no call is reported twice, even across leader changes, because positions are log
//! indexes. A replica's call log is bounded and starts empty when it opens, so lines may be lost.
//! Out of scope: queries, and dry runs, which return their own lines.

use std::collections::BTreeMap;
use std::time::Duration;

use aspen_core::function::{CallRecord, FunctionStatistics};
use aspen_core::ids::{LogIndex, RequestId, ShardId};
use aspen_protocol::request;
use tokio::time::timeout;

use crate::error::Error;
use crate::functions::calls::to_component;
use crate::handles::Functions;

/// The read position in each shard's call log. The default is the start of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogPosition(BTreeMap<ShardId, LogIndex>);

/// How long to wait for the log lines of a call that is already known to have failed.
const FAULT_LOG_TIMEOUT: Duration = Duration::from_secs(2);

impl Functions<'_> {
    /// Returns the log lines of a faulted call, or none if they are unavailable.
    pub(crate) async fn fault_log(self, shard: ShardId, request: RequestId) -> Vec<String> {
        let request = request::CallLog { shard, request };
        match timeout(FAULT_LOG_TIMEOUT, self.client.send(shard, request)).await {
            Ok(Ok(notes)) => notes.into_iter().flat_map(|note| note.lines).collect(),
            _ => vec![],
        }
    }

    /// Returns the calls that wrote log lines or faulted since `position`, in entry time order, and
    /// advances the position. `component` filters by the alias used in the call, or by `sha256:`
    /// and a hash.
    pub async fn logs(
        self,
        component: Option<&str>,
        position: &mut LogPosition,
    ) -> Result<Vec<CallRecord>, Error> {
        let of = component.map(to_component).transpose()?;
        let of_shard = |shard| {
            let after = position.0.get(&shard).copied().unwrap_or_default();
            request::CallLogs { shard, after, of: of.clone() }
        };
        let found = self.client.read_all_shards(of_shard).await?;
        let mut all = vec![];
        for (shard, notes) in found {
            if let Some(last) = notes.last() {
                position.0.insert(shard, last.index);
            }
            all.extend(notes);
        }
        all.sort_by_key(|note| note.time);
        Ok(all)
    }

    /// Returns per-function metrics for all shards combined, since their leaders' processes
    /// started. If there are many functions, each shard tracks only those called first.
    pub async fn statistics(self) -> Result<Vec<FunctionStatistics>, Error> {
        let found = self.client.read_all_shards(|shard| request::Statistics { shard }).await?;
        Ok(FunctionStatistics::merge(found.into_iter().flat_map(|(_, all)| all)))
    }
}
