//! Quotas: limits on the keys and bytes stored under a prefix.
//!
//! Changes are applied shard by shard. After an error, repeat the request to finish.

use std::collections::BTreeMap;

use aspen_core::ids::ShardId;
use aspen_core::key::Pattern;
use aspen_core::protocol::{Command, ErrorReply, Request, Response};
use aspen_core::state::{Amount, Quota, QuotaLimit};

use crate::client::Client;
use crate::error::*;

/// A quota and its usage across all shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuotaUsage {
    pub prefix: Pattern,
    pub limit: QuotaLimit,
    /// The sum over all shards, each sampled at a different time.
    pub used: Amount,
    /// The fullest shard's usage as a percentage of its share. That shard rejects writes first.
    pub fullest_percent: u64,
    /// False while preexisting keys are being counted. Usage is underreported until then.
    pub is_counted: bool,
    /// False if an interrupted change left some shards with a different limit, or none.
    pub is_everywhere: bool,
}

impl Client {
    /// Sets a quota on `prefix`; `None` removes it. A write that exceeds it fails with
    /// [`crate::Refusal::OverQuota`]. Existing keys are kept and counted in the background.
    ///
    /// A prefix without a complete tag spans all shards, which share the limit equally.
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

    /// Returns quotas in prefix order. Observers see all of them; other clients see those on keys
    /// that they can read or write.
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
