//! `aspen:function/tables`: runs the operations of `aspen-tables` on a call's view and writes.
//!
//! Guarantees that tables are subject to the same shard checks, key scopes, locks and write limits
//! as plain keys, and that values are charged before they are decoded.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use aspen_core::function::GuestFault;
use aspen_core::ids::ShardId;
use aspen_core::key::{Key, KeyRange, Value};
use aspen_core::limits::{KEY_BYTES_MAX, SCAN_ENTRIES_MAX, VALUE_BYTES_MAX};
use aspen_core::placement::{copy_shard, copy_tag, descriptor_key};
use aspen_core::view::Record;
use aspen_tables::descriptor::{Descriptor, unregistered};
use aspen_tables::guest::{self, Operation};
use aspen_tables::layout::{self, Cell};
use aspen_tables::limits::{PAGE_ROWS_MAX, ROW_BYTES_MAX, ROW_KEY_BYTES_MAX};
use aspen_tables::store::{CallStore, Counted, Page, Store};
use aspen_tables::{Constraint, TableErrorKind};
use wasmtime::StoreContextMut;
use wasmtime::component::{ComponentType, Lift, Lower, WasmList, WasmStr};

use super::call_data::CallData;
use super::call_stop::CallStop;
use super::declared_table::DeclaredTable;
use super::imports::leave_fuel;
use super::scan::{visit, visit_keys};
use crate::profile::prices::{
    BYTE_FUEL, COUNTED_KEY_FUEL, HOST_CALL_FUEL, SCAN_ENTRY_FUEL, SCAN_FUEL, SCHEMA_BYTE_FUEL,
    TABLE_FIELD_FUEL, TABLE_VALUE_FUEL,
};

const _: () = assert!(ROW_KEY_BYTES_MAX == KEY_BYTES_MAX && PAGE_ROWS_MAX == SCAN_ENTRIES_MAX);
const _: () = assert!(ROW_BYTES_MAX <= VALUE_BYTES_MAX);

macro_rules! operations {
    ($($variant:ident = $name:literal),+) => {
        #[derive(Clone, Copy, ComponentType, Lift)]
        #[component(enum)]
        #[repr(u8)]
        #[allow(dead_code, reason = "wasmtime creates the variants from their numbers")]
        pub(super) enum GuestOperation {
            $(#[component(name = $name)] $variant),+
        }

        const OPERATIONS: &[Operation] = &[$(Operation::$variant),+];
    };
}

operations!(
    Get = "get",
    Insert = "insert",
    Update = "update",
    Upsert = "upsert",
    Delete = "delete",
    Scan = "scan",
    Total = "total",
    NextId = "next-id",
    GetMany = "get-many",
    Count = "count",
    Groups = "groups",
    DeleteMany = "delete-many",
    Patch = "patch"
);

#[derive(ComponentType, Lower)]
#[component(variant)]
pub(super) enum GuestError {
    #[component(name = "invalid")]
    Invalid(String),
    #[component(name = "duplicate")]
    Duplicate(GuestViolation),
    #[component(name = "not-found")]
    NotFound(String),
}

#[derive(ComponentType, Lower)]
#[component(record)]
pub(super) struct GuestViolation {
    message: String,
    index: Option<String>,
    fields: Vec<String>,
}

pub(super) fn execute(
    mut ctx: StoreContextMut<'_, CallData>,
    (name, operation, input): (WasmStr, GuestOperation, WasmList<u8>),
) -> wasmtime::Result<(Result<Vec<u8>, GuestError>,)> {
    let mut fuel = Meter(ctx.get_fuel()?);
    fuel.charge(HOST_CALL_FUEL, input.len())?;
    let name = name.to_str(&ctx)?;
    let tables = ctx.data().tables.clone().unwrap_or_default();
    let Some(position) = tables.iter().position(|table| table.schema.name == name) else {
        let message = format!("the component does not declare table {name:.64}");
        return Err(CallStop::Table(TableErrorKind::Schema.error(message)).into());
    };
    let table = &tables[position];
    let input = input.as_le_slice(&ctx).to_vec();
    let mut scans = std::mem::take(&mut ctx.data_mut().scans);
    let mut store = Access { call: ctx.data_mut(), fuel: &mut fuel, table, position };
    let result = guest::execute(
        &mut store,
        &mut scans,
        &table.schema,
        OPERATIONS[operation as usize],
        &input,
    );
    ctx.data_mut().scans = scans;
    let result = deliver(result, &mut fuel);
    leave_fuel(&mut ctx, fuel.0)?;
    Ok((result?,))
}

/// Charges for a result, and separates the errors that the guest may handle from the others.
fn deliver(
    result: Result<Vec<u8>, CallStop>,
    fuel: &mut Meter,
) -> Result<Result<Vec<u8>, GuestError>, CallStop> {
    match result {
        Ok(output) => fuel.charge(0, output.len()).map(|()| Ok(output)),
        Err(CallStop::Table(error)) => {
            let message = error.to_string();
            // A message may quote a type, which is as slow to format as to parse.
            let price = SCHEMA_BYTE_FUEL * message.len() as u64;
            let rejection = match (error.kind(), error.constraint().cloned()) {
                (TableErrorKind::Invalid, _) => GuestError::Invalid(message),
                (TableErrorKind::NotFound, _) => GuestError::NotFound(message),
                (_, Some(Constraint { index, fields })) => {
                    GuestError::Duplicate(GuestViolation { message, index, fields })
                }
                _ => return Err(error.into()),
            };
            fuel.charge(price, 0).map(|()| Err(rejection))
        }
        Err(stop) => Err(stop),
    }
}

/// The call's remaining fuel.
struct Meter(u64);

impl Meter {
    fn charge(&mut self, fuel: u64, bytes: usize) -> Result<(), CallStop> {
        self.0 =
            self.0.checked_sub(fuel + BYTE_FUEL * bytes as u64).ok_or(GuestFault::OutOfFuel)?;
        Ok(())
    }
}

/// One operation's access to a table.
struct Access<'a> {
    call: &'a mut CallData,
    fuel: &'a mut Meter,
    table: &'a DeclaredTable,
    position: usize,
}

impl Access<'_> {
    /// Returns the shard whose descriptor governs `key`. In apply, accessing a key of another shard
    /// stops the call anyway.
    fn shard(&self, key: &[u8]) -> ShardId {
        self.call.shard.unwrap_or_else(|| self.call.router.shard(key))
    }

    fn descriptor_key(&self, shard: ShardId) -> Result<Key, CallStop> {
        descriptor_key(&self.table.schema.name, shard)
            .map_err(|it| CallStop::Length(it.to_string()))
    }

    /// Returns the keys of the descriptors on these shards that the call has not read yet.
    fn unread_descriptors(
        &self,
        shards: impl Iterator<Item = ShardId>,
    ) -> Result<Vec<Key>, CallStop> {
        let mut unread = BTreeSet::from_iter(shards);
        for ((position, shard), _) in &self.call.descriptors {
            if *position == self.position {
                unread.remove(shard);
            }
        }
        unread.into_iter().map(|shard| self.descriptor_key(shard)).collect()
    }

    fn read_descriptor(&mut self, shard: ShardId) -> Result<Arc<Descriptor>, CallStop> {
        let id = (self.position, shard);
        if let Some((_, descriptor)) = self.call.descriptors.iter().find(|(it, _)| *it == id) {
            return Ok(descriptor.clone());
        }
        let stored = self.call.view().inner.get(&self.descriptor_key(shard)?)?;
        let stored = stored.ok_or_else(|| unregistered(&self.table.schema.name))?.value;
        // Fuel must not depend on the number of shards.
        if self.call.descriptors.iter().all(|((position, _), _)| *position != self.position) {
            self.fuel.charge(SCHEMA_BYTE_FUEL * stored.as_bytes().len() as u64, 0)?;
        }
        let descriptor = self.table.admit(stored)?;
        self.call.descriptors.push((id, descriptor.clone()));
        Ok(descriptor)
    }
}

impl Store for Access<'_> {
    type Error = CallStop;
    const CELL: Cell = Cell::Calls;

    fn get(&mut self, key: &[u8]) -> Result<Option<Vec<u8>>, CallStop> {
        self.fuel.charge(HOST_CALL_FUEL, key.len())?;
        let value = self.call.overlay.value(&self.call.view(), &self.call.key(key)?)?;
        let Some(value) = value.as_ref().map(Value::as_bytes) else { return Ok(None) };
        self.fuel.charge(0, value.len()).map(|()| Some(value.to_vec()))
    }

    fn write(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), CallStop> {
        self.fuel.charge(HOST_CALL_FUEL, key.len() + value.map_or(0, <[u8]>::len))?;
        // Only a coordinator can write the other copies of a replicated table.
        let CallData { shard, router, .. } = &*self.call;
        if shard.is_some() && router.only().is_none() && copy_shard(router, key).is_some() {
            return Err(CallStop::WrongPath);
        }
        let key = self.call.key(key)?;
        let (view, overlay) = self.call.parts();
        match value.map(Value::new) {
            Some(value) => overlay.put(key, value.map_err(|it| CallStop::Length(it.to_string()))?),
            None => overlay.delete(&view, key).map(drop),
        }
    }

    fn prefetch<'a>(&mut self, keys: impl Iterator<Item = &'a [u8]>) -> Result<(), CallStop> {
        if !self.is_distributed() {
            return Ok(());
        }
        // An invalid key stops the call when it is read, as it does in apply.
        let mut all: Vec<Key> = keys.filter_map(|key| self.call.key(key).ok()).collect();
        all.extend(self.unread_descriptors(all.iter().map(|key| self.shard(key.as_bytes())))?);
        Ok(self.call.view().inner.prefetch(&all)?)
    }

    fn use_global_index(&mut self) -> Result<(), CallStop> {
        self.call.allow_cross_shard()
    }
}

impl CallStore for Access<'_> {
    fn descriptor(&mut self, key: &[u8]) -> Result<Arc<Descriptor>, CallStop> {
        let table = self.read_descriptor(self.shard(key))?;
        // This runs once per row.
        self.fuel.charge(TABLE_FIELD_FUEL * table.fields.len() as u64, 0).map(|()| table)
    }

    fn all_descriptors(&mut self) -> Result<Vec<Arc<Descriptor>>, CallStop> {
        // In apply, the scan that follows stops the call unless there is only one shard.
        let shards: Vec<ShardId> = match self.call.shard {
            Some(shard) => vec![shard],
            None => self.call.router.all().collect(),
        };
        if self.is_distributed() {
            self.call.view().inner.prefetch(&self.unread_descriptors(shards.iter().copied())?)?;
        }
        shards.into_iter().map(|shard| self.read_descriptor(shard)).collect()
    }

    fn is_distributed(&self) -> bool {
        self.call.view().inner.is_distributed()
    }

    fn prefetch_descriptors<'a>(
        &mut self,
        keys: impl Iterator<Item = &'a [u8]>,
    ) -> Result<(), CallStop> {
        if !self.is_distributed() {
            return Ok(());
        }
        let descriptors = self.unread_descriptors(keys.map(|key| self.shard(key)))?;
        Ok(self.call.view().inner.prefetch(&descriptors)?)
    }

    fn prefetch_ranges(
        &mut self,
        ranges: impl Iterator<Item = Range<Vec<u8>>>,
        reverse: bool,
    ) -> Result<(), CallStop> {
        // A call that is confined to its tag stops at the first range of another.
        if !self.is_distributed() || !self.call.may_cross_shards() {
            return Ok(());
        }
        let ranges: Vec<KeyRange> = ranges.map(KeyRange::from).collect();
        Ok(self.call.view().inner.prefetch_ranges(&ranges, reverse)?)
    }

    fn copy_tag(&self) -> &'static str {
        copy_tag(self.call.home)
    }

    fn charge(&mut self, values: usize) -> Result<(), CallStop> {
        self.fuel.charge(TABLE_VALUE_FUEL * values as u64, 0)
    }

    fn scan(
        &mut self,
        range: &Range<Vec<u8>>,
        reverse: bool,
        limit: usize,
    ) -> Result<Page, CallStop> {
        self.fuel.charge(SCAN_FUEL, range.start.len() + range.end.len())?;
        let range = KeyRange::from(&range.start..&range.end);
        self.call.check_range(&range)?;
        let mut pay = |bytes| self.fuel.charge(SCAN_ENTRY_FUEL, bytes);
        let mut page = Page::default();
        let mut add = |key: &[u8], record: Record| page.push(key, record.value.as_bytes());
        let view = &self.call.view();
        let more = visit(&self.call.overlay, view, &range, reverse, limit, &mut pay, &mut add)?;
        page.more = more;
        Ok(page)
    }

    fn count(
        &mut self,
        range: &Range<Vec<u8>>,
        reverse: bool,
        limit: usize,
    ) -> Result<Counted, CallStop> {
        self.fuel.charge(SCAN_FUEL, range.start.len() + range.end.len())?;
        let range = KeyRange::from(&range.start..&range.end);
        self.call.check_range(&range)?;
        let call = &*self.call;
        let mut pay = |bytes| {
            call.check_reads()?;
            self.fuel.charge(COUNTED_KEY_FUEL, bytes)
        };
        let mut counted = Counted::default();
        let mut add = |key: &[u8]| {
            counted.keys += 1;
            if counted.keys == limit {
                counted.last = Some(key.into());
            }
            counted.keys < limit
        };
        // A coordinator fetches and validates whole records. Unlike index entries, rows can be
        // large, so they must count toward the limits of such a call wherever it runs.
        let indexes = layout::prefix(&self.table.schema.name, layout::INDEXES);
        let reads_values = call.may_cross_shards() && !range.start.starts_with(&indexes);
        visit_keys(&call.overlay, &call.view(), &range, reverse, reads_values, &mut pay, &mut add)?;
        Ok(counted)
    }
}
