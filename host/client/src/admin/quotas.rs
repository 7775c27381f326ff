//! Quotas: limits on the keys and bytes stored under a prefix.

use std::collections::BTreeMap;

use aspen_core::entry::CatalogChange;
use aspen_core::ids::ShardId;
use aspen_core::key::Pattern;
use aspen_core::state::{Amount, Quota, QuotaLimit};
use aspen_protocol::request;

use crate::error::Error;
use crate::handles::Admin;

/// A quota and its usage across all shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuotaUsage {
    pub prefix: Pattern,
    pub limit: QuotaLimit,
    /// The sum over all shards, each sampled at a different time.
    pub used: Amount,
    /// The highest percentage that any shard has used of its share of the quota. The fullest shard
    /// is the first to reject writes.
    pub fullest_percent: u64,
    /// False while preexisting keys are being counted. Usage is underreported until the count
    /// finishes.
    pub is_counted: bool,
}

impl Admin<'_> {
    /// Sets a quota on `prefix`; `None` removes it. A write that exceeds it fails with
    /// [`crate::Refusal::OverQuota`]. Existing keys are kept and counted in the background.
    ///
    /// A prefix without a complete tag spans all shards, which share the limit equally.
    ///
    /// # Errors
    /// `OutcomeUnknown` if a shard is unavailable; the cluster completes a committed change by
    /// itself.
    pub async fn set_quota(self, prefix: &Pattern, limit: Option<QuotaLimit>) -> Result<(), Error> {
        let change = CatalogChange::SetQuota { prefix: prefix.to_prefix(), limit };
        self.client.change_catalog(change).await
    }

    /// Returns quotas in prefix order. Observers see all quotas; other clients see only the quotas
    /// on keys that they can read or write.
    pub async fn quotas(self) -> Result<Vec<QuotaUsage>, Error> {
        self.client.rerouting(|client| async move { client.admin().routed_quotas().await }).await
    }

    async fn routed_quotas(self) -> Result<Vec<QuotaUsage>, Error> {
        let requests = self.client.read_all_shards(|shard| request::Quotas { shard });
        let mut all: BTreeMap<Pattern, Vec<(ShardId, Quota)>> = BTreeMap::new();
        for (shard, quotas) in requests.await? {
            for quota in quotas {
                all.entry(quota.prefix.clone()).or_default().push((shard, quota));
            }
        }
        Ok(all.values().filter_map(|parts| self.usage_of(parts)).collect())
    }

    fn usage_of(self, parts: &[(ShardId, Quota)]) -> Option<QuotaUsage> {
        let Quota { prefix, limit, .. } = parts.first()?.1.clone();
        let quotas = || parts.iter().map(|(_, quota)| quota);
        let percent = |used: u64, share: Option<u64>| {
            share.map_or(0, |share| used.saturating_mul(100).checked_div(share).unwrap_or(100))
        };
        let fill = |(shard, quota): &(ShardId, Quota)| {
            let share = quota.share(self.client.router(), *shard);
            percent(quota.used.keys, share.keys).max(percent(quota.used.bytes, share.bytes))
        };
        Some(QuotaUsage {
            used: quotas().map(|quota| quota.used).reduce(Amount::plus)?,
            fullest_percent: parts.iter().map(fill).max()?,
            is_counted: quotas().all(|quota| quota.cursor.is_none()),
            prefix,
            limit,
        })
    }
}
