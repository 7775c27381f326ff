//! Advice on the number of shards, for `aspen cluster doctor`.
//!
//! Guarantees that a reshard is not recommended for a shard that one tag saturates, because the
//! keys of a tag always stay together. Out of scope: the nodes' CPU, memory and disks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use aspen_client::{ChangeSet, Client, Error, KeyRange, ShardId, WatchOptions};
use aspen_core::limits::SHARDS_MAX;
use aspen_core::placement::{Placement, tag};
use aspen_protocol::NodeMetrics;
use bytesize::ByteSize;
use tokio::time::{sleep, timeout};

use super::diagnosis::{Diagnosis, names};

/// How long the apply threads and the changed keys are observed.
const SAMPLE: Duration = Duration::from_secs(1);

/// The share of the time above which an apply thread is saturated, in percent.
const BUSY_PERCENT: u64 = 75;

/// The share of a shard's commits above which their tag is the cause of its load, in percent.
const HOT_PERCENT: u64 = 50;

/// The size above which a shard takes minutes to copy at a snapshot's rate of 64 MiB per second.
const SHARD_BYTES_MAX: u64 = 8 << 30;

/// Counts a shard's commits by the tags that they write.
#[derive(Debug, Default)]
struct Commits {
    total: u64,
    by_tag: BTreeMap<Vec<u8>, u64>,
}

/// Returns the advice. Takes [`SAMPLE`] unless the cluster is idle.
pub async fn advice(client: &Client, diagnosis: &Diagnosis<'_>) -> Vec<String> {
    let placement = &diagnosis.info.placement;
    if let Some(job) = placement.reshard.iter().find(|job| job.is_running()) {
        return vec![format!("{job}; see `aspen cluster reshard`")];
    }
    let shards = diagnosis.info.shards;
    let leaders = Vec::from_iter(diagnosis.shards().into_values().flatten().map(|it| it.1));
    let mut advice = Vec::from_iter(idle_nodes(placement, shards));
    advice.extend(leaders.iter().map(|it| it.bytes).max().and_then(|it| large_shard(it, shards)));
    if leaders.iter().any(|it| it.rate > 0) {
        let (busy, commits) = tokio::join!(busy_percent(client), commits(client));
        advice.extend(saturation(&busy, &commits.ok(), shards));
    }
    advice
}

/// Returns each shard's share of time in apply. The least busy replica counts, so that one that is
/// catching up does not.
async fn busy_percent(client: &Client) -> BTreeMap<ShardId, u64> {
    let sample = async || {
        let nodes = client.admin().metrics().await.into_iter().filter_map(|(_, it)| it.ok());
        let of_node = |NodeMetrics { node, activity, .. }| {
            activity.apply_micros.into_iter().map(move |(shard, micros)| ((shard, node), micros))
        };
        BTreeMap::from_iter(nodes.flat_map(of_node))
    };
    let started = Instant::now();
    let before = sample().await;
    sleep(SAMPLE).await;
    let after = sample().await;
    let elapsed = started.elapsed().as_micros() as u64;
    let mut busy = BTreeMap::new();
    for (replica @ (shard, _), micros) in after {
        let percent =
            100 * micros.saturating_sub(*before.get(&replica).unwrap_or(&micros)) / elapsed;
        let least = busy.entry(shard).or_insert(percent);
        *least = percent.min(*least);
    }
    busy
}

/// Samples the commits. This fails without the permission to read all keys, or without a change
/// log.
async fn commits(client: &Client) -> Result<BTreeMap<ShardId, Commits>, Error> {
    let mut watch = client.watch(KeyRange::all(), WatchOptions::default().keys_only(true)).await?;
    let mut all: BTreeMap<ShardId, Commits> = BTreeMap::new();
    let until = Instant::now() + SAMPLE;
    while let Some(left) = until.checked_duration_since(Instant::now())
        && let Ok(set) = timeout(left, watch.recv()).await
    {
        let ChangeSet { shard, changes, .. } = set?;
        all.entry(shard).or_default().count(changes.iter().map(|it| it.key.as_bytes()));
    }
    Ok(all)
}

impl Commits {
    fn count<'a>(&mut self, keys: impl Iterator<Item = &'a [u8]>) {
        self.total += 1;
        for tag in BTreeSet::from_iter(keys.map(tag)) {
            *self.by_tag.entry(tag.to_vec()).or_default() += 1;
        }
    }

    /// Returns the tag that most commits write, if any, and their share in percent.
    fn hot_tag(&self) -> Option<(&[u8], u64)> {
        let (tag, count) = self.by_tag.iter().max_by_key(|(_, count)| **count)?;
        Some((&tag[..], 100 * count / self.total)).filter(|(_, percent)| *percent > HOT_PERCENT)
    }
}

fn saturation(
    busy: &BTreeMap<ShardId, u64>,
    commits: &Option<BTreeMap<ShardId, Commits>>,
    shards: u16,
) -> Vec<String> {
    let mut advice = vec![];
    let mut divisible = vec![];
    for (shard, _) in busy.iter().filter(|(_, percent)| **percent >= BUSY_PERCENT) {
        match commits.as_ref().and_then(|all| all.get(shard)?.hot_tag()) {
            Some((tag, percent)) => advice.push(format!(
                "the apply thread of {shard} is saturated, and {percent}% of its commits write the \
                 tag \"{}\": more shards will not help; spread these keys over several tags",
                tag.escape_ascii()
            )),
            None => divisible.push(*shard),
        }
    }
    if !divisible.is_empty() && shards < SHARDS_MAX {
        let unless = if commits.is_none() { " and no single tag causes the load" } else { "" };
        advice.push(format!(
            "apply is saturated on {}: if the nodes have idle cores{unless}, run {}",
            names(&divisible),
            command(2 * u64::from(shards))
        ));
    }
    advice
}

fn large_shard(bytes: u64, shards: u16) -> Option<String> {
    let wanted = u64::from(shards) * bytes.div_ceil(SHARD_BYTES_MAX / 2);
    let line = format!(
        "the largest shard has {}, which makes snapshots and node replacements slow: run {}",
        ByteSize(bytes),
        command(wanted)
    );
    (bytes > SHARD_BYTES_MAX && shards < SHARDS_MAX).then_some(line)
}

fn idle_nodes(placement: &Placement, shards: u16) -> Option<String> {
    let used = || placement.shards.iter().take(shards.into());
    let idle = placement.staying().filter(|node| !used().any(|it| it.target.contains(node)));
    let idle = Vec::from_iter(idle.map(|node| node.to_string()));
    let nodes = placement.staying().count() as u64;
    let remedy = if u64::from(shards) * u64::from(placement.factor) < nodes {
        command(nodes)
    } else {
        "`aspen cluster rebalance`".into()
    };
    (!idle.is_empty()).then(|| format!("no data is stored on {}: run {remedy}", idle.join(", ")))
}

fn command(shards: u64) -> String {
    format!("`aspen cluster reshard {}`", shards.min(SHARDS_MAX.into()))
}

#[cfg(test)]
mod tests {
    use aspen_core::ids::NodeId;

    use super::*;

    #[test]
    fn hot_tag_is_named_instead_of_a_reshard() {
        let shard = ShardId::new(0);
        let advise = |percent, tags: u32| {
            let mut commits = Commits::default();
            for number in 0..100 {
                let keys = ["a", "b"].map(|it| format!("{{t{}}}/{it}", number % tags));
                commits.count(keys.iter().map(String::as_bytes));
            }
            saturation(&[(shard, percent)].into(), &Some([(shard, commits)].into()), 3).join("\n")
        };
        assert_eq!(advise(BUSY_PERCENT - 1, 1), "");
        let hot = advise(BUSY_PERCENT, 1);
        assert!(
            hot.contains("100% of its commits write the tag \"t0\"") && !hot.contains("reshard")
        );
        assert!(advise(BUSY_PERCENT, 2).ends_with("idle cores, run `aspen cluster reshard 6`"));
    }

    #[test]
    fn large_shard_is_split_to_half_of_the_limit() {
        assert_eq!(large_shard(SHARD_BYTES_MAX, 2), None);
        assert!(large_shard(2 * SHARD_BYTES_MAX, 2).unwrap().ends_with("reshard 8`"));
    }

    #[test]
    fn nodes_without_replicas_need_more_shards() {
        let advise = |nodes, shards| {
            let nodes = (1..=nodes).map(|node| (NodeId::new(node), String::new()));
            idle_nodes(&Placement::initial(nodes, shards, 3).unwrap(), shards)
        };
        assert_eq!((advise(3, 1), advise(5, 2)), (None, None));
        assert_eq!(
            advise(5, 1).unwrap(),
            "no data is stored on n4, n5: run `aspen cluster reshard 5`"
        );
    }
}
