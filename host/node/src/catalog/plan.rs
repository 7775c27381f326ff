//! Plans the schema changes of a deployment, and checks them against its key scope.
//!
//! Out of scope: the rules of schema evolution (`aspen_tables::evolve`).

use aspen_core::access::{KeyAccess, Tenant, any_covers};
use aspen_core::function::Manifest;
use aspen_core::ids::Name;
use aspen_core::key::Pattern;
use aspen_core::placement::{TABLE_PREFIX, descriptor_key};
use aspen_core::state::{Catalog, KeyLimit};
use aspen_core::view::{HostError, View};
use aspen_tables::descriptor::{Descriptor, TableState};
use aspen_tables::evolve::{self, Change, Plan};
use aspen_tables::schema::Schema;

use crate::access::AccessControl;
use crate::catalog::context::CheckError;
use crate::replica::Replica;

/// The highest revision that a table may get from outside the catalog. Jobs can then increment it
/// without ever making the descriptor invalid.
pub const REVISION_MAX: u64 = u32::MAX as u64;

/// Returns the tables that a component declares.
pub fn schemas_of(manifest: &Manifest) -> Result<Vec<Schema>, CheckError> {
    manifest.tables.iter().map(|json| Ok(Schema::parse(json.as_bytes())?)).collect()
}

/// Returns what registering a declaration would change.
pub async fn plan_table(replica: &Replica, schema: &Schema) -> Result<Plan, CheckError> {
    let table = read_table(replica, &schema.name).await?;
    Ok(evolve::plan(table.as_ref(), schema)?)
}

/// Returns a table's descriptor, even if the table has been dropped.
pub async fn read_table(replica: &Replica, name: &str) -> Result<Option<Descriptor>, HostError> {
    let name = name.to_string();
    replica.reader.fetch(move |view, _| table_in(view, &name)).await
}

fn table_in(view: &dyn View, name: &str) -> Result<Option<Descriptor>, HostError> {
    let reading = "reading the catalog";
    if let Some(stored) = Catalog::table(view, name)? {
        let table = Descriptor::decode(name, stored.as_bytes());
        return table.map(Some).map_err(|error| HostError::new(reading, error));
    }

    // A dropped table leaves the catalog, but its key keeps the revision for a later table of the
    // same name. A forced write may have replaced that key.
    let key =
        descriptor_key(name, Catalog::SHARD).map_err(|error| HostError::new(reading, error))?;
    let Some(record) = view.get(&key)? else { return Ok(None) };
    let former = Descriptor::decode(name, record.value.as_bytes()).ok();
    let former = former.filter(|former| former.revision <= REVISION_MAX);
    Ok(former.map(|former| Descriptor { state: TableState::Dropped, target: None, ..former }))
}

/// Returns the keys that a component may access under an alias, or `None` if it may access all.
pub fn key_scope(
    access: &AccessControl,
    alias: &Name,
    deployer: Option<&Tenant>,
) -> Option<KeyLimit> {
    match (access.grants.read(|list| list.key_scope(alias)), deployer) {
        (Some(keys), _) => Some(KeyLimit { read: keys.clone(), write: keys }),
        (None, Some(Tenant { read, write, .. })) => {
            Some(KeyLimit { read: read.clone(), write: write.clone() })
        }
        (None, None) => None,
    }
}

/// Fails unless a key scope has all rows of a table whose schema the component changes. A migration
/// function reads and rewrites each of them, and an index or a field constrains each of them.
pub fn check_key_scope(
    alias: &Name,
    scope: Option<&KeyLimit>,
    table: &str,
) -> Result<(), CheckError> {
    let Some(KeyLimit { read, write }) = scope else { return Ok(()) };
    let rows = Pattern::of_name(&format!("{TABLE_PREFIX}{table}/row/")).to_prefix();
    if any_covers(read, &rows, KeyAccess::Read) && any_covers(write, &rows, KeyAccess::Write) {
        return Ok(());
    }
    Err(CheckError::objection(format!(
        "the component would change table {table}, which is outside the key scope of {alias}: \
         deploy the change under another alias, or add {TABLE_PREFIX}{table}/* to the scope with \
         `aspen auth scope`"
    )))
}

/// Returns the table that a plan changes, unless the plan creates it or changes nothing.
pub fn altered_table(plan: &Plan) -> Option<&str> {
    let target = plan.target.as_ref()?;
    (!plan.changes.contains(&Change::Create)).then_some(&target.name)
}
