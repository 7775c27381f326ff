//! Measures a well-behaved tenant's throughput while a hostile tenant is limited by a budget.
//!
//! The attacker sends raw requests to the leader, keeps a fixed number of them in flight and
//! ignores backpressure. It runs on the same machine, so the CPU time that it uses also lowers the
//! measured throughput.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use aspen_client::{
    Client, Key, KeyRange, LeaseId, Operation, ShardId, Ticket, Transact, Value, WriteOp,
};
use aspen_core::codec::{decode, encode};
use aspen_core::entry::{Command, Outcome};
use aspen_core::function::Call;
use aspen_core::ids::{RequestId, SessionId, Timestamp};
use aspen_core::val::encode_vals;
use aspen_net::{IrohConfig, IrohTransport, PeerAddr, Purpose, Transport};
use aspen_protocol::{Request, Response, Timed};
use tokio_real::task::JoinSet;

use crate::scenarios::results::{median, report};
use crate::site::Site;
use crate::workload::{self, Failure, Options};

/// The attacker's budget in units per second: a few percent of the cluster's capacity.
const BUDGET: &str = "500";

/// The attack that only the scheduler limits.
const LOOPS: &str = "infinite loops without a budget";
const LOOP: &str = r#"(component
    (core module $m (func (export "touch") (loop (br 0))))
    (core instance $i (instantiate $m))
    (func (export "touch") (canon lift (core func $i "touch"))))"#;
const ROUNDS: usize = 5;

const SHARD: ShardId = ShardId::new(0);

/// For each attack, prints the median ratio of the honest tenant's put rate under attack to its
/// baseline rate.
pub fn measure(options: Options) -> Result<(), Failure> {
    println!("tenant puts, 64 in flight, with a noisy neighbor limited to a budget of {BUDGET}");
    let site = Site::start(3, 1)?;
    let Site { cluster, runtime, client: admin, .. } = &site;
    site.upload_bank()?;
    runtime.block_on(admin.functions().upload("loop", wat::parse_str(LOOP)?))?;
    cluster.run(&["auth", "role", "honest", "write:key-*"])?;
    cluster.run(&["auth", "role", "hostile", "read:h*", "write:h*", "call:bank", "call:loop"])?;
    let honest = cluster.run(&["auth", "add", "honest", "--role", "honest"])?;
    let hostile: Ticket =
        cluster.run(&["auth", "add", "hostile", "--role", "hostile"])?.trim().parse()?;
    let honest = runtime.block_on(Client::connect(&honest))?;
    runtime.block_on(async { admin.put("h-large", vec![7; 1 << 20]).await })?;
    let puts = |options| site.run(honest.clone(), workload::Operation::Put, options);
    puts(options)?;
    let short =
        Options { in_flight: 64, warm_up: Duration::ZERO, time: options.time / 4, ..options };
    for (name, in_flight, request) in attacks()? {
        let leader = cluster.ticket()?.nodes()[cluster.leader()?];
        let mut ratios = vec![];
        for _ in 0..ROUNDS {
            // Changing the budget resets any overspending carried over from the previous run.
            for budget in ["1", if name == LOOPS { "1000000000" } else { BUDGET }] {
                cluster.run(&["auth", "change", "hostile", "--budget", budget])?;
            }
            let before = puts(short)?.rate();
            let (socket, mut lanes) =
                runtime.block_on(attack(&hostile, leader, in_flight, &request))?;
            let beside = puts(short)?.rate();
            runtime.block_on(lanes.shutdown());
            runtime.block_on(socket.close());
            ratios.push(2.0 * beside / (before + puts(short)?.rate()));
        }
        report(&format!("{name}, {in_flight} in flight"), median(ratios), "of the baseline");
    }
    Ok(())
}

/// Returns each attack's name, the number of requests it keeps in flight, and the request it sends.
fn attacks() -> Result<Vec<(&'static str, usize, Request)>, Failure> {
    let write = |command| Request::Write { shard: SHARD, request: None, command };
    let put = |bytes| {
        let put = WriteOp::set(Key::new("h")?, Value::new(vec![7; bytes])?);
        Ok::<_, Failure>(write(Command::Transact(Transact::writes([put]))))
    };
    let get = |key| {
        let keys = vec![Key::new(key)?];
        let consistency = aspen_protocol::Consistency::Linearizable;
        Ok::<_, Failure>(Request::Get { shard: SHARD, keys, reads: vec![], consistency })
    };
    let then = vec![Operation::KeepAlive(LeaseId::new(1)); 20_000];
    let call = Call::new(Key::new("h")?, "bank".parse()?, "touch".into(), encode_vals(&[])?);
    Ok(vec![
        (LOOPS, 64, write(Command::Call(Call { component: "loop".parse()?, ..call.clone() }))),
        ("small puts", 4_096, put(100)?),
        ("denied gets", 4_096, get("key-1")?),
        ("calls", 4_096, write(Command::Call(call))),
        ("gets of 1 MiB", 4_096, get("h-large")?),
        ("puts of 1 MiB", 64, put(1 << 20)?),
        (
            "20,000 keep-alives each",
            64,
            write(Command::Transact(Transact { then, ..Default::default() })),
        ),
        ("read views", 4_096, Request::OpenView { shard: SHARD, range: KeyRange::prefix("h") }),
    ])
}

/// Opens a session, and starts the tasks that repeat a request.
async fn attack(
    ticket: &Ticket,
    leader: PeerAddr,
    in_flight: usize,
    request: &Request,
) -> Result<(Arc<IrohTransport>, JoinSet<()>), Failure> {
    let secret = ticket.secret().ok_or("the ticket has no secret")?.clone();
    let socket = IrohTransport::bind(IrohConfig { secret, bind: "127.0.0.1:0".parse()? }).await?;
    let sender = socket.clone();
    let send = move |message: &Request| {
        let body =
            encode(&Timed { layout: Default::default(), time: Timestamp::default(), message });
        sender.request(&leader, Purpose::Client, body, Duration::from_secs(30))
    };
    let open = Request::Write { shard: SHARD, request: None, command: Command::OpenSession };
    let session: SessionId = match decode::<Timed<Response>>(&send(&open).await?)?.message {
        Response::Outcome(it) if let Outcome::SessionOpened { session } = decode(&it)? => session,
        other => return Err(format!("no session: {other:?}").into()),
    };
    let mut lanes = JoinSet::new();
    let sequence = Arc::new(AtomicU64::new(1));
    for _ in 0..in_flight {
        let send = send.clone();
        let sequence = sequence.clone();
        let mut request = request.clone();
        lanes.spawn(async move {
            loop {
                if let Request::Write { request, .. } = &mut request {
                    let sequence = sequence.fetch_add(1, Ordering::Relaxed);
                    *request = Some(RequestId { session, sequence, acknowledged: 0 });
                }
                // The attacker ignores the response.
                let _ = send(&request).await;
            }
        });
    }
    Ok((socket, lanes))
}
