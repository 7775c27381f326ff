//! Generates arbitrary well-formed requests from an authenticated client, for simulation and
//! fuzzing.
//!
//! The client's own keys begin with `{h}` or `h/`, and its aliases with `h`. It knows the keys
//! `{v}plain` and `{v}a`, the alias `vault` and its component, and other clients' leases. Numbers
//! are either small or extreme. It never sends [`SECRET`] or `account/`. Out of scope: membership
//! changes, which would end the test if the client were authorized.

use std::collections::BTreeMap;

use aspen_core::access::{AccessChange, AuditKind, Signature};
use aspen_core::codec::decode;
use aspen_core::entry::*;
use aspen_core::function::{Call, CallScope};
use aspen_core::ids::*;
use aspen_core::key::{Key, KeyRange, Value};
use aspen_core::placement::{ShardRouter, tag_hash};
use aspen_core::state::{Allow, FirstRun, NewTimer, QuotaLimit, Retention, TimerFilter, TimerId};
use aspen_core::transaction::{Claim, Fingerprint};
use aspen_core::transaction::{
    Expectation, Expiry, Operation, OperationResult, Read, Transact, WriteOp,
};
use aspen_core::val::{Val, encode_vals};
use aspen_core::view::At;
use aspen_protocol::*;

use crate::history::Choices;

/// A string in other clients' keys and values that this client must never receive.
pub const SECRET: &str = "SECRET";

/// The client's restricted permissions. `vault` is an alias for the `bank` example.
pub const PERMISSIONS: [&str; 10] = [
    "read:{h}*",
    "write:{h}*",
    "read:h/*",
    "write:h/*",
    "deploy:h*",
    "call:h*",
    "query:h*",
    "dry-run:h*",
    "call:vault:touch",
    "query:vault:open",
];

/// The request generator.
pub struct Hostile {
    choices: Choices,
    router: ShardRouter,
    component: ComponentHash,
    leases: Vec<LeaseId>,
    views: Vec<ViewId>,
    sessions: BTreeMap<ShardId, SessionId>,
    sequence: u64,
    latest: Timestamp,
}

fn name(text: &str) -> Name {
    Name::new(text).expect("valid name")
}

impl Hostile {
    pub fn new(
        seed: u64,
        router: ShardRouter,
        component: ComponentHash,
        mut leases: Vec<LeaseId>,
    ) -> Self {
        leases.extend([LeaseId::NONE, LeaseId::new(1), LeaseId::new(u64::MAX)]);
        let (choices, views) = (Choices::new(seed), vec![ViewId::new(1)]);
        let (sessions, sequence, latest) = Default::default();
        Self { choices, router, component, leases, views, sessions, sequence, latest }
    }

    /// Returns the next request.
    pub fn request(&mut self) -> Timed<Request> {
        let time = match self.choices.below(12) {
            0 => self.latest.after(self.pick(&[50, 900, 9_000])),
            1 => self.latest.after(self.number()),
            _ => self.latest,
        };
        let message = match self.choices.below(10) {
            0..4 => self.transaction(),
            4..6 => self.function(),
            6 => self.catalog(),
            7..9 => self.read(),
            _ => self.other(),
        };
        let layout =
            if self.is_rare() { LayoutId::new(self.number() as u32) } else { self.router.layout() };
        Timed { time, layout, message }
    }

    /// Records the timestamp, sessions, leases and views found in a response.
    pub fn observe(&mut self, request: &Request, response: &Timed<Response>) {
        self.latest = self.latest.max(response.time);
        match (&response.message, request.shard()) {
            (Response::View(opened), _) => self.views.push(opened.view),
            (Response::Outcome(outcome), Some(shard)) => match decode(outcome) {
                Ok(Outcome::SessionOpened { session }) => self.sessions.extend([(shard, session)]),
                Ok(Outcome::Committed { results, .. }) => {
                    if let [OperationResult::Granted { lease }] = results[..] {
                        self.leases.push(lease);
                    }
                }
                _ => {}
            },
            _ => {}
        }
    }

    fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.choices.below(all.len() as u64) as usize].clone()
    }

    fn is_rare(&mut self) -> bool {
        self.choices.below(10) == 0
    }

    fn number(&mut self) -> u64 {
        let ten_years = aspen_core::limits::LEASE_TTL_MS_MAX;
        self.pick(&[
            0,
            1,
            2,
            5,
            1_000,
            1_000,
            u32::MAX.into(),
            ten_years,
            1 << 62,
            1 << 63,
            u64::MAX,
        ])
    }

    fn key(&mut self) -> Key {
        let text =
            self.pick(&["{h}0", "{h}1", "{h}2", "{h}3", "h/0", "h/1", "h/2", "h/3", "{v}plain"]);
        Key::try_from(text).expect("the key is short")
    }

    fn range(&mut self) -> KeyRange {
        let inverted = KeyRange { start: "h/9".into(), end: Some("h/0".into()) };
        let prefix = KeyRange::prefix(self.pick(&["{h}", "{h}", "h/", "h/", "{v}", "{", ""]));
        if self.is_rare() { inverted } else { prefix }
    }

    /// Usually returns the key's shard, but occasionally returns an arbitrary shard that may not
    /// exist.
    fn shard(&mut self, key: &Key) -> ShardId {
        let any =
            self.pick(&[ShardId::new(0), ShardId::new(1), ShardId::new(999), ShardId::SYSTEM]);
        if self.is_rare() { any } else { self.router.shard(key.as_bytes()) }
    }

    fn any_shard(&mut self) -> ShardId {
        let key = self.key();
        self.shard(&key)
    }

    fn id(&mut self, shard: ShardId) -> RequestId {
        self.sequence += 1;
        let own = self.sessions.get(&shard).copied().filter(|_| !self.is_rare());
        let session = own.unwrap_or_else(|| SessionId::new(self.number()));
        let sequence = if self.is_rare() { self.number() } else { self.sequence };
        RequestId { session, sequence, acknowledged: self.pick(&[0, 0, 0, 0, 3]) }
    }

    fn write(&mut self, shard: ShardId, command: Command) -> Request {
        let has_session = self.sessions.contains_key(&shard) && !self.is_rare();
        let request = (has_session || self.is_rare()).then(|| self.id(shard));
        Request::Write {
            shard,
            request,
            command: if has_session { command } else { Command::OpenSession },
        }
    }

    fn reads(&mut self) -> Vec<Read> {
        let (range, since) = (self.range(), Revision::new(self.number()));
        let expected = self.pick(&[Expectation::Absent, Expectation::UnchangedSince(since)]);
        let all = [Read::Key { key: self.key(), expected }, Read::range(range, since)];
        all.into_iter().filter(|_| self.is_rare()).collect()
    }

    fn operation(&mut self, key: Key) -> Operation {
        let (lease, ttl_ms) = (self.pick(&self.leases.clone()), self.number());
        let expiry =
            self.pick(&[Expiry::Never, Expiry::Keep, Expiry::Lease(lease), Expiry::After(ttl_ms)]);
        let value = Value::new(vec![b'h'; self.pick(&[0, 9, 5_000])]).expect("the value is short");
        match self.choices.below(8) {
            0 => Operation::Get(key),
            1 => WriteOp::Delete { key }.into(),
            2 => WriteOp::Expire { key, expiry }.into(),
            3 => Operation::Grant { ttl_ms, anchor: None },
            4 => Operation::KeepAlive(lease),
            5 => Operation::Revoke(lease),
            _ => WriteOp::Set { key, value, expiry }.into(),
        }
    }

    fn transaction(&mut self) -> Request {
        let (key, other) = (self.key(), self.key());
        let first = self.operation(key.clone());
        let shard = first.shard(&self.router).unwrap_or_else(|| self.shard(&key));
        let mut then = vec![first; self.pick(&[1, 1, 1, 1, 1, 1, 2, 2, 40, 1_100])];
        let is_cross_shard = self.choices.below(4) == 0;
        then.extend(is_cross_shard.then(|| self.operation(other)));
        let otherwise = self.is_rare().then(|| vec![self.operation(key)]);
        let transact = Transact {
            reads: self.reads(),
            then,
            otherwise,
            return_values: true,
            reservation: None,
        };
        match is_cross_shard {
            true => Request::CrossShard {
                shard,
                request: self.id(shard),
                transact,
                payer: Default::default(),
            },
            false => self.write(shard, Command::Transact(transact)),
        }
    }

    fn call(&mut self) -> Call {
        let account = |text: &str| Val::String(text.into());
        let (function, args) = self.pick(&[
            ("touch", vec![]),
            ("open", vec![account("{v}new"), Val::U64(1)]),
            ("balance", vec![account("{v}a")]),
            ("transfer", vec![account("{v}a"), account("{v}b"), Val::U64(1)]),
        ]);
        let named = ComponentRef::Name(name(self.pick(&["vault", "h0", "h1"])));
        let component = if self.is_rare() { ComponentRef::Hash(self.component) } else { named };
        let key = Key::try_from(self.pick(&["{v}", "{v}", "{h}"])).expect("the key is short");
        let args = encode_vals(&args).expect("the arguments are short");
        // The node must ignore this client-supplied key scope.
        let scope =
            CallScope { keys: Some(vec![aspen_core::key::Pattern::all()]), ..Default::default() };
        Call { key, component, function: function.into(), args, reads: self.reads(), scope }
    }

    fn consistency(&mut self) -> Consistency {
        let stale = Consistency::Stale { max_age_ms: self.number() };
        self.pick(&[Consistency::Linearizable, stale])
    }

    fn at(&mut self) -> At {
        let (number, latest) = (self.number(), self.latest);
        self.pick(&[
            At::Revision(Revision::new(number)),
            At::Time(Timestamp::new(number)),
            At::Time(latest),
        ])
    }

    fn function(&mut self) -> Request {
        let call = self.call();
        let (shard, consistency, dry_run) =
            (self.shard(&call.key), self.consistency(), self.is_rare());
        let cross_shard = self.is_rare();
        match self.choices.below(6) {
            1 if consistency == Consistency::Linearizable => {
                let (anchor, expires) =
                    (tag_hash(call.key.as_bytes()), Timestamp::new(self.number()));
                let key = Fingerprint::of(&self.number());
                let claim = Box::new(Claim { key, anchor, expires, ..Claim::default() });
                let bind = Command::Bind { retention_ms: self.number() };
                let command = self.pick(&[Command::Call(call), bind, Command::Recall]).into();
                Request::Idempotent { shard, request: self.id(shard), claim, command, cross_shard }
            }
            0 | 1 => self.write(shard, Command::Call(call)),
            2 => Request::CrossShardCall { shard, request: self.id(shard), call },
            3 => Request::QueryHistorical {
                query: Query { shard, call, consistency, dry_run, cross_shard },
                at: self.at(),
            },
            4 => Request::Subscribe {
                query: Query { shard, call, consistency, dry_run, cross_shard },
                seen: None,
                wait_ms: u32::MAX,
            },
            _ => Request::Query(Query { shard, call, consistency, dry_run, cross_shard }),
        }
    }

    fn catalog(&mut self) -> Request {
        let (name, component, call) =
            (name(self.pick(&["h0", "h0", "h1", "other"])), self.component, self.call());
        let (shard, number, other) = (self.shard(&call.key), self.number(), self.number());
        let first = self.pick(&[FirstRun::After(number), FirstRun::At(Timestamp::new(number))]);
        let limit = Some(QuotaLimit { keys: Some(number), bytes: Some(other) });
        let command = match self.choices.below(16) {
            0..4 | 8 | 9 | 12 | 13 => return self.change_catalog(name, limit),
            4..7 => Command::SetTimer(NewTimer { call, first, every_ms: Some(other) }),
            7 => self.pick(&[Command::CancelTimer as fn(_) -> _, Command::RetryTimer])(TimerId {
                component: call.component,
                name: call.key,
            }),
            10 => Command::UploadPart(UploadPart {
                component,
                total: number,
                offset: other,
                bytes: "h".into(),
            }),
            11 => Command::AbortUpload(component),
            14 => Command::Release { owner: Owner::new(number), leases: true },
            _ => self.pick(&[Command::Tick, Command::Unpause, Command::Resume { gap_ms: number }]),
        };
        self.write(shard, command)
    }

    fn change_catalog(&mut self, alias: Name, limit: Option<QuotaLimit>) -> Request {
        let number = self.number();
        let allow = Allow { breaking: self.is_rare(), ..Allow::default() };
        let table = self.pick(&["h", "h/{", ""]).to_string();
        let vault = Source::Alias(name("vault"));
        let deployment = Deployment {
            alias: alias.clone(),
            component: self.component,
            source: self.pick(&[
                vault.clone(),
                vault,
                Source::Stored,
                Source::Rollback,
                Source::Bytes("h".into()),
            ]),
            canary: self.is_rare().then_some(number as u8),
            allow,
            is_dry_run: self.is_rare(),
        };
        let change = match self.choices.below(16) {
            0..7 => CatalogChange::Deploy(deployment),
            7 => CatalogChange::RemoveAlias { alias, allow },
            8 => CatalogChange::EndCanary { alias, allow },
            9 => CatalogChange::LimitFuel { alias, limit: Some(Fuel::new(number)) },
            10 => CatalogChange::SetQuota { prefix: "h/*".parse().expect("valid pattern"), limit },
            11 => CatalogChange::SetRetention(Retention { ms: number, bytes: self.number() }),
            12 => CatalogChange::DropTable { table },
            13 => CatalogChange::DropIndex { index: table.clone(), table },
            14 => CatalogChange::RepairTable { table },
            _ => {
                let descriptor = Value::try_from("{}").expect("short value");
                CatalogChange::RegisterTable { table, descriptor }
            }
        };
        let shard = if self.is_rare() { self.any_shard() } else { ShardId::new(0) };
        Request::ChangeCatalog { shard, request: self.id(shard), change: change.into() }
    }

    fn read(&mut self) -> Request {
        let (key, range, reads, consistency) =
            (self.key(), self.range(), self.reads(), self.consistency());
        let home = self.router.range_shard(&range).unwrap_or_default();
        let shard = if self.is_rare() { self.any_shard() } else { home };
        let (number, keys_only) = (self.number(), self.is_rare());
        let (limit, bytes, wait_ms) = (number as u32, self.number() as u32, self.pick(&[0, 0, 50]));
        let view = self.is_rare().then(|| self.pick(&self.views.clone()));
        let (after, time) = (Revision::new(number), Timestamp::new(number));
        let from =
            self.pick(&[ChangesFrom::Start, ChangesFrom::After(after), ChangesFrom::Time(time)]);
        match self.choices.below(9) {
            0 => Request::Get { shard: self.shard(&key), keys: vec![key], reads, consistency },
            1 | 2 => Request::Scan(ScanRequest {
                shard,
                range,
                reverse: keys_only,
                keys_only,
                fields: (!keys_only).then_some(RowFields { selected: limit.into(), since: 0 }),
                limit,
                bytes,
                reads,
                consistency,
                view,
            }),
            3 | 4 => Request::Changes(ChangesRequest {
                shard,
                from,
                range,
                keys_only,
                before: true,
                bytes,
                wait_ms,
                consistency,
            }),
            5 => Request::OpenView { shard, range },
            6 => Request::OpenHistorical { shard, range, at: self.at() },
            7 => Request::LeaseOfKey { shard: self.shard(&key), key },
            _ => Request::Watermark { shard, range, time },
        }
    }

    fn other(&mut self) -> Request {
        let (shard, number, component) = (self.any_shard(), self.number(), self.component);
        let (lease, view) = (self.pick(&self.leases.clone()), self.pick(&self.views.clone()));
        let (index, publisher) = (LogIndex::new(number), Caller::new([number as u8; 32]));
        let signature = Box::new(Signature { component, publisher, bytes: "s".into() });
        let proof = Some(JoinProof { operator: publisher, signature: "s".into() });
        let reservation = TxnId::of_client(Timestamp::new(number), number);
        let all = [
            Request::Cluster,
            Request::Status,
            Request::Disk,
            Request::Usage,
            Request::Metrics,
            Request::Budgets,
            Request::Access,
            Request::Policy,
            Request::Components,
            Request::CloseView { view },
            Request::Lease { shard: lease.shard().unwrap_or(shard), lease },
            Request::Leases { shard, after: lease, filter: LeaseFilter::View(view) },
            Request::Describe { component: ComponentRef::Hash(component) },
            Request::History { name: name("vault") },
            Request::Component { component, offset: number },
            Request::CallLogs { shard, after: index, of: None },
            Request::CallLog { shard, request: self.id(shard) },
            Request::Statistics { shard },
            Request::Timers {
                shard,
                filter: TimerFilter { component: Some(self.call().component), failed: false },
                after: Some(self.call().key),
            },
            Request::Quotas { shard },
            Request::ChangeLog { shard },
            Request::Time { shard },
            Request::Holdings { shard },
            Request::ReserveKeys {
                shard,
                reservation: self.is_rare().then_some(reservation),
                // Reserving the keys of the other requests would leave those waiting.
                reads: vec![Key::try_from("h/reserved").expect("the key is short")],
                ranges: vec![KeyRange::prefix("h/reserved/"), KeyRange::from("h/9".."h/0")],
                writes: vec![],
            },
            Request::ReleaseKeys { shard, reservation },
            Request::StoredComponents,
            Request::Tables { shard, name: self.is_rare().then(|| "h/{".repeat(400)) },
            Request::AwaitCatalog { shard, version: CatalogVersion::new(number) },
            Request::Verified { shard, index },
            Request::ReplayCall { shard, revision: Revision::new(number), component },
            Request::AddSignature { name: name("h0"), signature },
            Request::Audit { kind: AuditKind::Denial, after: number },
            Request::Join { address: "h".into(), version: number as u32, proof, unreached: vec![] },
            Request::ChangeAccess(AccessChange::SetPrincipal {
                principal: name("hostile"),
                key: None,
                roles: vec![],
                lasts_ms: Some(Some(number)),
                budget: Some(Some(self.number() as u32)),
            }),
        ];
        self.pick(&all)
    }
}

/// Checks the response to a client with [`PERMISSIONS`].
///
/// # Panics
/// Panics if it contains another client's key or value, or a result derived from one.
pub fn check_response(request: &Request, response: &[u8]) {
    let has = |text: &str| response.windows(text.len()).any(|part| part == text.as_bytes());
    let message = decode::<Timed<Response>>(response).expect("valid response").message;
    assert!(!has(SECRET), "secrecy: {request:?} returned {message:?}");
    let Some(call) = request.call() else { return };
    if call.component.name().is_some_and(|name| name.as_str() == "vault") {
        assert!(!has("account/"), "secrecy: {request:?} returned {message:?}");
        return;
    }
    let outcome = match message {
        Response::Outcome(outcome) => decode(&outcome).ok(),
        Response::Query(reply) => Some(reply.outcome),
        Response::Live(update) => update.reply.map(|reply| reply.outcome),
        _ => None,
    };
    // A repeated request ID returns the outcome of an earlier request, so check every outcome.
    // `touch` is the only function that returns no value.
    let has_result = matches!(&outcome, Some(Outcome::Returned { values, .. })
        if *values != encode_vals(&[]).expect("empty arguments are valid"));
    assert!(!has_result, "scope: {request:?} returned {outcome:?}");
}
