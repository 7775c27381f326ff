//! Advice on the number of shards, for `aspen cluster doctor`.
//!
//! Guarantees that a reshard is recommended for a busy shard only if it would help. It does not if
//! one tag causes the load, if most commits would then cross shards, or if the calls already run in
//! parallel on every node. Out of scope: the nodes' CPU, memory and disks.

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

/// About how many single-shard commits one cross-shard commit costs. Compare the output of
/// `make bench ARGS=shards`.
const CROSS_SHARD_COST: u64 = 3;

/// The share of commits that write several tags above which doubling the shards gains nothing, in
/// percent. At least half of them would cross shards, at [`CROSS_SHARD_COST`] each.
const MULTI_TAG_PERCENT_MAX: u64 = 50;

/// The size above which a shard takes minutes to copy at a snapshot's rate of 64 MiB per second.
const SHARD_BYTES_MAX: u64 = 8 << 30;

/// What a shard's apply has done during the sample.
#[derive(Clone, Copy, Debug)]
struct Load {
    busy_percent: u64,
    parallel_calls: u64,
}

/// Counts a shard's commits by the tags that they write.
#[derive(Debug, Default)]
struct Commits {
    total: u64,
    /// The commits that write several tags.
    multi_tag: u64,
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
        let (loads, commits) = tokio::join!(loads(client), commits(client));
        let replicas = usize::from(shards) * usize::from(placement.factor);
        let has_spare_nodes = replicas < placement.staying().count();
        advice.extend(saturation(&loads, &commits.ok(), shards, has_spare_nodes));
    }
    advice
}

/// Samples each shard's load. The least busy replica counts, so that one that is catching up does
/// not.
async fn loads(client: &Client) -> BTreeMap<ShardId, Load> {
    let sample = async || {
        let nodes = client.admin().metrics().await.into_iter().filter_map(|(_, it)| it.ok());
        let of_node = |NodeMetrics { node, activity, .. }| {
            activity.apply.into_iter().map(move |(shard, apply)| ((shard, node), apply))
        };
        BTreeMap::from_iter(nodes.flat_map(of_node))
    };
    let started = Instant::now();
    let before = sample().await;
    sleep(SAMPLE).await;
    let after = sample().await;
    let elapsed = started.elapsed().as_micros() as u64;
    let mut loads: BTreeMap<ShardId, Load> = BTreeMap::new();
    for (replica @ (shard, _), after) in after {
        let before = before.get(&replica).unwrap_or(&after);
        let load = Load {
            busy_percent: 100 * after.micros.saturating_sub(before.micros) / elapsed,
            parallel_calls: after.parallel_calls.saturating_sub(before.parallel_calls),
        };
        if loads.get(&shard).is_none_or(|least| load.busy_percent < least.busy_percent) {
            loads.insert(shard, load);
        }
    }
    loads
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
        let tags = BTreeSet::from_iter(keys.map(tag));
        self.multi_tag += u64::from(tags.len() > 1);
        for tag in tags {
            *self.by_tag.entry(tag.to_vec()).or_default() += 1;
        }
    }

    /// Returns the tag that most commits write, if any, and their share in percent.
    fn hot_tag(&self) -> Option<(&[u8], u64)> {
        let (tag, count) = self.by_tag.iter().max_by_key(|(_, count)| **count)?;
        Some((&tag[..], 100 * count / self.total)).filter(|(_, percent)| *percent > HOT_PERCENT)
    }
}

/// Returns the advice for the shards whose apply is saturated.
fn saturation(
    loads: &BTreeMap<ShardId, Load>,
    commits: &Option<BTreeMap<ShardId, Commits>>,
    shards: u16,
    has_spare_nodes: bool,
) -> Vec<String> {
    let mut advice = vec![];
    let mut divisible = vec![];
    let mut multi_tag_percent = None;
    for (shard, load) in loads.iter().filter(|(_, load)| load.busy_percent >= BUSY_PERCENT) {
        let Some(sampled) = commits.as_ref().and_then(|all| all.get(shard)) else {
            divisible.push(*shard);
            continue;
        };
        let percent = 100 * sampled.multi_tag / sampled.total;
        if let Some((tag, percent)) = sampled.hot_tag() {
            advice.push(format!(
                "apply is saturated on {shard}, and {percent}% of its commits write the tag \
                 \"{}\": more shards will not help; spread these keys over several tags",
                tag.escape_ascii()
            ));
        } else if percent > MULTI_TAG_PERCENT_MAX {
            advice.push(format!(
                "apply is saturated on {shard}, and {percent}% of its commits write several tags: \
                 more shards will not help, because a commit that crosses shards costs about \
                 {CROSS_SHARD_COST} times as much; give the keys of a commit one tag"
            ));
        } else if 2 * load.parallel_calls > sampled.total && !has_spare_nodes {
            advice.push(format!(
                "apply is saturated on {shard}, and its calls already run in parallel: more shards \
                 will not help on these nodes; give the nodes more cores, or add nodes"
            ));
        } else {
            divisible.push(*shard);
            multi_tag_percent = multi_tag_percent.max(Some(percent));
        }
    }

    if !divisible.is_empty() && shards < SHARDS_MAX {
        let (unless, crossing) = match multi_tag_percent {
            Some(percent) => ("", format!("the {percent}% of the commits that write several tags")),
            None => (" and no single tag causes the load", "commits with several tags".into()),
        };
        advice.push(format!(
            "apply is saturated on {}: if the nodes have idle cores{unless}, run {}; {crossing} \
             may then cross shards, and cost about {CROSS_SHARD_COST} times as much",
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

    /// Returns the advice for 100 commits on `tags` tags, of which `multi_tag` write two tags.
    fn advise(load: Load, tags: u32, multi_tag: u32, has_spare_nodes: bool) -> String {
        let shard = ShardId::new(0);
        let mut commits = Commits::default();
        for number in 0..100 {
            let other = number + u32::from(number < multi_tag);
            let keys = [number, other].map(|it| format!("{{t{}}}/{it}", it % tags));
            commits.count(keys.iter().map(String::as_bytes));
        }
        let commits = Some([(shard, commits)].into());
        saturation(&[(shard, load)].into(), &commits, 3, has_spare_nodes).join("\n")
    }

    #[test]
    fn reshard_is_recommended_only_if_it_would_help() {
        let serial = Load { busy_percent: BUSY_PERCENT, parallel_calls: 0 };
        let parallel = Load { parallel_calls: 90, ..serial };
        assert_eq!(advise(Load { busy_percent: BUSY_PERCENT - 1, ..serial }, 1, 0, false), "");

        for (advice, reason) in [
            (advise(serial, 1, 0, true), "100% of its commits write the tag \"t0\""),
            (advise(serial, 50, 60, true), "60% of its commits write several tags"),
            (advise(parallel, 50, 0, false), "its calls already run in parallel"),
        ] {
            assert!(advice.contains(reason) && !advice.contains("reshard"), "{advice}");
        }
        for advice in [advise(serial, 50, 10, false), advise(parallel, 50, 10, true)] {
            assert!(advice.contains("run `aspen cluster reshard 6`; the 10% of"), "{advice}");
        }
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
