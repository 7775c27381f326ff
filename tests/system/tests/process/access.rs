//! Roles, principals and their tickets on the command line.

use std::path::Path;

use aspen_tests::guests;

use crate::process::server::{Server, path, run};
use crate::process::txn::Node;

/// Runs a command with a ticket other than the node's own.
fn with(ticket: &str, args: &[&str]) -> (i32, String, String) {
    run(Path::new(ticket), args)
}

#[test]
fn process_principal_can_be_restricted_to_one_function() {
    let node = Node::start(2);
    let bank = node.dir.join("bank.wasm");
    std::fs::write(&bank, guests::component("bank")).unwrap();
    node.ok(&["upload", path(&bank), "--name", "bank"]);
    node.ok(&["call", "bank", "open", "--key", "account/ada", "ada", "100"]);
    let begins = node.ok(&["auth"]);
    assert!(
        begins.starts_with("access control is disabled: all tickets have full access"),
        "{begins}"
    );
    node.fails("auth role till call:bank:open_account", 2, "kebab case");
    node.fails("auth role till query:bank:openAccount", 2, "kebab case");
    node.ok(&["auth", "role", "till", "call:bank:balance", "read:catalog/*"]);
    let till = node.ok(&["auth", "add", "till-1", "--role", "till"]);

    let balance = ["call", "bank", "balance", "--key", "account/ada", "ada"];
    assert_eq!(with(&till, &balance), (0, "100".into(), String::new()));
    assert_eq!(with(&till, &["scan", "catalog/"]), (0, String::new(), String::new()));
    let denied = |args: &[&str], needs: &str| {
        let (code, output, errors) = with(&till, args);
        let want = format!("aspen: access denied: this request requires the permission {needs}");
        assert_eq!((code, &output[..], errors), (9, "", want), "{args:?}");
    };
    denied(&["call", "bank", "open", "--key", "account/ben", "ben", "1"], "call:bank:open");
    denied(&["get", "account/ada"], "read:account/ada");
    denied(&["scan"], "read");
    denied(&["watch", "account/", "--timeout", "1s"], "read:account/*");
    denied(&["put", "catalog/1", "x"], "write:catalog/1");
    denied(&["function", "remove", "bank"], "deploy:bank");
    denied(&["auth", "role", "till", "admin"], "admin");
    denied(&["call", "other", "f", "--key", "k"], "call:other:f");
    denied(&["status"], "observe");
    denied(&["cluster", "metrics"], "observe");
    denied(&["auth", "usage"], "observe");
    denied(&["auth", "log"], "admin");
    denied(&["auth", "who", "read"], "admin");
    denied(&["cluster", "upgrade"], "observe");
    denied(&["function", "stats", "bank"], "observe");
    denied(&["upload", path(&bank), "--name", "other"], "deploy:other");
    let own = with(&till, &["auth", "--json"]).1;
    assert!(own.contains("till-1") && !own.contains("root"), "{own}");

    assert_eq!(node.ok(&["auth", "who", "call:bank:balance"]), "root\ntill-1");
    node.ok(&["auth", "remove", "till-1"]);
    let (code, _, errors) = with(&till, &balance);
    assert!(
        code == 9 && errors.contains("does not belong to a client of this cluster"),
        "{code} {errors}"
    );
    let log = node.ok(&["auth", "log"]);
    assert!(log.ends_with("by root: principal till-1 removed"), "{log}");
}

#[test]
fn process_function_touches_only_the_keys_in_its_key_scope() {
    let node = Node::start(3);
    let bank = node.dir.join("bank.wasm");
    std::fs::write(&bank, guests::component("bank")).unwrap();
    node.ok(&["upload", path(&bank), "--name", "bank"]);
    let open = |name: &str| {
        node.run(&["call", "bank", "open", "--key", &format!("account/{name}"), name, "100"])
    };
    node.ok(&["auth", "scope", "ban*", "account/{t}*", "statistics/*"]);
    assert_eq!(open("{t}ada").0, 0);
    let (code, _, errors) = open("ben");
    let want = "aspen: the function failed: accessed account/ben, outside its key scope: see \
        `aspen auth scope --help`";
    assert_eq!((code, &errors[..]), (7, want));
    let transfer = [
        "call",
        "bank",
        "transfer",
        "--key",
        "account/{t}ada",
        "{t}ada",
        "ben",
        "1",
        "--cross-shard",
    ];
    let (code, _, errors) = node.run(&transfer);
    assert!(code == 7 && errors.contains("accessed account/ben"), "{code} {errors}");
    let query = node.run(&["query", "bank", "balance", "--key", "account/ben", "ben"]);
    assert!(query.0 == 7 && query.2.contains("accessed account/ben"), "{query:?}");
    let listed = node.ok(&["auth"]);
    assert!(listed.ends_with("ban*   account/{t}* statistics/*"), "{listed}");
    node.ok(&["auth", "scope", "ban*", "--everything"]);
    assert_eq!(open("ben").0, 0);
}

#[test]
fn process_client_keeps_its_secret_and_expires() {
    let node = Node::start(1);
    node.ok(&["auth", "role", "reader", "read"]);
    let file = node.dir.with_file_name("client.key");
    let key = node.ok(&["auth", "new-key", path(&file)]);
    let refused = node.run(&["auth", "new-key", path(&file)]);
    assert!(refused.0 == 1 && refused.2.contains("refusing to overwrite"), "{refused:?}");
    let public = node.ok(&["auth", "add", "reader", "--role", "reader", "--key", &key]);
    let (code, _, errors) = with(&public, &["scan"]);
    assert!(code != 0 && errors.contains("has no secret key"), "{errors}");
    let ticket = node.ok(&["auth", "complete", &public, "--key-file", path(&file)]);
    let again = node.run(&["auth", "complete", &ticket, "--key-file", path(&file)]);
    assert!(again.0 == 1 && again.2.contains("already contains a secret"), "{again:?}");
    assert_eq!(with(&ticket, &["scan"]).0, 0);

    let again = node.run(&["auth", "add", "other", "--role", "reader", "--key", &key]);
    assert!(
        again.0 == 1 && again.2.contains("key already belongs to principal reader"),
        "{again:?}"
    );
    let unknown = node.run(&["auth", "remove", "nobody"]);
    assert_eq!((unknown.0, &unknown.2[..]), (4, "aspen: principal nobody does not exist"));
    let unknown = node.run(&["auth", "add", "x", "--role", "none"]);
    assert!(unknown.0 == 4 && unknown.2.contains("aspen auth role none"), "{unknown:?}");
    let bad = node.run(&["auth", "role", "x", "eat:cake"]);
    assert!(bad.0 == 2 && bad.2.contains("for example read:orders/*"), "{bad:?}");

    let file = node.dir.with_file_name("written.ticket");
    let add = ["auth", "add", "written", "--role", "reader", "--ticket", path(&file)];
    assert_eq!(node.ok(&add), "");
    assert_eq!(with(path(&file), &["scan"]).0, 0);
    #[cfg(unix)]
    {
        let mode = std::os::unix::fs::MetadataExt::mode(&std::fs::metadata(&file).unwrap());
        assert_eq!(mode & 0o777, 0o600, "a secret is its owner's");
    }
    let add = node.run(&["auth", "add", "other", "--role", "reader", "--ticket", path(&file)]);
    assert!(add.0 == 1 && add.2.contains("exists"), "{add:?}");

    assert_eq!(node.run(&["auth", "change", "reader"]).0, 2);
    let none = node.run(&["auth", "scope", "none", "--everything"]);
    assert_eq!((none.0, &none.2[..]), (4, "aspen: key scope for none does not exist"));
    node.ok(&["auth", "change", "reader", "--budget", "900"]);
    node.ok(&["auth", "change", "reader", "--expires", "1ms"]);
    let kept = node.ok(&["auth", "--json"]);
    assert!(kept.contains(r#""budget":900"#), "{kept}");
    let (code, _, errors) = with(&ticket, &["scan"]);
    assert!(code == 9 && errors.contains("has expired or been revoked"), "{code} {errors}");
}

#[test]
fn process_disk_access_recovers_a_cluster_without_an_administrator() {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path().join("node");
    let start = || Server::start(&["node", "--data", path(&dir)]);
    let server = Server::start(&["node", "--init", "--data", path(&dir)]);
    let ok = |dir: &Path, args: &[&str]| {
        let (code, output, errors) = run(dir, args);
        assert_eq!(code, 0, "{args:?}: {errors}");
        output
    };
    let own = run(&dir, &["auth", "remove", "root"]);
    assert_eq!(own.0, 4, "there is no list yet: {own:?}");
    let admin = ok(&dir, &["auth", "add", "second", "--role", "admin"]);
    let own = run(&dir, &["auth", "remove", "root"]);
    assert!(own.0 == 1 && own.2.contains("another administrator must do so"), "{own:?}");
    ok(Path::new(&admin), &["auth", "remove", "root"]);
    assert!(run(&dir, &["get", "a"]).0 != 0, "the directory's ticket is a stranger's");
    let busy = run(&dir, &["auth", "rescue", path(&dir)]);
    assert!(busy.0 == 1 && busy.2.contains("in use"), "{busy:?}");
    server.interrupt();

    let rescue = ok(&dir, &["auth", "rescue", path(&dir)]);
    let server = start();
    let new = ok(Path::new(&rescue), &["auth", "add", "third", "--role", "admin"]);
    ok(Path::new(&new), &["auth", "remove", "second"]);
    server.interrupt();
    let server = start();
    assert!(run(Path::new(&rescue), &["get", "a"]).0 != 0, "the rescue is over");
    ok(Path::new(&new), &["put", "a", "1"]);
    server.interrupt();
}
