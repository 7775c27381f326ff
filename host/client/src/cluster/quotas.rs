//! Quotas: bounds on the keys and bytes that are stored under a prefix.
//!
//! A change goes to one shard after the other: the same request again does what an error left.

use std::collections::BTreeMap;

use aspen_core::ids::ShardId;
use aspen_core::key::Pattern;
use aspen_core::protocol::{Command, ErrorReply, Request, Response};
use aspen_core::state::{Amount, Quota, QuotaLimit};

use crate::client::Client;
use crate::error::*;

/// A quota and its use, over all shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuotaUsage {
    pub prefix: Pattern,
    pub limit: QuotaLimit,
    /// The sum over all shards; each shard tells its use at a moment of its own.
    pub used: Amount,
    /// The use of the fullest shard, in percent of its share: that shard refuses first.
    pub fullest_percent: u64,
    /// False while keys from before the quota are counted: the use is too low until then.
    pub is_counted: bool,
    /// False if a change was interrupted: some shards have another limit, or none.
    pub is_everywhere: bool,
}

impl Client {
    /// Bounds the keys that begin as `prefix` does; `None` removes the bound. A write above the bound fails with
    /// [`crate::Refusal::OverQuota`]. Keys that exist stay, and are counted in the background.
    ///
    /// A prefix without a whole tag lies on all shards, and each shard has an equal share of the limit.
    pub async fn set_quota(
        &self,
        prefix: &Pattern,
        limit: Option<QuotaLimit>,
    ) -> Result<(), WriteError> {
        let command = Command::SetQuota { prefix: prefix.to_prefix(), limit };
        for shard in self.shards_of(&prefix.prefix_range()) {
            self.must_propose(shard, &command).await?;
        }
        Ok(())
    }

    /// Returns the quotas in order of prefixes: all for an observer, else those whose keys this client may read or write.
    pub async fn quotas(&self) -> Result<Vec<QuotaUsage>, RequestError> {
        let asked = self.ask_all_shards(|shard| async move {
            match self.ask(shard, &Request::Quotas { shard }).await {
                Ok(Response::Quotas(quotas)) => Ok((shard, quotas)),
                // A cluster with a node that does not know the request has no quotas.
                Err(RequestError::Refused { refused: ErrorReply::Malformed { .. } }) => {
                    Ok((shard, vec![]))
                }
                other => other.and(ProtocolSnafu.fail()),
            }
        });
        let mut all: BTreeMap<Pattern, Vec<(ShardId, Quota)>> = BTreeMap::new();
        for (shard, quotas) in asked.await? {
            for quota in quotas {
                all.entry(quota.prefix.clone()).or_default().push((shard, quota));
            }
        }
        Ok(all.values().filter_map(|parts| self.usage_of(parts)).collect())
    }

    fn usage_of(&self, parts: &[(ShardId, Quota)]) -> Option<QuotaUsage> {
        let Quota { prefix, limit, .. } = parts.first()?.1.clone();
        let quotas = || parts.iter().map(|(_, quota)| quota);
        let percent = |used: u64, share: Option<u64>| {
            share.map_or(0, |share| used.saturating_mul(100).checked_div(share).unwrap_or(100))
        };
        let fill = |(shard, quota): &(ShardId, Quota)| {
            let share = quota.share(*self.router(), *shard);
            percent(quota.used.keys, share.keys).max(percent(quota.used.bytes, share.bytes))
        };
        let equal = quotas().filter(|quota| quota.limit == limit).count();
        Some(QuotaUsage {
            used: quotas().map(|quota| quota.used).reduce(Amount::plus)?,
            fullest_percent: parts.iter().map(fill).max()?,
            is_counted: quotas().all(|quota| quota.cursor.is_none()),
            is_everywhere: equal == self.shards_of(&prefix.prefix_range()).len(),
            prefix,
            limit,
        })
    }
}
