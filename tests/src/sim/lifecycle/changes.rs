//! The operator's changes of the catalog and the access list, and the state that they start from.

use std::rc::Rc;
use std::time::Duration;

use aspen_client::{
    AccessChange, Caller, Client, ComponentHash, Error, ErrorKind, FirstRun, Name, QuotaLimit,
    Retention, Val,
};
use aspen_tables::schema::Schema;
use bytes::Bytes;
use futures::future::join_all;
use madsim::time::{Instant, sleep};

use super::applications::{APP, Application, PRINCIPAL, PROBE, ROLE, TICK};
use super::audit::{ALIAS, QUOTA, RETENTION, TENANT};
use super::flood::{PAGE, PAGE_BYTES};
use super::model::{COLD, Model};
use super::operator::{Operator, tenant_address};
use super::rows::COLD_ID_MIN;
use crate::sim::catalog::any_signatures;
use crate::tables::{ITEM, LABELED_INDEXES, component, labeled_schema};

/// How long a request that must succeed is repeated. It may have to wait for a job.
const INSIST_WAIT: Duration = Duration::from_secs(60);

impl Operator {
    /// Creates the state that the applications need, and the keys and rows that never change.
    pub async fn populate(&mut self) {
        let retention = format!("{:?}", Retention::default());
        self.model.restart_from([(RETENTION.into(), retention)].into());
        Box::pin(self.install_applications()).await;

        let client = &self.client.clone();
        let model = &self.model.clone();
        let bank = &self.components["bank"].clone();
        let application = &Application::new(client.clone(), model.clone(), self.trace.clone());
        let populate = async {
            let alias = Some(ComponentHash::of(bank).to_string());
            let upload = || client.functions().upload(APP, bank.clone());
            insist("an upload", || model.write(&[ALIAS], alias.clone(), upload())).await;
            insist("a quota", || set_quota(client, model, Some(100))).await;
            join_all((0..COLD).map(async |number| {
                let key = format!("key/cold/{number}");
                insist("a put", || application.put(&key)).await;
                let rows = application.rows();
                insist("an upsert", || rows.upsert(COLD_ID_MIN + number)).await;
            }))
            .await;
        };
        self.machines.during(populate).await;
    }

    /// Creates whatever the applications need and the cluster lacks. A recovery may have lost it.
    pub async fn install_applications(&mut self) {
        let client = &self.client.clone();
        let model = &self.model.clone();
        let probe = &self.components["probe"].clone();
        let table = &table_component(self.is_replicated, 1, &LABELED_INDEXES);
        let install = async {
            let aliases = insist("listing aliases", || client.functions().list()).await;
            for (alias, component) in [(PROBE, probe), (ITEM, table)] {
                if !aliases.iter().any(|listed| listed.name.as_str() == alias) {
                    insist("an upload", || client.functions().upload(alias, component.clone()))
                        .await;
                }
            }
            insist("a put", || client.put(PAGE, vec![0; PAGE_BYTES])).await;

            let args = [Val::String("log".into()), Val::String(TICK.into())];
            let every = Some(Duration::from_secs(1));
            let timers = client.timers();
            insist("a timer", || timers.set(PROBE, TICK, "run", &args, FirstRun::After(0), every))
                .await;
            insist("a role", || set_role(client, model, "write")).await;
            insist("a principal", || add_tenant(client, model, None)).await;
        };
        self.machines.during(install).await;
    }

    pub fn migrate(&mut self, variant: u8) {
        let replicated = self.is_replicated;
        self.request("migrate", async move |client| {
            let version = client.tables().describe(ITEM).await?.version + 1;
            let indexes = &LABELED_INDEXES[usize::from(variant) % LABELED_INDEXES.len()..];
            let next = table_component(replicated, version, indexes);
            client.functions().upload(ITEM, next).await
        });
    }

    pub fn change_indexes(&mut self, variant: u8) {
        let replicated = self.is_replicated;
        self.request("change indexes", async move |client| {
            let table = client.tables().describe(ITEM).await?;
            let count = table.indexes.len();
            if count == LABELED_INDEXES.len() || (variant % 4 == 0 && count > 0) {
                let name = &table.indexes[usize::from(variant) % count].index.name;
                let kept =
                    Vec::from_iter(LABELED_INDEXES.into_iter().filter(|other| other != name));
                let next = table_component(replicated, table.version, &kept);
                client.functions().upload(ITEM, next).await?;
                return client.tables().drop_index(ITEM, name).await;
            }
            let next = table_component(replicated, table.version, &LABELED_INDEXES);
            client.functions().upload(ITEM, next).await.map(drop)
        });
    }

    pub fn cancel_job(&mut self) {
        self.request("cancel the job", async |client| match client.tables().jobs().await?.pop() {
            Some(job) => client.tables().cancel(job.id).await,
            None => Ok(()),
        });
    }

    pub fn deploy(&mut self, variant: u8) {
        let model = self.model.clone();
        let bytes = self.components[["bank", "purchases"][usize::from(variant % 2)]].clone();
        let probe = self.components["probe"].clone();
        self.request(format!("deploy {}", variant / 2 % 8), async move |client| {
            let functions = client.functions().allowing(any_signatures());
            let hash = ComponentHash::of(&bytes);
            let value = Some(hash.to_string());
            match variant / 2 % 8 {
                0 | 1 => model.write(&[ALIAS], value, functions.upload(APP, bytes)).await.map(drop),
                2 | 3 => model.write(&[ALIAS], value, functions.rollback(APP, hash)).await,
                4 => model.write(&[ALIAS], None, functions.remove_alias(APP)).await.map(drop),
                5 => {
                    functions.canary(APP, Some((hash, 50))).await?;
                    sleep(Duration::from_secs(1)).await;
                    functions.canary(APP, None).await
                }
                6 => functions.set_fuel_limit(APP, Some(1_000_000 + u64::from(variant))).await,
                _ => {
                    // No application writes this component's table.
                    client.tables().drop_table("note").await?;
                    functions.upload(PROBE, probe).await.map(drop)
                }
            }
        });
    }

    pub fn set_quota(&mut self, variant: u8) {
        let model = self.model.clone();
        let keys = [None, Some(5), Some(100)][usize::from(variant % 3)];
        self.request("quota", async move |client| set_quota(&client, &model, keys).await);
    }

    pub fn set_retention(&mut self, variant: u8) {
        let model = self.model.clone();
        let default = Retention::default();
        let retention = match variant % 4 {
            0 => default,
            1 => Retention { bytes: 1 << 20, ..default },
            2 => Retention { ms: 2_000, ..default },
            _ => Retention { ms: 0, ..default },
        };
        let set = async move |client: Client| set_retention(&client, &model, retention).await;
        self.request(format!("{retention:?}"), set);
    }

    pub fn change_access(&mut self, variant: u8) {
        let model = self.model.clone();
        self.request(format!("access {}", variant % 5), async move |client| match variant % 5 {
            0 => set_role(&client, &model, "read").await,
            1 => set_role(&client, &model, "write").await,
            2 => add_tenant(&client, &model, None).await,
            // A budget makes the shards meter the tenant's changes.
            3 => add_tenant(&client, &model, Some(10_000)).await,
            _ => remove_tenant(&client, model).await,
        });
    }
}

/// Repeats a request until it succeeds.
///
/// # Panics
/// Panics if it still fails after [`INSIST_WAIT`].
pub async fn insist<T, F>(what: &str, request: impl Fn() -> F) -> T
where
    F: Future<Output = Result<T, Error>>,
{
    let until = Instant::now() + INSIST_WAIT;
    loop {
        match Box::pin(request()).await {
            Ok(done) => return done,
            Err(error) => assert!(Instant::now() < until, "liveness: {what} fails: {error}"),
        }
        sleep(Duration::from_millis(200)).await;
    }
}

fn table_component(replicated: bool, version: u32, indexes: &[&str]) -> Bytes {
    let mut schema = Schema { replicated, ..labeled_schema(version, indexes) };
    // Later versions omit the SQL type of the color, and the table must keep it.
    if version == 1 {
        schema.fields[2].sql_type = Some("citext".into());
    }
    component(&schema)
}

async fn set_quota(client: &Client, model: &Model, keys: Option<u64>) -> Result<(), Error> {
    let prefix = "limited/*".parse().expect("the pattern is valid");
    let limit = keys.map(|_| QuotaLimit { keys, bytes: None });
    let value = keys.map(|_| format!("{keys:?}"));
    model.write(&[QUOTA], value, client.admin().set_quota(&prefix, limit)).await
}

pub async fn set_retention(
    client: &Client,
    model: &Model,
    retention: Retention,
) -> Result<(), Error> {
    let value = Some(format!("{retention:?}"));
    model.write(&[RETENTION], value, client.admin().set_retention(retention)).await
}

fn tenant() -> Name {
    Name::new(TENANT).expect("the name is valid")
}

/// Lets the tenant `read` or `write` its own keys.
pub async fn set_role(client: &Client, model: &Model, access: &str) -> Result<(), Error> {
    let permission = format!("{access}:tenant/*").parse().expect("the permission is valid");
    let change = AccessChange::SetRole { role: tenant(), permissions: vec![permission] };
    model.write(&[ROLE], Some(access.into()), client.admin().change_access(change)).await.map(drop)
}

/// Creates the tenant, or changes its budget.
pub async fn add_tenant(client: &Client, model: &Model, budget: Option<u32>) -> Result<(), Error> {
    let exists = client.admin().policy().await?.principals.contains_key(&tenant());
    let change = AccessChange::SetPrincipal {
        principal: tenant(),
        key: (!exists).then(|| Caller::new(*tenant_address().id.as_bytes())),
        roles: vec![tenant()],
        lasts_ms: None,
        budget: Some(budget),
    };
    let value = Some("exists".into());
    model.write(&[PRINCIPAL], value, client.admin().change_access(change)).await.map(drop)
}

async fn remove_tenant(client: &Client, model: Rc<Model>) -> Result<(), Error> {
    let (_, list) = client.admin().access().await?;
    if !list.principals.contains_key(&tenant()) {
        return Err(Error::new(ErrorKind::NotFound, "the tenant does not exist"));
    }
    let change = AccessChange::RemovePrincipal { principal: tenant() };
    model.write(&[PRINCIPAL], None, client.admin().change_access(change)).await?;
    client.admin().release(aspen_client::Owner::of(&tenant()), true).await
}
