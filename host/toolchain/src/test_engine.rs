//! The engine behind `aspen test`: runs calls of one component for the SDKs' test harnesses.
//!
//! Guarantees the same results, fuel usage, limits and fault messages as a node, because it uses
//! the same runtime. It is stricter than a cluster about tags: a call that accesses two different
//! tags always faults, even if they would map to the same shard. The protocol is in
//! `docs/design/aspen-test.md`. Out of scope: replication, leases, quotas and key scopes.

use std::cell::{OnceCell, RefCell};
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;

use aspen_client::wave;
use aspen_core::function::{
    CallEnd, CallInput, CallResult, FunctionSignature, Functions, Manifest, Type,
};
use aspen_core::ids::{
    Caller, CallerPrincipal, Fuel, LeaseId, Name, ProfileId, Revision, ShardId, Timestamp, Version,
};
use aspen_core::key::{Key, KeyRange, Value, escape};
use aspen_core::placement::{ShardRouter, descriptor_key, is_shared_key, range_tag, tag};
use aspen_core::state::{Model, State, TimerId};
use aspen_core::sync::Mutex;
use aspen_core::transaction::WriteOp;
use aspen_core::val::{decode_vals, encode_vals};
use aspen_core::view::{Components, HostError, Record, View};
use aspen_functions::{Options, PROFILE_VERSION, WasmFunctions};
use aspen_tables::descriptor::Descriptor;
use aspen_tables::schema::Schema;
use bytes::Bytes;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use self::deadlines::Event;
use self::values::{Error, case, from_json, hex, to_json, unhex};

mod values;
mod deadlines;
mod inserts;

/// A compiled component, and the calls that it has run.
pub struct TestEngine {
    functions: WasmFunctions,
    manifest: Manifest,
    calls: Mutex<Vec<TestCall>>,
    /// The fuel per call, unless it is the default.
    pub fuel_limit: Option<u64>,
}

/// One call, for the fuel report.
#[derive(Clone, Debug)]
pub struct TestCall {
    pub function: String,
    /// The arguments as text, truncated to [`ARGUMENTS_SHOWN_MAX`] characters.
    pub args: String,
    /// The fuel used, or `None` if the call faulted and was charged its entire budget.
    pub fuel: Option<u64>,
}

/// Maximum number of characters shown for a call's arguments. The limit keeps the report readable
/// when an argument is large.
pub const ARGUMENTS_SHOWN_MAX: usize = 60;

#[derive(Deserialize)]
#[serde(tag = "op", rename_all = "lowercase")]
enum Request {
    Describe,
    Call(Box<CallRequest>),
    Advance(Box<CallRequest>),
    Insert(Box<CallRequest>),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CallRequest {
    #[serde(default)]
    function: String,
    #[serde(default)]
    args: Vec<Json>,
    /// The time up to which `advance` looks for an event.
    #[serde(default)]
    until_ms: String,
    /// The table to which `insert` adds `rows`, each of which is the input of that operation.
    #[serde(default)]
    table: String,
    #[serde(default)]
    rows: Vec<String>,
    /// The timer that makes the call, if any.
    #[serde(skip)]
    timer: Option<Event>,
    records: Vec<WireRecord>,
    revision: String,
    time_ms: String,
    seed: String,
    caller: String,
    principal: Option<Name>,
    roles: Vec<Name>,
    cross_shard: bool,
}

#[derive(Deserialize)]
struct WireRecord {
    key: String,
    value: String,
    version: String,
    create_revision: String,
    mod_revision: String,
}

impl TestEngine {
    /// Compiles a component.
    ///
    /// # Errors
    /// Fails if a node would reject the component.
    pub fn new(component: &Bytes) -> Result<Self, Box<dyn std::error::Error>> {
        // The settings are those of a node, so a later upload finds the code in the cache.
        let functions = WasmFunctions::new(Options::cached())?;
        let manifest = functions.describe(component)?;
        functions.compile(&manifest.component, component, &|| false)?;
        Ok(Self { functions, manifest, calls: Mutex::default(), fuel_limit: None })
    }

    /// Answers requests until the harness closes the connection. The thread needs a stack of
    /// [`aspen_functions::STACK_BYTES`].
    ///
    /// # Errors
    /// Returns an error if the connection fails.
    pub fn serve(&self, mut stream: &UnixStream) -> io::Result<()> {
        for line in BufReader::new(stream).lines() {
            let response = self.respond(&line?);
            let response = response.unwrap_or_else(|error| json!({ "refused": error.to_string() }));
            stream.write_all(format!("{response}\n").as_bytes())?;
        }
        Ok(())
    }

    /// Returns the calls so far, in the order in which they finished.
    pub fn calls(&self) -> Vec<TestCall> {
        self.calls.lock().clone()
    }

    fn respond(&self, line: &str) -> Result<Json, Error> {
        match serde_json::from_str(line)? {
            Request::Describe => Ok(json!({ "functions": self.manifest.functions })),
            Request::Call(request) => self.call(*request),
            Request::Advance(request) => self.advance(*request),
            Request::Insert(request) => self.insert(&request),
        }
    }

    fn insert(&self, request: &CallRequest) -> Result<Json, Error> {
        let model = load(&self.manifest, &request.records)?;
        let writes = inserts::writes(&self.manifest, &model, &request.table, &request.rows)?;
        let before = Revision::new(request.revision.parse()?);
        let revision = if writes.is_empty() { before } else { before.next() };
        let (written, deleted) = changes(&model, writes, revision)?;
        Ok(json!({
            "fault": null, "fuel": 0, "log": [],
            "revision": revision.get().to_string(), "written": written, "deleted": deleted,
        }))
    }

    /// Expires the next key or fires the next timer. The response has no time if nothing is due.
    fn advance(&self, request: CallRequest) -> Result<Json, Error> {
        let model = load(&self.manifest, &request.records)?;
        let now_ms = request.time_ms.parse()?;
        let until_ms = request.until_ms.parse()?;
        let Some(mut event) = deadlines::next(&model, &self.manifest, now_ms, until_ms)? else {
            return Ok(json!({ "time_ms": null }));
        };
        let name = event.name.clone();
        let time_ms = event.time_ms.to_string();
        let Some((function, args)) = event.call.take() else {
            let revision = Revision::new(request.revision.parse()?).next();
            let (written, deleted) = changes(&model, event.writes, revision)?;
            return Ok(json!({
                "time_ms": time_ms, "fault": null, "fuel": 0, "log": [],
                "revision": revision.get().to_string(), "written": written, "deleted": deleted,
            }));
        };
        let timer = Some(event);
        let time = json!(time_ms);
        let request = CallRequest { function, args, time_ms, timer, cross_shard: false, ..request };
        let mut response = self.call(request)?;
        if let Some(fault) = response["fault"].as_str() {
            response["fault"] = format!("timer {name} failed: {fault}").into();
        }
        response["time_ms"] = time;
        Ok(response)
    }

    fn call(&self, mut request: CallRequest) -> Result<Json, Error> {
        let name = &request.function;
        let signature = self.manifest.functions.iter().find(|function| function.name == *name);
        let signature = signature.ok_or_else(|| format!("the component has no function {name}"))?;
        let args = arguments(signature, &request.args)?;
        let timer = request.timer.take();
        let key = timer.as_ref().map(|it| it.name.clone()).or(declared_key(signature, &args)?);
        let model = load(&self.manifest, &request.records)?;
        let before = Revision::new(request.revision.parse()?);
        let caller = unhex(&request.caller)?.try_into().map_err(|_| "caller must be 32 bytes")?;
        let mut roles = request.roles.clone();
        roles.sort();
        roles.dedup();
        let principal = request.principal.clone().map(|name| CallerPrincipal { name, roles });
        let input = CallInput {
            component: self.manifest.component,
            function: name,
            args: &args,
            key: key.as_ref().map_or(&[], Key::as_bytes),
            cross_shard: request.cross_shard,
            shard: Some(ShardId::new(0)),
            router: ShardRouter::new(1)?,
            revision: Some(before.next()),
            time: Timestamp::new(request.time_ms.parse()?),
            seed: request.seed.parse()?,
            caller: Caller::new(caller),
            principal: principal.as_ref(),
            profile: ProfileId::new(PROFILE_VERSION),
            fuel_limit: self.fuel_limit.map(Fuel::new),
            quantum: None,
        };
        let view = RuleCheck::new(&model);
        key.iter().for_each(|key| view.record_key(key.as_bytes()));
        let mut called = self.functions.call(&view, &input)?;
        if called.is_on_wrong_path() {
            called =
                self.functions.call(&view, &CallInput { shard: None, revision: None, ..input })?;
        }
        called.writes.iter().for_each(|write| view.record_write(write.key()));
        let log = called.take_lines();
        let broken_rule = view.tag_fault().filter(|_| !called.observed.cross_shard);
        let (result, fault) = ending(signature, &called.end, &log, broken_rule, timer.is_some())?;
        let CallResult { fuel, mut writes, .. } = called;
        if fault.is_some() {
            writes.clear();
        }
        self.calls.lock().push(TestCall {
            function: name.clone(),
            args: wave::print_encoded(&args).chars().take(ARGUMENTS_SHOWN_MAX).collect(),
            fuel: fault.is_none().then_some(fuel.get()),
        });
        let mut writes = deadlines::store(writes, input.time.get(), before.next())?;
        let done = timer.and_then(|mut timer| timer.writes.pop());
        writes.extend(done.filter(|done| writes.iter().all(|write| write.key() != done.key())));
        let revision = if writes.is_empty() { before } else { before.next() };
        let (written, deleted) = changes(&model, writes, revision)?;
        Ok(json!({
            "result": result, "fault": fault, "fuel": fuel.get(), "log": log,
            "revision": revision.get().to_string(), "written": written, "deleted": deleted,
        }))
    }
}

/// A view that records a call's reads in order to enforce the rule that a call may access only one
/// tag when it has no routing key.
struct RuleCheck<'a> {
    model: &'a Model,
    /// The first key accessed under each tag. At most two tags are recorded.
    keys: RefCell<Vec<Vec<u8>>>,
    /// The first scanned range that was not limited to a single tag.
    wide: OnceCell<KeyRange>,
}

impl<'a> RuleCheck<'a> {
    fn new(model: &'a Model) -> Self {
        let (keys, wide) = Default::default();
        Self { model, keys, wide }
    }

    fn record_write(&self, key: &Key) {
        self.record_key(TimerId::of(key).as_ref().map_or(key, |id| &id.name).as_bytes());
    }

    fn record_key(&self, key: &[u8]) {
        let mut keys = self.keys.borrow_mut();
        if keys.len() < 2 && !is_shared_key(key) && keys.iter().all(|first| tag(first) != tag(key))
        {
            keys.push(key.to_vec());
        }
    }

    fn tag_fault(&self) -> Option<String> {
        if let Some(range) = self.wide.get() {
            return Some(format!(
                "scan of {range:?} may include keys with a different tag; start the range with a \
                 complete {{tag}}, or use a cross-shard call"
            ));
        }
        let [first, other] = &self.keys.borrow()[..] else { return None };
        Some(format!(
            "key {} has a different tag from {}, so they may be on different shards; use the \
             same {{tag}} for both, or use a cross-shard call",
            escape(other),
            escape(first)
        ))
    }
}

impl View for RuleCheck<'_> {
    fn get(&self, key: &Key) -> Result<Option<Record>, HostError> {
        self.record_key(key.as_bytes());
        self.model.get(key)
    }

    fn scan(
        &self,
        range: &KeyRange,
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], Record) -> bool,
    ) -> Result<(), HostError> {
        if range_tag(range).is_some() {
            self.record_key(&range.start);
        } else {
            self.wide.get_or_init(|| range.clone());
        }
        self.model.scan(range, reverse, visit)
    }

    fn components(&self) -> &dyn Components {
        self.model.components()
    }
}

fn arguments(signature: &FunctionSignature, args: &[Json]) -> Result<Bytes, Error> {
    if args.len() != signature.params.len() {
        return Err(format!("wrong number of arguments ({}) for {signature}", args.len()).into());
    }
    let args = signature.params.iter().zip(args).map(|(param, arg)| {
        from_json(&param.ty, arg).map_err(|error| format!("argument {}: {error}", param.name))
    });
    Ok(encode_vals(&args.collect::<Result<Vec<_>, _>>()?)?)
}

/// Returns the routing key that a client would derive, if the function declares a tag.
fn declared_key(signature: &FunctionSignature, args: &Bytes) -> Result<Option<Key>, Error> {
    let Some(name) = signature.tag_name() else { return Ok(None) };
    let key = signature.routing.key(&signature.name, &decode_vals(args)?);
    Ok(Some(key.ok_or(format!("the tag {name} must be non-empty, fit in a key, and have no }}"))?))
}

/// Returns a call's result or its fault. A timer has no caller, so its error counts as a fault.
fn ending(
    signature: &FunctionSignature,
    end: &CallEnd,
    log: &[String],
    broken_rule: Option<String>,
    is_timer: bool,
) -> Result<(Json, Option<String>), Error> {
    Ok(match (broken_rule, end) {
        (_, CallEnd::Refused(refusal)) => return Err(refusal.to_string().into()),
        (Some(fault), _) => (Json::Null, Some(fault)),
        (None, CallEnd::Faulted(fault)) => (Json::Null, Some(fault.explained(log))),
        (None, CallEnd::Aborted(bytes)) if is_timer => {
            (Json::Null, Some(format!("returned the error {}", wave::print_encoded(bytes))))
        }
        (None, CallEnd::Returned(bytes)) => (result(signature, "ok", bytes)?, None),
        (None, CallEnd::Aborted(bytes)) => (result(signature, "err", bytes)?, None),
    })
}

/// Reconstructs a function's full return value by restoring the outer `ok` or `err` that the
/// runtime removed.
fn result(signature: &FunctionSignature, outer: &str, bytes: &Bytes) -> Result<Json, Error> {
    let val = decode_vals(bytes)?.pop();
    Ok(match signature.result {
        Some(Type::Result(..)) => case(outer, val.as_ref()),
        _ => val.as_ref().map_or(Json::Null, to_json),
    })
}

/// Builds a shard with the harness's records, on which the component's tables are registered.
fn load(manifest: &Manifest, records: &[WireRecord]) -> Result<Model, Error> {
    let mut model = Model::new();
    for schema in &manifest.tables {
        let table = Descriptor::new(&Schema::parse(schema.as_bytes())?, 1);
        let value = Value::new(table.encode())?;
        let record = Record::written(None, value, Revision::default(), LeaseId::NONE);
        model.set(&descriptor_key(&table.name, ShardId::new(0))?, record);
    }
    for wire in records {
        let record = Record {
            value: Value::new(unhex(&wire.value)?)?,
            version: Version::new(wire.version.parse()?),
            create_revision: Revision::new(wire.create_revision.parse()?),
            mod_revision: Revision::new(wire.mod_revision.parse()?),
            lease: LeaseId::NONE,
        };
        model.set(&Key::new(unhex(&wire.key)?)?, record);
    }
    Ok(model)
}

/// Returns the records that a call wrote, and the keys that it deleted.
fn changes(
    model: &Model,
    writes: Vec<WriteOp>,
    revision: Revision,
) -> Result<(Vec<Json>, Vec<Json>), Error> {
    let mut written = vec![];
    let mut deleted = vec![];
    for write in writes {
        match write {
            WriteOp::Set { key, value, .. } => {
                let new =
                    Record::written(model.get(&key)?.as_ref(), value, revision, LeaseId::NONE);
                written.push(json!({
                    "key": hex(key.as_bytes()),
                    "value": hex(new.value.as_bytes()),
                    "version": new.version.get().to_string(),
                    "create_revision": new.create_revision.get().to_string(),
                    "mod_revision": new.mod_revision.get().to_string(),
                }));
            }
            WriteOp::Delete { key } => deleted.push(hex(key.as_bytes())),
            other => {
                return Err(format!("unexpected write operation from a function: {other:?}").into());
            }
        }
    }
    Ok((written, deleted))
}
