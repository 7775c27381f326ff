//! Clients whose history is checked for strict serializability.

use aspen_client::Client;

use crate::history::{self, History, Recorder, check};
use crate::sim::site::{RunningWorkload, Site};

/// The process number under which the final check is recorded in the history.
const CHECKER: u64 = 99;

/// The kind of work that the clients perform.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Registers,
    Transactions,
    /// Transactions whose keys live on all shards.
    CrossShard,
}

impl Kind {
    /// Returns the key prefix. Each kind uses a separate set of keys.
    fn prefix(self) -> &'static str {
        match self {
            Kind::Registers => "{register}/",
            Kind::Transactions => "{hot}/",
            Kind::CrossShard => "across/",
        }
    }
}

pub fn start(site: &Site<'_>, kind: Kind) -> RunningWorkload {
    let recorder = Recorder::new(site.cluster.shards);
    let seed = site.plan.seed;
    let clients = (0..3).map(|_| {
        let recorder = recorder.clone();
        site.client(move |worker| async move {
            let (client, process) = (worker.client.clone(), u64::from(worker.number));
            let mut workload =
                history::Workload::on(kind.prefix(), client, recorder.clone(), process, seed);
            while worker.continues().await {
                match kind {
                    Kind::Registers => workload.register_step().await,
                    Kind::Transactions | Kind::CrossShard => workload.step().await,
                }
                if let Some(last) = recorder.last(process) {
                    worker.log(last);
                }
            }
        })
    });
    let (clients, trace) = (clients.collect(), site.trace.clone());
    let check = move |client: Client| -> aspen_net::BoxFuture<()> {
        Box::pin(async move {
            let reshards = client.layouts().iter().skip(1).map(|it| it.router.shards()).collect();
            let workload =
                history::Workload::on(kind.prefix(), client, recorder.clone(), CHECKER, seed);
            workload.read_all().await;
            let history = History { reshards, ..recorder.history() };
            let report = check(&history);
            trace.event(format_args!("{kind:?}: {report}"));
            assert!(report.is_good(), "serializability: {report}");
        })
    };
    RunningWorkload { clients, check: Box::new(check) }
}
