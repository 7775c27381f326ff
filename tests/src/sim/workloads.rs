//! Client workloads, each with a check for the guarantee that it exercises.
//!
//! Workloads distinguish acknowledged, rejected and unknown outcomes. The clients are in `site.rs`.

mod backups;
mod bank;
mod branches;
mod consumers;
mod counters;
mod crowd;
mod histories;
mod hot_keys;
mod large;
mod leases;
mod lists;
mod parallel;
mod point_in_time;
mod numbers;
mod batches;
mod quotas;
mod restores;
mod timers;
mod idempotency;
mod queries;
mod stale;
mod stamps;
mod subscriptions;
mod tables;
mod uploads;
mod versions;
mod watches;

use aspen_client::Client;

use super::site::{RunningWorkload, Site};
use super::workload::Workload;

impl Workload {
    /// Writes the keys and uploads the components that the clients need before they start.
    pub async fn prepare(self, client: &Client, site: &Site<'_>) {
        match self {
            Workload::Bank => bank::prepare(client, site).await,
            Workload::Counters => counters::prepare(client, site).await,
            Workload::Uploads => uploads::prepare(client, site).await,
            Workload::Branches => branches::prepare(client, site).await,
            Workload::Timers => timers::prepare(client, site).await,
            Workload::Versions => versions::prepare(client, site).await,
            Workload::Quotas => quotas::prepare(client).await,
            Workload::Batches => batches::prepare(client, site).await,
            Workload::Stamps | Workload::Queries | Workload::Subscriptions | Workload::Parallel => {
                stamps::prepare(client, site).await
            }
            Workload::Idempotency => idempotency::prepare(client, site).await,
            Workload::Tables => tables::prepare(client).await,
            Workload::HotKeys => hot_keys::prepare(client, site).await,
            _ => {}
        }
    }

    /// Starts the clients.
    pub fn start(self, site: &Site<'_>) -> RunningWorkload {
        match self {
            Workload::Registers => histories::start(site, histories::Kind::Registers),
            Workload::Transactions => histories::start(site, histories::Kind::Transactions),
            Workload::Bank => bank::start(site),
            Workload::Lists => lists::start(site),
            Workload::Counters => counters::start(site),
            Workload::Leases => leases::start(site),
            Workload::Uploads => uploads::start(site),
            Workload::Stale => stale::start(site),
            Workload::CrossShard => histories::start(site, histories::Kind::CrossShard),
            Workload::Branches => branches::start(site),
            Workload::Timers => timers::start(site),
            Workload::Versions => versions::start(site),
            Workload::Numbers => numbers::start(site),
            Workload::Quotas => quotas::start(site),
            Workload::Restores => restores::start(site),
            Workload::PointInTime => point_in_time::start(site),
            Workload::Crowd => crowd::start(site),
            Workload::Batches => batches::start(site),
            Workload::Stamps => stamps::start(site),
            Workload::Subscriptions => subscriptions::start(site),
            Workload::Queries => queries::start(site),
            Workload::Idempotency => idempotency::start(site),
            Workload::Tables => tables::start(site),
            Workload::HotKeys => hot_keys::start(site),
            Workload::Parallel => parallel::start(site),
            Workload::Large => large::start(site),
            Workload::Watches => watches::start(site),
            Workload::Consumers => consumers::start(site),
        }
    }
}
