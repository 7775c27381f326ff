//! Builds the example functions as WebAssembly, then uploads and calls them through `apply`.
//!
//! Checks that the same Rust code returns the same results natively and as a component, and that
//! calls remain cheap. Hostile guests are tested in `aspen-functions`.

use std::thread;

use aspen_core::apply::apply;
use aspen_core::codec::decode;
use aspen_core::entry::{
    CatalogChange, CheckedChange, Command, Deployment, Entry, Outcome, Source,
};
use aspen_core::function::{Call, CallInput, CallResult, Functions};
use aspen_core::ids::{Caller, ComponentHash, ComponentRef, Name, Revision, ShardId, Timestamp};
use aspen_core::key::Key;
use aspen_core::placement::ShardRouter;
use aspen_core::state::{Model, State};
use aspen_core::val::{Val, decode_vals, encode_vals};
use aspen_core::view::View;
use aspen_functions::{Level, Options, STACK_BYTES, WasmFunctions, check};
use aspen_tests::guests::component;
use bytes::Bytes;

/// A single-replica shard that applies entries like a real replica.
struct Shard {
    functions: WasmFunctions,
    model: Model,
}

impl Shard {
    fn new(level: Level) -> Self {
        let functions = WasmFunctions::new(Options { level, ..Options::cached() }).unwrap();
        Self { functions, model: Model::new() }
    }

    fn apply(&mut self, command: Command) -> Outcome {
        let entry = Entry {
            layout: Default::default(),
            quantum: None,
            stamp: Timestamp::new(1_000),
            seed: 42,
            caller: Caller::LOCAL,
            tenant: None,
            claim: None,
            request: None,
            command,
        };
        let Self { functions, model } = self;
        let applied = thread::scope(|scope| {
            let apply = || apply(model, functions, ShardId::new(0), &entry);
            let thread = thread::Builder::new().stack_size(STACK_BYTES);
            thread.spawn_scoped(scope, apply).unwrap().join().unwrap()
        });
        self.model.check();
        decode(&applied.unwrap().outcome).unwrap()
    }

    fn upload(&mut self, name: &str) {
        let bytes = Bytes::from(component(name));
        check(&bytes).unwrap();
        let deployment = Deployment {
            alias: Name::new(name).unwrap(),
            component: ComponentHash::of(&bytes),
            source: Source::Bytes(bytes),
            canary: None,
            allow: Default::default(),
            is_dry_run: false,
        };
        let version = self.model.header().catalog;
        let checked = CheckedChange::new(CatalogChange::Deploy(deployment), version);
        let outcome = self.apply(Command::ChangeCatalog(checked.into()));
        assert_eq!(outcome, Outcome::CatalogChanged { version: version.next(), job: None });
    }

    fn call(&mut self, component: &str, function: &str, args: &[Val]) -> Outcome {
        let tag = if let [Val::String(first), ..] = args { first } else { "" };
        self.apply(Command::Call(Call {
            key: Key::new(format!("{{{tag}}}")).unwrap(),
            component: ComponentRef::Name(Name::new(component).unwrap()),
            function: function.into(),
            args: encode_vals(args).unwrap(),
            reads: vec![],
            scope: Default::default(),
        }))
    }

    fn value(&self, key: &str) -> Option<Bytes> {
        let record = self.model.get(&Key::try_from(key).unwrap()).unwrap();
        record.map(|record| record.value.into())
    }
}

fn returned(outcome: &Outcome) -> Vec<Val> {
    match outcome {
        Outcome::Returned { values, .. } => decode_vals(values).unwrap(),
        other => panic!("{other:?}"),
    }
}

fn aborted(outcome: &Outcome) -> Vec<Val> {
    match outcome {
        Outcome::Aborted { error, .. } => decode_vals(error).unwrap(),
        other => panic!("{other:?}"),
    }
}

/// Runs every bank operation and returns the outcomes.
fn bank(level: Level) -> (Vec<Outcome>, Model) {
    let mut shard = Shard::new(level);
    shard.upload("bank");
    let mut call = |function: &str, args: &[Val]| shard.call("bank", function, args);
    let outcomes = vec![
        call("open", &["ada".into(), 100u64.into()]),
        call("open", &["ben".into(), 5u64.into()]),
        call("transfer", &["ada".into(), "ben".into(), 30u64.into()]),
        call("transfer", &["ada".into(), "ben".into(), 71u64.into()]),
        call("balance", &["ben".into()]),
        call("touch", &[]),
    ];
    (outcomes, shard.model)
}

#[test]
fn functions_bank_moves_money_in_webassembly() {
    let (outcomes, model) = bank(Level::Speed);
    assert_eq!(returned(&outcomes[0]), []);
    let receipt = vec![("from-balance".into(), 70u64.into()), ("to-balance".into(), 35u64.into())];
    assert_eq!(returned(&outcomes[2]), [Val::Record(receipt)]);
    assert_eq!(aborted(&outcomes[3]), [Val::from("account ada has only 70")]);
    assert_eq!(returned(&outcomes[4]), [Val::U64(35)]);
    let record = model.get(&Key::try_from("account/ada").unwrap()).unwrap().unwrap();
    assert_eq!((record.version.get(), record.mod_revision), (2, Revision::new(4)));
    assert_eq!(record.value.as_bytes(), 70u64.to_le_bytes());
}

#[test]
fn functions_bank_is_the_same_at_both_optimisation_levels() {
    assert_eq!(bank(Level::Speed), bank(Level::None));
}

#[test]
fn functions_purchases_add_up_in_webassembly() {
    let mut shard = Shard::new(Level::Speed);
    shard.upload("purchases");
    let mut record = |date: &str, cds: u32, cents: u64| {
        let args = ["07592".into(), date.into(), cds.into(), cents.into()];
        shard.call("purchases", "record-purchase", &args)
    };
    record("1997-01-01", 2, 2954);
    let totals = record("1997-02-28", 1, 1177);
    let bad = record("1997-02-29", 1, 1177);
    let field = |name: &str, number: u64| (name.to_string(), Val::U64(number));
    let totals_want = vec![field("purchases", 2), field("cds", 3), field("cents", 4131)];
    assert_eq!(returned(&totals), [Val::Record(totals_want)]);
    assert_eq!(aborted(&bad), [Val::from("date \"1997-02-29\" is not a valid YYYY-MM-DD date")]);
    assert_eq!(shard.value("{07592}/total"), Some("2 3 4131".into()));
    assert_eq!(shard.value("{07592}/1997-01"), Some("1 2 2954".into()));
}

#[test]
fn functions_manifest_has_the_types_of_the_world() {
    let manifest = check(&component("bank")).unwrap();
    let texts: Vec<_> = manifest.functions.iter().map(ToString::to_string).collect();
    assert_eq!(
        texts,
        [
            "balance: func(account: string) -> result<u64, string>",
            "open: func(account: string, cents: u64) -> result<_, string>",
            "touch: func()",
            "transfer: func(from: string, to: string, amount: u64) -> \
             result<record { from-balance: u64, to-balance: u64 }, string>",
        ]
    );
}

/// The design assumes that a minimal guest is small and uses little fuel.
#[test]
fn functions_guests_are_small() {
    let bytes = component("bank");
    assert!(bytes.len() < 64 << 10, "bank has {} bytes", bytes.len());
    let (outcomes, _) = bank(Level::Speed);
    let Outcome::Returned { fuel, .. } = outcomes[2] else { panic!("{:?}", outcomes[2]) };
    // This limit reflects the fuel costs introduced in profile 3. With the earlier costs the limit
    // was 10,000.
    assert!(fuel.get() < 16_000, "a transfer costs {fuel} fuel");
}

#[test]
fn functions_call_cost_is_deterministic() {
    let mut shard = Shard::new(Level::Speed);
    shard.upload("bank");
    shard.call("bank", "open", &["ada".into(), 100u64.into()]);
    let hash = ComponentHash::of(&component("bank"));
    let args = encode_vals(&["ada".into()]).unwrap();
    let input = CallInput {
        cross_shard: false,
        component: hash,
        function: "balance",
        args: &args,
        key: b"k",
        shard: Some(ShardId::new(0)),
        router: ShardRouter::default(),
        revision: Some(Revision::new(3)),
        time: Timestamp::new(0),
        seed: 0,
        caller: Caller::LOCAL,
        principal: None,
        profile: aspen_core::ids::ProfileId::FIRST,
        fuel_limit: None,
        quantum: None,
    };
    let (functions, model) = (&shard.functions, &shard.model);
    // Concurrent threads share only the engine and its pool.
    let call = |_| CallResult { is_new_instance: false, ..functions.call(model, &input).unwrap() };
    let calls = || (0..50).map(call).collect::<Vec<_>>();
    let results = thread::scope(|scope| {
        let thread = || thread::Builder::new().stack_size(STACK_BYTES);
        let threads: Vec<_> =
            (0..40).map(|_| thread().spawn_scoped(scope, calls).unwrap()).collect();
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect::<Vec<_>>()
    });
    assert_eq!(results.len(), 2_000);
    assert!(results.iter().all(|result| *result == results[0]));
}
