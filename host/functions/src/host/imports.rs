//! The functions of `aspen:function`, as the guest calls them.
//!
//! Guarantees that fuel is charged before work is done: a base cost per call plus a cost per byte
//! transferred. Keep in sync with `wit/aspen.wit`, which defines each function.

use aspen_core::access::is_global_entry;
use aspen_core::function::GuestFault;
use aspen_core::ids::{ComponentRef, Timestamp};
use aspen_core::key::{Key, KeyRange, Value};
use aspen_core::limits::{LEASE_TTL_MS_MAX, SCAN_ENTRIES_MAX};
use aspen_core::placement::is_table_key;
use aspen_core::refusal::Refusal;
use aspen_core::state::{FirstRun, NewTimer, Timer, TimerId};
use aspen_core::transaction::WriteOp;
use aspen_core::view::{Record, View};
use bytes::Bytes;
use wasmtime::component::{ComponentType, Linker, Lower, WasmList, WasmStr};
use wasmtime::{Engine, StoreContextMut};

use super::call_data::CallData;
use super::call_stop::CallStop;
use super::timer_call::metered_call;
use super::{scan, tables};
use crate::interface::{CONTEXT, STORE, TABLES, TIMERS, TYPES};
use crate::profile::limits::GET_MANY_KEYS_MAX;
use crate::profile::prices::{
    BYTE_FUEL, HOST_CALL_FUEL, SCAN_ENTRY_FUEL, SCAN_FUEL, TIMER_FUEL, VALUE_FUEL,
};

/// Returns a linker with all of these functions.
pub(crate) fn linker(engine: &Engine) -> wasmtime::Result<Linker<CallData>> {
    let mut linker = Linker::new(engine);
    let mut store = linker.instance(STORE)?;
    store.func_wrap("get", get)?;
    store.func_wrap("get-value", get_value)?;
    store.func_wrap("get-many", get_many)?;
    store.func_wrap("exists", exists)?;
    store.func_wrap("scan", scan)?;
    store.func_wrap("put", put)?;
    store.func_wrap("delete", delete)?;
    store.func_wrap("expire", expire)?;
    let mut timers = linker.instance(TIMERS)?;
    timers.func_wrap("set", set_timer)?;
    timers.func_wrap("cancel", cancel_timer)?;
    linker.instance(TABLES)?.func_wrap("execute", tables::execute)?;
    let mut context = linker.instance(CONTEXT)?;
    context.func_wrap("revision", |mut ctx: Ctx<'_>, (): ()| {
        charge(&mut ctx, HOST_CALL_FUEL, 8)?;
        let revision = ctx.data_mut().revision()?;
        Ok((revision.get(),))
    })?;
    context.func_wrap("time-ms", |mut ctx: Ctx<'_>, (): ()| {
        charge(&mut ctx, HOST_CALL_FUEL, 8)?;
        ctx.data_mut().observed.time = true;
        Ok((ctx.data().time_ms,))
    })?;
    context.func_wrap("seed", |mut ctx: Ctx<'_>, (): ()| {
        charge(&mut ctx, HOST_CALL_FUEL, 8)?;
        Ok((ctx.data().seed,))
    })?;
    context.func_wrap("caller", |mut ctx: Ctx<'_>, (): ()| {
        charge(&mut ctx, HOST_CALL_FUEL, 32)?;
        ctx.data_mut().observed.caller = true;
        Ok((ctx.data().caller.as_bytes().to_vec(),))
    })?;
    context.func_wrap("principal", principal)?;
    context.func_wrap("roles", roles)?;
    context.func_wrap("log", log)?;
    linker.instance(TYPES)?;
    Ok(linker)
}

type Ctx<'a> = StoreContextMut<'a, CallData>;

#[derive(ComponentType, Lower)]
#[component(record)]
struct Versioned {
    value: Vec<u8>,
    version: u64,
    #[component(name = "create-revision")]
    create_revision: u64,
    #[component(name = "mod-revision")]
    mod_revision: u64,
}

#[derive(ComponentType, Lower)]
#[component(record)]
struct Item {
    key: Vec<u8>,
    item: Versioned,
}

#[derive(ComponentType, Lower)]
#[component(record)]
struct Page {
    entries: Vec<Item>,
    more: bool,
}

impl From<Record> for Versioned {
    fn from(record: Record) -> Versioned {
        Versioned {
            value: record.value.as_bytes().to_vec(),
            version: record.version.get(),
            create_revision: record.create_revision.get(),
            mod_revision: record.mod_revision.get(),
        }
    }
}

/// Deducts `fuel`, plus the cost of copying `bytes` bytes, from the call's remaining fuel.
fn charge(ctx: &mut Ctx<'_>, fuel: u64, bytes: usize) -> wasmtime::Result<()> {
    let price = fuel + BYTE_FUEL * bytes as u64;
    match ctx.get_fuel()?.checked_sub(price) {
        Some(left) => leave_fuel(ctx, left),
        None => Err(CallStop::from(GuestFault::OutOfFuel).into()),
    }
}

/// Sets the fuel that remains after a host function has charged for its work.
pub(super) fn leave_fuel(ctx: &mut Ctx<'_>, left: u64) -> wasmtime::Result<()> {
    let charged = ctx.get_fuel()? - left;
    ctx.data_mut().host_fuel += charged;
    ctx.set_fuel(left)
}

/// Charges fuel for a host call that takes this key, and returns the key if the guest may access
/// it.
fn key(ctx: &mut Ctx<'_>, key: &WasmList<u8>) -> wasmtime::Result<Key> {
    charge(ctx, HOST_CALL_FUEL, key.len())?;
    // A key scope of one tag lets the host maintain these entries, which describe all tags.
    if is_global_entry(key.as_le_slice(&*ctx)) {
        return Err(CallStop::from(GuestFault::TableKey).into());
    }
    Ok(ctx.data().key(key.as_le_slice(&*ctx))?)
}

/// Like [`key`], for a write. Only `tables.rs` may write the keys of tables.
fn writable_key(ctx: &mut Ctx<'_>, name: &WasmList<u8>) -> wasmtime::Result<Key> {
    if is_table_key(name.as_le_slice(&*ctx)) {
        return Err(CallStop::from(GuestFault::TableKey).into());
    }
    key(ctx, name)
}

fn read(ctx: &mut Ctx<'_>, key: &Key) -> wasmtime::Result<Option<Versioned>> {
    ctx.data_mut().expose_revisions()?;
    let host = ctx.data();
    let found = host.overlay.get(&host.view(), key).map_err(CallStop::from)?;
    charge(ctx, 0, found.as_ref().map_or(0, |record| record.value.as_bytes().len()))?;
    Ok(found.map(Versioned::from))
}

fn get(mut ctx: Ctx<'_>, (name,): (WasmList<u8>,)) -> wasmtime::Result<(Option<Versioned>,)> {
    let key = key(&mut ctx, &name)?;
    Ok((read(&mut ctx, &key)?,))
}

fn get_value(mut ctx: Ctx<'_>, (name,): (WasmList<u8>,)) -> wasmtime::Result<(Option<Vec<u8>>,)> {
    let key = key(&mut ctx, &name)?;
    let host = ctx.data();
    let found = host.overlay.value(&host.view(), &key).map_err(CallStop::from)?;
    charge(&mut ctx, 0, found.as_ref().map_or(0, |value| value.as_bytes().len()))?;
    Ok((found.map(|value| value.as_bytes().to_vec()),))
}

fn get_many(
    mut ctx: Ctx<'_>,
    (names,): (WasmList<WasmList<u8>>,),
) -> wasmtime::Result<(Vec<Option<Versioned>>,)> {
    // Charge the base cost of the host call. Each key then costs the same as an individual `get`.
    charge(&mut ctx, HOST_CALL_FUEL, 0)?;
    if names.len() > GET_MANY_KEYS_MAX {
        let cause = format!("get-many has {} keys; the limit is {GET_MANY_KEYS_MAX}", names.len());
        return Err(CallStop::Length(cause).into());
    }
    let mut keys = Vec::with_capacity(names.len());
    for at in 0..names.len() {
        let Some(name) = names.get(&mut ctx, at) else { break };
        keys.push(key(&mut ctx, &name?)?);
    }
    ctx.data().view().prefetch(&keys).map_err(CallStop::from)?;
    Ok((keys.iter().map(|key| read(&mut ctx, key)).collect::<wasmtime::Result<_>>()?,))
}

fn exists(mut ctx: Ctx<'_>, (name,): (WasmList<u8>,)) -> wasmtime::Result<(bool,)> {
    let key = key(&mut ctx, &name)?;
    let host = ctx.data();
    let found = host.overlay.get(&host.view(), &key).map_err(CallStop::from)?;
    Ok((found.is_some(),))
}

type ScanArgs = (WasmList<u8>, Option<WasmList<u8>>, bool, u32);

fn scan(mut ctx: Ctx<'_>, args: ScanArgs) -> wasmtime::Result<(Page,)> {
    let (start, end, reverse, limit) = args;
    let bytes = start.len() + end.as_ref().map_or(0, WasmList::len);
    charge(&mut ctx, SCAN_FUEL, bytes)?;
    let copy = |list: &WasmList<u8>| Bytes::copy_from_slice(list.as_le_slice(&ctx));
    let range = KeyRange { start: copy(&start), end: end.as_ref().map(copy) }.without_internal();
    ctx.data_mut().expose_revisions()?;
    ctx.data().check_range(&range)?;
    let limit = SCAN_ENTRIES_MAX.min(limit as usize);
    let mut left = ctx.get_fuel()?;
    let mut pay = |bytes: usize| {
        let price = SCAN_ENTRY_FUEL + BYTE_FUEL * bytes as u64;
        left = left.checked_sub(price).ok_or(GuestFault::OutOfFuel)?;
        Ok(())
    };
    let host = ctx.data();
    let page = scan::scan(&host.overlay, &host.view(), &range, reverse, limit, &mut pay)?;
    leave_fuel(&mut ctx, left)?;
    let item = |(key, record): (Vec<u8>, Record)| Item { key, item: record.into() };
    Ok((Page { entries: page.items.into_iter().map(item).collect(), more: page.more },))
}

fn put(mut ctx: Ctx<'_>, (name, value): (WasmList<u8>, WasmList<u8>)) -> wasmtime::Result<()> {
    charge(&mut ctx, 0, value.len())?;
    let key = writable_key(&mut ctx, &name)?;
    let value = Value::new(value.as_le_slice(&ctx));
    let value = value.map_err(|error| CallStop::Length(format!("{key}: {error}")))?;
    Ok(ctx.data_mut().overlay.put(key, value)?)
}

fn delete(mut ctx: Ctx<'_>, (name,): (WasmList<u8>,)) -> wasmtime::Result<(bool,)> {
    let key = writable_key(&mut ctx, &name)?;
    let (view, overlay) = ctx.data_mut().parts();
    Ok((overlay.delete(&view, key)?,))
}

fn expire(mut ctx: Ctx<'_>, (name, ttl_ms): (WasmList<u8>, u64)) -> wasmtime::Result<(bool,)> {
    let key = writable_key(&mut ctx, &name)?;
    if !(1..=LEASE_TTL_MS_MAX).contains(&ttl_ms) {
        return Err(invalid(Refusal::TtlOutOfRange { ttl_ms }).into());
    }
    let host = ctx.data();
    let found = host.overlay.get(&host.view(), &key).map_err(CallStop::from)?;
    let Some(Record { value, .. }) = found else { return Ok((false,)) };
    charge(&mut ctx, 0, value.as_bytes().len())?;
    ctx.data_mut().overlay.put_with_ttl(key, value, ttl_ms)?;
    Ok((true,))
}

type TimerArgs = (WasmList<u8>, u64, Option<u64>, WasmStr, WasmList<u8>);

/// Writes a timer for this component's hash. Apply assigns it to the alias that was called.
fn set_timer(mut ctx: Ctx<'_>, args: TimerArgs) -> wasmtime::Result<()> {
    let (name, at_ms, every_ms, function, args) = args;
    charge(&mut ctx, TIMER_FUEL, name.len() + args.len())?;
    let host = ctx.data();
    let mut fuel = ctx.get_fuel()?;
    let name = host.key(name.as_le_slice(&ctx))?;
    let function = function.to_str(&ctx)?;
    let call = metered_call(&host.manifest, name, &function, args.as_le_slice(&ctx), &mut fuel)?;
    let parameters = host.manifest.function(&call.function).map(|it| it.parameters_hash());
    let new = NewTimer { call, first: FirstRun::At(Timestamp::new(at_ms)), every_ms };
    let timer = Timer::new(new, host.caller, Timestamp::new(host.time_ms)).map_err(invalid)?;
    if let WriteOp::Set { key, value, .. } = (Timer { parameters, ..timer }).to_write() {
        ctx.data_mut().overlay.put(key, value)?;
    }
    leave_fuel(&mut ctx, fuel)
}

fn cancel_timer(mut ctx: Ctx<'_>, (name,): (WasmList<u8>,)) -> wasmtime::Result<()> {
    charge(&mut ctx, TIMER_FUEL, name.len())?;
    let component = ComponentRef::Hash(ctx.data().manifest.component);
    let id = TimerId { component, name: ctx.data().key(name.as_le_slice(&ctx))? };
    Ok(ctx.data_mut().overlay.write(id.key().map_err(invalid)?, None)?)
}

fn invalid(refusal: Refusal) -> CallStop {
    CallStop::Timer(refusal.to_string())
}

fn principal(mut ctx: Ctx<'_>, (): ()) -> wasmtime::Result<(Option<String>,)> {
    ctx.data_mut().observed.caller = true;
    let name = ctx.data().principal.as_ref().map(|principal| principal.name.to_string());
    charge(&mut ctx, HOST_CALL_FUEL, name.as_ref().map_or(0, String::len))?;
    Ok((name,))
}

fn roles(mut ctx: Ctx<'_>, (): ()) -> wasmtime::Result<(Vec<String>,)> {
    ctx.data_mut().observed.caller = true;
    let roles = ctx.data().principal.iter().flat_map(|principal| &principal.roles);
    let roles: Vec<String> = roles.map(ToString::to_string).collect();
    let fuel = HOST_CALL_FUEL + VALUE_FUEL * roles.len() as u64;
    charge(&mut ctx, fuel, roles.iter().map(String::len).sum())?;
    Ok((roles,))
}

fn log(mut ctx: Ctx<'_>, (line,): (WasmStr,)) -> wasmtime::Result<()> {
    charge(&mut ctx, HOST_CALL_FUEL, 0)?;
    // The line's length is known only after decoding, so this is the only cost that is charged
    // after the work is done.
    let line = line.to_str(&ctx)?.into_owned();
    charge(&mut ctx, 0, line.len())?;
    ctx.data_mut().log(&line);
    Ok(())
}
