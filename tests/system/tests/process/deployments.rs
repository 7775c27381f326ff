//! Deployments that are interrupted, and deployments by principals with few permissions.

use std::path::Path;
use std::process::Stdio;
use std::thread::sleep;
use std::time::{Duration, Instant};

use aspen_client::tables::Schema;
use aspen_client::{Client, ErrorKind, KeyRange, WatchFrom, WatchOptions};
use aspen_core::ids::{ComponentHash, ShardId};
use aspen_core::placement::descriptor_key;
use aspen_tables::guest::Operation;
use aspen_testbed::wait_for;
use aspen_tests::guests;
use aspen_tests::tables::{
    INDEXES, ITEM, STALLED_ROWS, args, audit, component, execute, key, release_jobs, row, schema,
    shop,
};

use crate::process::migrations::{start, start_stalled, start_with_rows};
use crate::process::server::{aspen, run};
use crate::process::tables::{json, write};
use crate::process::txn::Node;

/// A principal with its own role.
struct Principal {
    ticket: String,
}

impl Principal {
    fn add(node: &Node, name: &str, permissions: &str) -> Principal {
        node.does(&format!("auth role {name} {permissions}"));
        Principal { ticket: node.does(&format!("auth add {name} --role {name}")) }
    }

    /// Returns the exit code, stdout and stderr of a command line.
    fn run(&self, line: &str) -> (i32, String, String) {
        run(Path::new(&self.ticket), &line.split(' ').collect::<Vec<_>>())
    }

    #[track_caller]
    fn does(&self, line: &str) -> String {
        let (code, output, errors) = self.run(line);
        assert_eq!(code, 0, "{line}: {errors}");
        output
    }

    #[track_caller]
    fn fails(&self, line: &str, words: &str) {
        let (code, _, errors) = self.run(line);
        assert!(code != 0 && errors.contains(words), "{line}: {code} {errors}");
    }
}

/// Returns the command that uploads a component with this schema.
fn upload(node: &Node, alias: &str, schema: &Schema) -> String {
    let bytes = component(schema);
    let file = write(node, &format!("{}.wasm", ComponentHash::of(&bytes)), bytes);
    format!("upload {file} --name {alias}")
}

fn table_version(node: &Node) -> u32 {
    node.with_client(async |client| client.tables().describe(ITEM).await.unwrap().version)
}

fn current(node: &Node) -> ComponentHash {
    node.with_client(async |client| client.functions().describe(ITEM).await.unwrap().component)
}

#[test]
fn process_deployer_cannot_replace_the_component_of_a_running_migration() {
    let node = start_with_rows(STALLED_ROWS);
    let deployer = Principal::add(&node, "ci", "deploy:item*");
    let next = schema(2, &INDEXES);
    let mut migration = start_stalled(&node, &node.dir, &upload(&node, ITEM, &next));

    // The job's component has no alias that the deployer could point elsewhere.
    assert_eq!(json(&node, "function list")["name"], ITEM);
    deployer.fails(&upload(&node, ITEM, &schema(2, &[])), "permission");
    let other = write(&node, "bank.wasm", guests::component("bank"));
    deployer.fails(&format!("upload {other} --name item --allow-breaking"), "job 2");
    deployer.fails("function remove item", "job 2");

    node.with_client(release_jobs);
    assert!(migration.wait().unwrap().success());
    assert_eq!(current(&node), ComponentHash::of(&component(&next)));
    assert_eq!(node.with_client(audit).unwrap().len(), STALLED_ROWS as usize);
}

#[test]
fn process_migration_stays_within_the_key_scope_of_its_alias() {
    let node = start();
    let tenant = Principal::add(&node, "dev", "deploy:acme read:{acme}* write:{acme}*");
    let own = write(&node, "bank.wasm", guests::component("bank"));
    tenant.does(&format!("upload {own} --name acme"));

    // The alias keeps the tenant's scope, although an administrator uploads the component.
    let migration = upload(&node, "acme", &schema(2, &INDEXES)) + " --allow-breaking";
    node.fails(&migration, 1, "key scope");
    tenant.fails(&migration, "permission");
    assert_eq!(table_version(&node), 1);
}

#[test]
fn process_permission_on_a_tag_survives_a_migration() {
    let node = start();
    let reader = Principal::add(&node, "reader", "read:@table/item/{s1}*");
    let check = || {
        assert_eq!(reader.does("table scan item s1").lines().count(), 2);
        assert_eq!(reader.does("table scan item s1 --index by_color").lines().count(), 2);
        reader.fails("table scan item s2 --index by_color", "permission");
    };
    check();
    node.does(&upload(&node, ITEM, &schema(2, &INDEXES)));
    check();
}

#[test]
fn process_permission_on_a_tag_allows_functions_but_no_forged_rows() {
    let node = start();
    let permissions = "deploy:own call:own read:@table/item/{s1}* write:@table/item/{s1}*";
    let tenant = Principal::add(&node, "dev", permissions);
    tenant.does(&upload(&node, "own", &schema(1, &INDEXES)));
    node.with_client(async |client| {
        let write = async |id| {
            let args = args(Operation::Upsert, row(id, "blue", Some(100 + id), 1));
            client.call("own", "execute", shop(id), &args).await
        };
        write(1).await.unwrap();
        let denied = write(2).await.unwrap_err().to_string();
        assert!(denied.contains("@table/item/{s2}*"), "{denied}");
    });
    tenant.fails("put --force @table/item/row/{s1}forged x", "write:@table/item/*");
    node.does("table check item");
}

#[test]
fn process_rollback_restores_the_key_scope_that_a_pipeline_has_narrowed() {
    let node = start();
    let pipeline = Principal::add(&node, "ci", "deploy:item read:@table/item/schema/*");
    let can_read = || {
        let get = async |client: &Client| execute(client, 1, Operation::Get, key(1)).await.is_ok();
        node.with_client(get)
    };
    pipeline.does(&upload(&node, ITEM, &schema(1, &INDEXES)));
    assert!(!can_read());
    node.does("function rollback item");
    assert!(can_read());
}

#[test]
fn process_job_of_a_removed_principal_is_undone() {
    let node = start_with_rows(STALLED_ROWS);
    let before = (current(&node), node.with_client(audit).unwrap());
    let tenant = Principal::add(&node, "dev", "deploy:item read:@table/item/* write:@table/item/*");
    let mut migration =
        start_stalled(&node, &tenant.ticket, &upload(&node, ITEM, &schema(2, &INDEXES)));
    let holdings = json(&node, "auth holdings");
    let held = holdings.as_array().unwrap().iter().find(|row| row["principal"] == "dev");
    assert_eq!(held.unwrap()["jobs"], 1);

    assert_eq!(node.run(&["auth", "remove", "dev"]).0, 0);
    node.with_client(release_jobs);
    node.fails("table jobs 2", 1, "dev");
    assert!(!migration.wait().unwrap().success());
    assert_eq!((current(&node), node.with_client(audit).unwrap()), before);
    assert_eq!(table_version(&node), 1);
}

#[test]
fn process_corrupt_schema_of_one_table_spares_the_table_commands() {
    let node = start();
    let tenant = Principal::add(&node, "dev", "deploy:acme read:@table/mine/* write:@table/mine/*");
    tenant.does(&upload(&node, "acme", &Schema { name: "mine".into(), ..schema(1, &[]) }));
    let corrupt = async |client: &Client| {
        for shard in (0..3).map(ShardId::new) {
            client.forced().put(descriptor_key("mine", shard).unwrap(), "junk").await.unwrap();
        }
    };
    node.with_client(corrupt);
    let listed = node.does("table list");
    assert!(listed.contains("item") && listed.contains("mine"), "{listed}");
    assert_eq!(node.run(&["table", "check", "mine", "--repair"]).0, 0);
    node.does("table check mine");

    node.with_client(corrupt);
    node.does("table drop mine --yes");
    assert!(!node.does("table list").contains("mine"));
    node.does("cluster doctor");
}

#[test]
fn process_upload_completes_on_every_shard_after_its_client_is_killed() {
    let node = Node::start(16);
    let first = write(&node, "bank.wasm", guests::component("bank"));
    node.does(&format!("upload {first} --name item"));
    let bank = current(&node);
    let line = upload(&node, ITEM, &schema(1, &[])) + " --allow-breaking";
    let mut upload = aspen(&node.dir).args(line.split(' ')).stdout(Stdio::null()).spawn().unwrap();
    node.with_client(
        async |client| {
            while client.functions().describe(ITEM).await.unwrap().component == bank {}
        },
    );
    upload.kill().unwrap();
    upload.wait().unwrap();

    // Only the new component has the function `execute`.
    let all_run_it = async |client: &Client| {
        for tag in 0..100 {
            let get = args(Operation::Get, key(0));
            let called = client.call(ITEM, "execute", format!("t{tag}"), &get).await;
            if called.is_err_and(|error| error.kind() == ErrorKind::NotFound) {
                return false;
            }
        }
        true
    };
    wait_for("the component on every shard", || Ok(node.with_client(all_run_it))).unwrap();
}

#[test]
fn process_shards_that_a_reshard_has_removed_get_the_new_retention() {
    const OLD_RETENTION: Duration = Duration::from_secs(30);
    let node = Node::start(4);
    node.does(&format!("cluster retention --time {}s", OLD_RETENTION.as_secs()));
    let start = node.with_client(async |client| {
        let watch = client.watch(KeyRange::prefix("order/"), Default::default()).await.unwrap();
        for number in 0..40 {
            client.put(format!("order/{number}"), "new").await.unwrap();
        }
        watch.token()
    });
    let written = Instant::now();
    assert_eq!(node.run(&["cluster", "reshard", "1"]).0, 0);
    node.does("cluster retention --time 7d");

    // A shard prunes its change log every few seconds.
    sleep((OLD_RETENTION + Duration::from_secs(5)).saturating_sub(written.elapsed()));
    node.with_client(async |client| {
        let options = WatchOptions::default().from(WatchFrom::Token(start));
        let mut watch = client.watch(KeyRange::prefix("order/"), options).await.unwrap();
        for _ in 0..40 {
            watch.recv().await.unwrap();
        }
    });
}
