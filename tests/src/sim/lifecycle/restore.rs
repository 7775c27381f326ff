//! Backups, and the three ways of replacing a cluster with a new one that has its data.
//!
//! ```text
//! a full backup          ---.
//! a continuous backup    ----+--> stop all nodes -> restore on one machine -> check -> add nodes
//! the disks of any nodes ---'
//! ```
//!
//! Guarantees that the new cluster has what the backup or the recovery's report promises. The model
//! then continues from the values that it has.

use std::time::Duration;

use aspen_backup::{self as backup, BackupError, Files, FollowOptions, Keys, Manifest, Restorable};
use aspen_client::{Client, Error, ErrorKind, Retention, Timestamp};
use aspen_core::entry::Command;
use aspen_functions::{CodeCache, WasmFunctions};
use aspen_node::{NodeError, Recovered, recover};
use madsim::task::spawn_local;
use madsim::time::{Instant, sleep, timeout};

use super::applications::{PRINCIPAL, ROLE};
use super::audit::{RETENTION, read_all, torn_pairs, wrong_lifetimes};
use super::changes::insist;
use super::model::{Cut, Values, latest_time};
use super::operator::{ACTION_WAIT, Declined, Operator, SHARDS_MAX, abort_all};
use crate::sim::components::CODE;
use crate::tables::ITEM;

/// How long a restore may take.
const RESTORE_WAIT: Duration = Duration::from_secs(120);

/// How long committed transactions stay prepared before some recoveries. Each application makes a
/// few requests in this time.
const FINISH_DELAY: Duration = Duration::from_secs(1);

/// The prefixes of the registers that one shard writes alone, under the register's name.
const SINGLE_SHARD: [&str; 6] = ["key/", "leased/", "ttl/", "timer/", "limited/", "tenant/"];

/// What a new cluster should have.
struct Promise<'a> {
    /// The source, for messages.
    what: &'static str,
    /// Returns the writes that a register has, or `None` if it may be missing.
    cut: &'a dyn Fn(&str) -> Option<Cut>,
    /// True if every transaction is kept or lost as a whole.
    is_consistent: bool,
    /// True if the report requires a repair of the table's indexes.
    needs_repair: bool,
    /// True if a continuous backup may lack the full backup that must follow a gap.
    may_end_in_gap: bool,
}

impl<'a> Promise<'a> {
    fn of_backup(cut: &'a dyn Fn(&str) -> Option<Cut>) -> Promise<'a> {
        Promise {
            what: "restore",
            cut,
            is_consistent: true,
            needs_repair: false,
            may_end_in_gap: false,
        }
    }
}

/// The backup from which the current cluster was restored, and the values that it had.
pub struct Origin {
    files: Files,
    values: Values,
}

impl Operator {
    pub fn back_up(&mut self) {
        let files = self.new_directory("backup");
        let latest = self.backup.clone();
        self.request("backup", async move |client| {
            let cut = create(&client, &files).await?;
            *latest.borrow_mut() = Some((files, cut));
            Ok::<_, BackupError>(())
        });
    }

    /// Starts the continuous backup, unless it is running.
    pub fn follow(&mut self) {
        if self.follower.is_some() {
            return;
        }
        let files = self.new_directory("continuous");
        let client = self.client.clone();
        let trace = self.trace.clone();
        let directory = files.clone();
        let follower = spawn_local(async move {
            let every = Duration::from_millis(500);
            let options =
                FollowOptions { every, base_interval: 60 * every, keep: None, rate: None };
            loop {
                let stop = std::future::pending();
                let ended = Box::pin(backup::follow(&client, &directory, options, stop, |_| ()));
                trace.event(format_args!("  the continuous backup has ended: {:?}", ended.await));
                sleep(every).await;
            }
        });
        self.follower = Some((files, follower));
    }

    pub async fn stop_following(&mut self) {
        abort_all(&mut Vec::from_iter(self.follower.take().map(|(_, task)| task))).await;
    }

    pub async fn restore_backup(&mut self, variant: u8) -> Result<(), Declined> {
        if variant % 4 == 1
            && let Some(origin) = self.origin.take()
        {
            // A second restore of one backup must not repeat the IDs of the first.
            self.stop_cluster().await;
            self.model.restart_from(origin.values.clone());
            let promise = Promise::of_backup(&|_| Some(Cut::ALL));
            self.replace_cluster(&origin.files, None, variant, promise).await;
            self.origin = Some(origin);
            return Ok(());
        }

        let latest = self.backup.borrow().clone();
        let (files, cut) = match latest {
            Some(latest) => latest,
            None => {
                let files = self.new_directory("backup");
                let client = self.client.clone();
                match self.machines.during(timeout(2 * ACTION_WAIT, create(&client, &files))).await
                {
                    Ok(Ok(cut)) => (files, cut),
                    Ok(Err(error)) => return Declined::because(error),
                    Err(elapsed) => return Declined::because(elapsed),
                }
            }
        };
        self.stop_cluster().await;
        let values =
            self.replace_cluster(&files, None, variant, Promise::of_backup(&|_| Some(cut))).await;
        self.origin = Some(Origin { files, values });
        Ok(())
    }

    pub async fn restore_to_time(&mut self, variant: u8) -> Result<(), Declined> {
        self.follow();
        let files = self.follower.as_ref().expect("the backup has started").0.clone();
        let until = Instant::now() + ACTION_WAIT;
        while !backup::ranges(&files).is_ok_and(|ranges| !ranges.is_empty()) {
            if Instant::now() >= until {
                return Declined::because("the continuous backup has no restore point");
            }
            self.machines.run_for(Duration::from_millis(500)).await;
        }

        // Under the space alarm, a change log may discard what the backup has not read yet.
        let has_full_disk = self.machines.has_full_disk();
        self.stop_cluster().await;
        // So does turning it off.
        let retentions = self.model.since(RETENTION, 0);
        let was_off = retentions.iter().flatten().any(|it| it.contains("ms: 0,"));
        let may_end_in_gap = has_full_disk || was_off;
        let ranges = backup::ranges(&files).unwrap_or_else(|error| panic!("restore: {error}"));
        let (first, last) = ranges[rand::random_range(0..ranges.len())];
        let time = Timestamp::new(rand::random_range(first.get()..=last.get()));
        let cut = Cut { kept_before: time.after(1), lost_after: time };
        let cut = |_: &str| Some(cut);
        let promise = Promise { may_end_in_gap, ..Promise::of_backup(&cut) };
        self.replace_cluster(&files, Some(time), variant, promise).await;
        Ok(())
    }

    /// Follows the runbook for a lost quorum. A node that lags is among the survivors.
    pub async fn recover(&mut self, variant: u8) {
        // A crash rarely falls between a decision and its delivery, so make that interval longer.
        if variant.is_multiple_of(4) {
            let proposals = &self.machines.cluster.network.proposals;
            proposals.hold(Some(|_, command| matches!(command, Command::Finish(_))));
            sleep(FINISH_DELAY).await;
        }
        let placement = &self.machines.map().placement;
        let is_whole = placement.is_settled()
            && !placement.reshard.iter().any(|job| job.is_running())
            && self.machines.missing_members().is_empty();
        self.stop_cluster().await;
        self.machines.cluster.network.proposals.hold(None);
        let mut disks = self.machines.cluster.seated();
        disks.sort_by_cached_key(|it| (Some(*it) != self.machines.lagging, rand::random::<u32>()));
        let files = self.new_directory("rescued");
        let mut survivors = match variant % 8 {
            0 => disks.len().min(2),
            4 => disks.len(),
            _ => 1,
        };
        let recovered = loop {
            match self.save_from(&disks[..survivors], &files).await {
                Ok(recovered) => break recovered,
                // The node has joined too recently to have a replica.
                Err(NodeError::Sources { .. }) if survivors < disks.len() => survivors += 1,
                Err(error) => panic!("recovery: {error}"),
            }
        };

        if variant % 8 == 4 && is_whole {
            let differences = recovered.differences();
            assert!(recovered.is_consistent(), "recovery: all disks are there: {differences:?}");
        }

        // What depends on several shards is only as complete as the least complete of them.
        let tags = (0..200).map(|tag| recovered.complete_before(format!("{{{tag}}}").as_bytes()));
        let mut everywhere = tags.min().flatten();
        if !recovered.doubts.is_empty() {
            everywhere = everywhere.map(|_| Timestamp::default());
        }
        let has_losses = !recovered.losses().is_empty();
        self.model.order_series.update(|series| series + u32::from(has_losses));
        let cut = |name: &str| {
            if SINGLE_SHARD.iter().any(|prefix| name.starts_with(prefix)) {
                return recovered.complete_before(name.as_bytes()).map(Cut::keeping);
            }
            if name.starts_with("row/") && has_losses {
                return None;
            }
            everywhere.map(Cut::keeping)
        };
        let promise = Promise {
            what: "recovery",
            cut: &cut,
            is_consistent: recovered.is_consistent() && recovered.doubts.is_empty(),
            needs_repair: recovered.tables_to_repair().contains(&ITEM),
            may_end_in_gap: false,
        };
        self.replace_cluster(&files, None, variant / 4, promise).await;
    }

    /// Does what `aspen backup from-node --allow-missing-shards` does.
    async fn save_from(&self, survivors: &[u8], files: &Files) -> Result<Recovered, NodeError> {
        self.trace.event(format_args!("  recovery from the disks of {survivors:?}"));
        let cluster = &self.machines.cluster;
        let sources: Vec<_> = survivors.iter().map(|it| cluster.recovery_source(*it)).collect();
        let cache = Some(CodeCache::at(cluster.states(1).with_file_name(CODE)));
        let options = aspen_functions::Options { cache, ..Default::default() };
        let functions = WasmFunctions::new(options).expect("the engine starts");
        let scratch = self.new_directory("scratch");

        let mut result = recover(&sources, scratch.directory(), &functions, drop).await;
        if let Ok(recovered) = &mut result {
            self.trace.event(format_args!("  recovered: {:#?}", recovered.differences()));
            Manifest::claim(files).expect("the directory is new");
            let saved = backup::save_recovered(recovered, vec![], files, drop);
            saved.unwrap_or_else(|error| panic!("recovery: {error}"));
        }
        for source in sources {
            source.log.close().await.expect("the copy of a log closes");
        }
        result
    }

    async fn stop_cluster(&mut self) {
        self.machines.stop_all().await;
        self.stop_applications().await;
        self.interrupt_requests().await;
        self.stop_following().await;
        self.client.close().await;
        self.backup.take();
    }

    /// Restores `files` into a new cluster, checks it, and continues on it. Returns its values.
    async fn replace_cluster(
        &mut self,
        files: &Files,
        to: Option<Timestamp>,
        variant: u8,
        promise: Promise<'_>,
    ) -> Values {
        let what = promise.what;
        match backup::check(files, drop) {
            Ok(_) => {}
            Err(BackupError::Gap { .. }) if promise.may_end_in_gap => {}
            Err(error) => panic!("{what}: check: {error}"),
        }
        let point = Restorable::find(files, to).unwrap_or_else(|error| panic!("{what}: {error}"));
        let shards = match variant % 3 {
            0 => 1 + u16::from(variant / 3) % SHARDS_MAX,
            _ => point.shards(),
        };
        self.trace.event(format_args!("  restoring {} on {shards} shards", point.time()));
        self.machines.discard_cluster();
        // The new nodes have the old keys, so the old cluster's messages must be gone.
        sleep(Duration::from_secs(1)).await;
        self.load(point, shards, what).await;

        self.reconnect().await;
        let client = self.client.clone();
        let found = self.machines.during(resume(&client, &promise)).await;
        // Credentials are never restored, and the policy is as of the time at which it was listed.
        assert_eq!(found.get(PRINCIPAL), None, "{what}: the tenant has kept its credentials");
        let mut checked = found.clone();
        // A cluster that has lost its retention has the default.
        if (promise.cut)(RETENTION).is_none() {
            let default = format!("{:?}", Retention::default());
            checked.retain(|name, value| name != RETENTION || *value != default);
        }
        self.model.check(what, &checked, |name| match name {
            ROLE | PRINCIPAL => None,
            _ => (promise.cut)(name),
        });
        let torn = torn_pairs(&found);
        assert!(torn.is_empty() || !promise.is_consistent, "{what}: {torn:?} are torn");
        self.model.restart_from(found.clone());
        for [first, second] in &torn {
            // The report has warned of partial transactions, so the application repairs them.
            let delete = || client.transaction().delete(first).delete(second).commit();
            let names = [first.as_str(), second.as_str()];
            let model = self.model.clone();
            self.machines.during(insist("a delete", || model.write(&names, None, delete()))).await;
        }

        let wrong = self.machines.during(insist("the TTLs", || wrong_lifetimes(&client))).await;
        for (key, lease) in &wrong {
            // A reshard copies keys before their leases. The report lists such keys as uncertain.
            assert!((promise.cut)(key).is_none(), "ttl: {what}: {key} has {lease:?}");
            let (names, model) = ([key.as_str()], self.model.clone());
            let delete = || model.write(&names, None, client.delete(key));
            self.machines.during(insist("a delete", delete)).await;
        }

        Box::pin(self.install_applications()).await;
        for _ in 0..2 {
            self.add_node().await.unwrap_or_else(|it| panic!("{what}: a join fails: {}", it.0));
        }
        self.start_applications();
        found
    }

    /// Does what `aspen backup restore --paused` does, and starts the node.
    async fn load(&mut self, point: Restorable, shards: u16, what: &str) {
        let number = rand::random_range(1..=self.machines.cluster.unseated().len() as u8);
        self.machines.cluster.bootstrap_new(number, shards);
        let node = loop {
            self.machines.run_for(Duration::from_millis(50)).await;
            if let Some(node) = self.machines.cluster.node(number) {
                break node;
            }
        };
        let restore = self.machines.cluster.machine(number).spawn(async move {
            let restore = spawn_local(async move {
                node.wait_until_ready().await;
                let restored = Box::pin(point.restore(&node, true, drop)).await;
                restored.map(drop).map_err(|error| error.to_string())
            });
            restore.await.expect("the restore does not panic")
        });
        match self.machines.during(timeout(RESTORE_WAIT, restore)).await {
            Ok(Ok(Ok(()))) => {}
            failed => panic!("{what}: the backup cannot be restored: {failed:?}"),
        }
        assert!(self.machines.cluster.end(number).await, "{what}: the node does not stop");
        self.machines.cluster.restart(number);
    }

    fn new_directory(&self, kind: &str) -> Files {
        let name = format!("{kind}-{}", self.model.next_event());
        Files::new(&self.machines.cluster.states(1).with_file_name(name), Keys::default())
    }
}

/// Makes a full backup, and returns which writes it has.
async fn create(client: &Client, files: &Files) -> Result<Cut, BackupError> {
    Box::pin(backup::create(client, files, None, drop)).await?;
    // Without a change log, the backup is a little newer than its time.
    let time = Restorable::find(files, None)?.time();
    Ok(Cut { kept_before: time.after(1), lost_after: latest_time() })
}

/// Takes the steps that the manual lists after a restore, and returns the data.
async fn resume(client: &Client, promise: &Promise<'_>) -> Values {
    insist("resuming timers", || client.timers().unpause()).await;
    insist("resuming consumers", || resume_consumers(client)).await;
    if promise.needs_repair {
        insist("a repair of the table", || repair_table(client)).await;
    }

    insist("reading the data", || read_all(client)).await
}

/// Resumes the consumers that a restore has paused. Without a change log, they stay paused.
pub async fn resume_consumers(client: &Client) -> Result<(), Error> {
    let logs = client.admin().change_logs().await?;
    if logs.iter().all(|(_, log)| log.retention.is_on()) {
        for consumer in client.admin().paused_consumers().await? {
            consumer.unpause(client).await?;
        }
    }
    Ok(())
}

async fn repair_table(client: &Client) -> Result<(), Error> {
    let is_running = client.tables().jobs().await?.into_iter().find(|job| job.is_running());
    if let Some(job) = is_running {
        return Err(Error::new(ErrorKind::Unavailable, format!("{job:?} is running")));
    }
    if client.tables().list().await?.iter().any(|table| table.name == ITEM) {
        let problems = client.tables().check(ITEM, true).await?.problems;
        if let Some(problem) = problems.iter().find(|problem| !problem.is_repaired) {
            return Err(Error::new(ErrorKind::Unavailable, format!("{problem:?}")));
        }
    }
    Ok(())
}
