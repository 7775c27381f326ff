//! Commands, requests and responses of the catalog for `codec.rs`.

use aspen_core::entry::{CatalogChange, CheckedChange, Command, Deployment, Source};
use aspen_core::ids::{CatalogVersion, ComponentHash, Fuel, Name, ProfileId, ShardId, Timestamp};
use aspen_core::key::Value;
use aspen_core::state::{Allow, CatalogItem, CatalogUpdate, QuotaLimit, Retention};
use aspen_core::view::Alias;
use aspen_protocol::{LaggingShard, Request, Response};
use bytes::Bytes;

use crate::fuzz::access;

const SHARD: ShardId = ShardId::new(0);
const VERSION: CatalogVersion = CatalogVersion::new(300);
const COMPONENT: ComponentHash = ComponentHash::new([7; 32]);
const RETENTION: Retention = Retention { ms: 300, bytes: 1 << 30 };
const LIMIT: QuotaLimit = QuotaLimit { keys: Some(300), bytes: None };

pub fn commands() -> Vec<Command> {
    let mut commands = vec![
        Command::AbortUpload(COMPONENT),
        Command::StoreComponent { component: COMPONENT, version: VERSION },
        Command::InstallCatalog(update().into()),
        Command::RestoreCatalog,
    ];
    for change in changes() {
        let checked = CheckedChange {
            declared: vec!["t".into()],
            changed: vec!["t".into()],
            principal: Some(name()),
            ..CheckedChange::new(change, VERSION)
        };
        commands.push(Command::ChangeCatalog(checked.into()));
    }
    commands
}

pub fn requests() -> Vec<Request> {
    let mut requests = vec![
        Request::AwaitCatalog { shard: SHARD, version: VERSION },
        Request::Tables { shard: SHARD, name: Some("t".into()) },
        Request::StoredComponents,
        Request::RaiseProtocol,
    ];
    for change in changes() {
        let change = Box::new(change);
        requests.push(Request::ChangeCatalog { shard: SHARD, request: Default::default(), change });
    }
    requests
}

pub fn responses() -> Vec<Response> {
    vec![
        Response::LaggingShards(vec![LaggingShard { shard: SHARD, is_available: true }]),
        Response::Tables(vec![("t".into(), descriptor())]),
        Response::StoredComponents(vec![COMPONENT]),
    ]
}

fn changes() -> Vec<CatalogChange> {
    let allow = Allow { signatures: true, ..Allow::default() };
    vec![
        deploy(Source::Bytes(Bytes::from_static(b"wasm")), None),
        deploy(Source::Stored, Some(5)),
        deploy(Source::Alias(name()), None),
        deploy(Source::Rollback, None),
        CatalogChange::EndCanary { alias: name(), allow },
        CatalogChange::RemoveAlias { alias: name(), allow },
        CatalogChange::LimitFuel { alias: name(), limit: Some(Fuel::new(7)) },
        CatalogChange::SetQuota { prefix: "a*".parse().unwrap(), limit: Some(LIMIT) },
        CatalogChange::SetRetention(RETENTION),
        CatalogChange::SwitchProfile(ProfileId::new(300)),
        CatalogChange::DropTable { table: "t".into() },
        CatalogChange::DropIndex { table: "t".into(), index: "i".into() },
        CatalogChange::RegisterTable { table: "t".into(), descriptor: descriptor() },
        CatalogChange::RepairTable { table: "t".into() },
    ]
}

fn deploy(source: Source, canary: Option<u8>) -> CatalogChange {
    CatalogChange::Deploy(Deployment {
        alias: name(),
        component: COMPONENT,
        source,
        canary,
        allow: Allow::default(),
        is_dry_run: false,
    })
}

fn update() -> CatalogUpdate {
    let alias = Alias { history: vec![access::target()], canary: None, fuel_limit: None };
    CatalogUpdate {
        version: VERSION,
        time: Timestamp::new(300),
        items: vec![
            CatalogItem::Alias(name(), alias),
            CatalogItem::Table("t".into(), descriptor()),
            CatalogItem::Quota("a*".parse().unwrap(), LIMIT),
            CatalogItem::Retention(RETENTION),
            CatalogItem::Profile(ProfileId::new(300)),
        ],
        pending: [COMPONENT].into(),
        ..CatalogUpdate::default()
    }
}

fn name() -> Name {
    Name::new("n").unwrap()
}

fn descriptor() -> Value {
    Value::try_from("{}").unwrap()
}
