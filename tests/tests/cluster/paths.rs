//! Each host import gives the same result on every execution path, or fails with a fault that
//! explains why.

use std::time::{Duration, Instant};

use aspen_client::{Client, FirstRun, ReadAt, Val};
use aspen_core::function::CallEndKind;
use aspen_core::placement::ShardRouter;
use aspen_node::Timing;
use aspen_tests::cluster::{Cluster, pause};
use aspen_tests::guests::component;

const SHARDS: u16 = 4;

/// The routing key used by every call.
const HOME: &str = "{home}/";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Path {
    Apply,
    CrossShard,
    Query,
    DryRun,
    Timer,
    HistoricalQuery,
    CrossShardQuery,
    CrossShardDryRun,
    HistoricalCrossShardQuery,
}

impl Path {
    fn is_cross_shard(self) -> bool {
        use Path::*;
        matches!(self, CrossShard | CrossShardQuery | CrossShardDryRun | HistoricalCrossShardQuery)
    }
}

const PATHS: [Path; 9] = [
    Path::Apply,
    Path::CrossShard,
    Path::Query,
    Path::DryRun,
    Path::Timer,
    Path::HistoricalQuery,
    Path::CrossShardQuery,
    Path::CrossShardDryRun,
    Path::HistoricalCrossShardQuery,
];

/// The imports of `store`, each with the text that the probe returns for the keys `a` and `b`.
const STORE: [(&str, &str); 8] = [
    ("get-value", r#"Some("1")"#),
    ("get", r#"Some("1")"#),
    ("get-many", r#"[Some("2"), None, Some("1")]"#),
    ("exists", "[true, false]"),
    ("scan", "a b"),
    ("put", r#"Some("3")"#),
    ("delete", "false"),
    ("expire", "false"),
];

/// The imports of `timers`. They always write, so queries reject them.
const TIMERS: [&str; 2] = ["set", "cancel"];

/// Returns a prefix whose tag differs from [`HOME`], on the same or a different shard.
fn other_tag(same_shard: bool) -> String {
    let router = ShardRouter::new(SHARDS).unwrap();
    let shard = |prefix: &str| router.shard(prefix.as_bytes());
    let mut prefixes = (0..).map(|number| format!("{{t{number}}}/"));
    prefixes.find(|prefix| (shard(prefix) == shard(HOME)) == same_shard).unwrap()
}

/// Starts one node, uploads the probe, and writes the keys `a` and `b` under each prefix.
async fn start(prefixes: &[&str]) -> (Cluster, Client) {
    let cluster = Cluster::with_shards(1, SHARDS, Timing::default()).await;
    let client = cluster.client().await;
    client.functions().upload("probe", component("probe")).await.unwrap();
    for prefix in prefixes {
        client.put(format!("{prefix}a"), "1").await.unwrap();
        client.put(format!("{prefix}b"), "2").await.unwrap();
    }
    (cluster, client)
}

/// Runs a probe case. Returns its output or its fault message.
async fn run(client: &Client, path: Path, case: &str, prefix: &str) -> Result<String, String> {
    let args = [Val::from(case), Val::from(prefix)];
    let value = match path {
        Path::Apply => client.call("probe", "run", HOME, &args).await.map(|it| it.value),
        Path::CrossShard => {
            client.call_cross_shard("probe", "run", HOME, &args).await.map(|it| it.value)
        }
        Path::Query => {
            let fresh = ReadAt::Latest;
            client.query("probe", "run", HOME, &args, fresh).await.map(|it| it.value)
        }
        Path::DryRun => {
            client.dry_run("probe", "run", HOME, &args).await.unwrap().reply.map(|it| it.value)
        }
        Path::HistoricalQuery => {
            let at = ReadAt::Time(client.watermark(..).await.unwrap().time);
            client.query("probe", "run", HOME, &args, at).await.map(|it| it.value)
        }
        Path::CrossShardQuery => {
            let at = ReadAt::Latest;
            client.query_cross_shard("probe", "run", HOME, &args, at).await.map(|it| it.value)
        }
        Path::CrossShardDryRun => {
            let ran = client.dry_run_cross_shard("probe", "run", HOME, &args).await;
            ran.unwrap().reply.map(|it| it.value)
        }
        Path::HistoricalCrossShardQuery => {
            let at = ReadAt::Time(client.watermark(..).await.unwrap().time);
            client.query_cross_shard("probe", "run", HOME, &args, at).await.map(|it| it.value)
        }
        Path::Timer => return run_by_timer(client, &args).await,
    };
    match value {
        Ok(Some(Val::String(text))) => Ok(text),
        Err(error) if error.reply().is_some() && TIMERS.contains(&case) => Err(error.to_string()),
        Err(error) if error.fault().is_some() => Err(error.fault().unwrap().to_string()),
        other => panic!("{case} on {path:?}: {other:?}"),
    }
}

async fn run_by_timer(client: &Client, args: &[Val]) -> Result<String, String> {
    let (started, every) = (Instant::now(), Some(Duration::from_secs(3600)));
    client.timers().set("probe", HOME, "run", args, FirstRun::After(0), every).await.unwrap();
    let ended = loop {
        if let Some(last) =
            client.timers().list(Default::default(), usize::MAX).await.unwrap().remove(0).last
        {
            break last.ended.unwrap();
        }
        assert!(started.elapsed().as_secs() < 60, "the timer does not run");
        pause().await;
    };
    client.timers().cancel("probe", HOME).await.unwrap();
    if let CallEndKind::Faulted(fault) = ended {
        return Err(fault.to_string());
    }
    let mut notes = client.functions().logs(None, &mut Default::default()).await.unwrap();
    Ok(notes.pop().unwrap().lines.remove(0))
}

/// Checks that a case returns `text` in a cross-shard call, and faults with `words` on all other
/// paths.
async fn only_cross_shard(client: &Client, (case, text): (&str, &str), prefix: &str, words: &str) {
    for path in PATHS {
        let seen = run(client, path, case, prefix).await;
        let is_right = match &seen {
            Ok(seen) => path.is_cross_shard() && seen == text,
            Err(fault) => !path.is_cross_shard() && fault.contains(words),
        };
        assert!(is_right, "{case} of {prefix} on {path:?}: {seen:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_every_import_behaves_the_same_on_every_path() {
    let (cluster, client) = start(&[HOME]).await;
    let ticket: aspen_net::Ticket = cluster.ticket().parse().unwrap();
    let caller = format!("{:02x?}", ticket.secret().unwrap().public().as_bytes());
    let context = [
        ("revision", "true"),
        ("time-ms", "true"),
        ("seed", "true"),
        ("caller", caller.as_str()),
        ("principal", "None"),
        ("roles", "[]"),
        ("log", "logged"),
    ];
    let table: Vec<_> = STORE.into_iter().chain(context).chain([("execute", "Some(7)")]).collect();
    for line in include_str!("../../../wit/aspen.wit").lines() {
        let Some((import, _)) = line.trim().split_once(": func(") else { continue };
        assert!(
            TIMERS.contains(&import) || table.iter().any(|(case, _)| *case == import),
            "{import} has no case"
        );
    }
    for (case, text) in table.into_iter().chain([("random", "true")]) {
        for path in PATHS {
            let seen = run(&client, path, case, HOME).await;
            if case == "revision" && path.is_cross_shard() {
                assert!(seen.unwrap_err().contains("revision in a cross-shard call"));
            } else {
                assert_eq!(seen.as_deref(), Ok(text), "{case} on {path:?}");
            }
        }
    }
    for (path, case) in PATHS.into_iter().flat_map(|path| TIMERS.map(|case| (path, case))) {
        let commits = matches!(path, Path::Apply | Path::CrossShard | Path::Timer);
        let may_write = commits || matches!(path, Path::DryRun | Path::CrossShardDryRun);
        match run(&client, path, case, HOME).await {
            Ok(_) => assert!(may_write, "{case} on {path:?}"),
            Err(error) => assert!(!may_write && error.contains("{home}/t"), "{path:?}: {error}"),
        }
        let timers = client.timers().list(Default::default(), 9).await.unwrap();
        assert_eq!(timers.len(), usize::from(commits && case == "set"), "{case} on {path:?}");
    }
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_keys_of_other_shards_fault_unless_the_call_is_cross_shard() {
    let far = other_tag(false);
    let (cluster, client) = start(&[&far, "untagged/"]).await;
    for case in STORE {
        only_cross_shard(&client, case, &far, "different tag").await;
    }
    only_cross_shard(&client, ("scan", "a b"), "untagged/", "different tag").await;
    // The fault names the range, and must be readable although the bound is longer than any key.
    only_cross_shard(&client, ("scan", ""), &"x".repeat(2000), "different tag").await;
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_tag_rule_holds_on_every_path_regardless_of_data() {
    let near = other_tag(true);
    let (cluster, client) = start(&[HOME, &near]).await;
    for case in TIMERS {
        let fault = run(&client, Path::Apply, case, &near).await.unwrap_err();
        assert!(fault.contains("different tag"), "{fault}");
    }
    for case in STORE {
        only_cross_shard(&client, case, &near, "different tag").await;
        assert_eq!(run(&client, Path::Timer, case.0, HOME).await.as_deref(), Ok(case.1));
    }
    only_cross_shard(&client, ("scan", ""), &format!("{near}empty/"), "different tag").await;
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_cross_shard_call_reads_as_many_keys_as_a_transaction() {
    let (cluster, client) = start(&[]).await;
    for number in [0, 255, 299, 1023] {
        client.put(format!("flight/{number}"), "x").await.unwrap();
    }
    let count = async |count: u32, together: bool| {
        client.call_cross_shard("probe", "count", HOME, &[count.into(), together.into()]).await
    };
    assert_eq!(count(1024, true).await.unwrap().value, Some(Val::U32(4)));
    assert_eq!(count(1024, false).await.unwrap().value, Some(Val::U32(4)));
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_cross_shard_queries_and_dry_runs_leave_no_trace() {
    let (cluster, client) = start(&[]).await;
    let put_all = async |value: u64| {
        for number in 0..8 {
            client.put(format!("n/{number}"), value.to_le_bytes()).await.unwrap();
        }
    };
    put_all(1).await;
    let earlier = ReadAt::Time(client.watermark(..).await.unwrap().time);
    put_all(2).await;
    let node = cluster.servers[0].as_ref().unwrap().node();
    let last_entry = |shard| node.shard_status(shard).unwrap().last;
    let entries = || Vec::from_iter(client.router().all().map(last_entry));
    let args = ["n/".into(), 8u32.into(), false.into()];
    // The first read after a write advances the time of idle shards.
    let all = [Val::List(vec!["n/".into()])];
    client.query_cross_shard("probe", "sizes", HOME, &all, ReadAt::Latest).await.unwrap();
    let before = entries();
    for (at, value) in [(ReadAt::Latest, 2), (earlier, 1)] {
        let reply = client.query_cross_shard("probe", "counters", HOME, &args, at).await;
        assert_eq!(reply.unwrap().value, Some(Val::List(vec![Val::U64(value); 8])));
    }
    let args = ["any", "time", "id"].map(Val::from);
    let ran = client.dry_run_cross_shard("probe", "stamp", HOME, &args).await.unwrap();
    assert_eq!((ran.effects.reads.len(), ran.effects.writes.len()), (2, 2));
    for (at, text) in [(ReadAt::Latest, "any/last"), (ReadAt::Revision(Default::default()), "time")]
    {
        let error = client.query_cross_shard("probe", "stamp", HOME, &args, at).await.unwrap_err();
        assert!(error.to_string().contains(text), "{error}");
    }
    assert_eq!(entries(), before);
    client.close().await;
    cluster.stop().await;
}
