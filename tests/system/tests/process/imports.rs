//! Imports of files that other tools have written, with mappings, generated keys and dry runs.

use std::process::Command;

use serde_json::json;

use crate::process::server::{reported, require};
use crate::process::sql::create;
use crate::process::tables::write;
use crate::process::txn::Node;

const FIELDS: &str = r#"id u32; full_name string; active bool; photo {"option":"bytes"};
    tags {"list":"string"}; seen {"option":"timestamp"}"#;

const ROWS: &str = r#"id,full_name,active,photo,tags,seen,$version
1,"Ada, ""A""",true,00ff,"[""a b"",""c,d""]",2030-01-31T08:00:00.500Z,1
2,"",false,,[],,1"#;

/// Runs a program that prints the rows of [`ROWS`] as CSV, and imports them.
fn import_from(program: &mut Command, options: &str) {
    let (code, csv, errors) = reported(program.output().unwrap());
    assert_eq!(code, 0, "{errors}");
    let node = Node::start(1);
    create(&node, "staff", FIELDS, &["id"], json!([]));
    let line = format!("table import staff {}{options}", write(&node, "rows.csv", &csv));
    node.warns(&line, "times without an offset in seen are taken as UTC");
    assert_eq!(node.does("table export staff --csv"), ROWS, "{csv}");
}

#[test]
fn process_import_reads_what_postgresql_writes() {
    require(Command::new("pg_virtualenv").arg("-h").output().is_ok(), "PostgreSQL");
    let copy = r#"COPY (VALUES
        (1, 'Ada, "A"', true, '\x00ff'::bytea, ARRAY['a b', 'c,d'],
            '2030-01-31 08:00:00.5'::timestamp),
        (2, '', false, NULL, '{}', NULL)) TO STDOUT"#;
    let mut program = Command::new("sh");
    program.args(["-c", r#"exec 3>&1; pg_virtualenv -t sh -c 'psql -Xc "$COPY" >&3' >&2"#]);
    // Concurrent tests would choose the same free port.
    program.env("PGPORT", "25432");
    let columns = " --columns id,full_name,active,photo,tags,seen";
    import_from(program.env("COPY", format!("{copy} (FORMAT csv)")), columns);
    import_from(program.env("COPY", copy), &format!("{columns} --copy-text"));

    let names = columns.trim_start_matches(" --columns ");
    let create = format!("CREATE TABLE a ({names}) AS");
    let create = copy.replace("COPY", &create).replace("TO STDOUT", "")
        + r#"; CREATE TABLE "Staff" (LIKE a) PARTITION BY LIST (id);
        CREATE TABLE first PARTITION OF "Staff" FOR VALUES IN (1);
        CREATE TABLE rest PARTITION OF "Staff" DEFAULT; INSERT INTO "Staff" TABLE a"#;
    let mut dump = Command::new("sh");
    let script = r#"psql -Xc "$SQL"; pg_dump --load-via-partition-root >&3"#;
    dump.args(["-c", &format!("exec 3>&1; pg_virtualenv -t sh -c '{script}' >&2")]);
    import_from(dump.env("PGPORT", "25432").env("SQL", create), "");
}

#[test]
fn process_import_reads_what_sqlite3_writes() {
    require(Command::new("sqlite3").arg("-version").output().is_ok(), "sqlite3");
    let select = r#"select 1 ID, 'Ada, "A"' FullName, true Active, quote(x'00ff') Photo,
        json_array('a b', 'c,d') Tags, '2030-01-31 08:00:00.500' Seen
        union all select 2, '', false, null, '[]', null"#;
    import_from(Command::new("sqlite3").args(["-csv", "-header", ":memory:", select]), "");
}

#[test]
fn process_import_reads_what_pandas_writes() {
    let script = r#"import pandas, sys
pandas.DataFrame({
    "id": [1, 2], "Full Name": ['Ada, "A"', ""], "active": [True, False],
    "photo": [b"\0\xff", None], "tags": [["a b", "c,d"], []],
    "seen": pandas.to_datetime(["2030-01-31 08:00:00.5", None]),
}).to_csv(sys.stdout)"#;
    import_from(
        crate::process::python::with_tools().args(["-c", script]),
        " --force-not-null full_name",
    );
}

#[test]
fn process_import_maps_generates_and_checks_without_writing() {
    let node = Node::start(2);
    let unique = json!([{"name": "by_name", "kind": "unique", "fields": ["name"], "global": true}]);
    create(
        &node,
        "t",
        r#"shop string; id u32; name string; n {"option":"u8"}"#,
        &["shop", "id"],
        unique,
    );
    let import = |csv: &str, options: &str| {
        format!("table import t {} {options}", write(&node, "rows.csv", csv))
    };
    let options =
        "--delimiter ; --null NA --map who=name --skip junk --set shop=s --generate id=10";
    let csv = "who;junk;n\nada;x;NA\nben;;1";
    node.fails(&import(csv, "--delimiter ;"), 2, "unknown field \"who\"; the fields are");
    node.fails(&import(csv, &format!("{options} --skip typo")), 2, "there is no column typo");
    assert_eq!(
        node.does(&import(csv, &format!("{options} --dry-run"))),
        "2 rows valid, 0 rejected"
    );
    assert_eq!(node.does("table export t"), "");
    node.does(&import(csv, options));
    let rows = "shop,id,name,n,$version\ns,10,ada,,1\ns,11,ben,1,1";
    assert_eq!(node.does("table export t --csv"), rows);

    let csv = "shop,id,name,n\ns,10,cy,\ns,1,ada,\ns,2,,\ns,3,di,256\ns,4,ed,\ns,4,fay,\nz,5,ed,";
    let [checked, written] = ["--json --dry-run", "--json"].map(|options| {
        let (code, output, _) = node.run(&Vec::from_iter(import(csv, options).split(' ')));
        assert!(code == 2 && output.contains("name: expected string, found null"), "{output}");
        output.replace("valid", "written")
    });
    let totals = r#"{"rejected":6,"written":1}"#;
    assert!(checked.ends_with(totals) && checked == written, "{checked}\n{written}");

    // Each line takes the name that the previous one has freed, on any shard.
    for shift in [1, 0] {
        let csv: String = (0..20).map(|at| format!("{at},1,name{},\n", at + shift)).collect();
        let line = import(&format!("shop,id,name,n\n{csv}"), "--upsert");
        assert_eq!(node.does(&line), "20 rows written, 0 rejected");
    }

    create(&node, "notes", r#"id u8; text {"option":"string"}"#, &["id"], json!([]));
    let line = format!("table import notes {}", write(&node, "n.csv", "id,text\n1,\"\""));
    node.warns(&line, "use --force-null");
    node.does(&format!("{line} --force-null text --upsert"));
    node.fails(&format!(r"{line} --delimiter tab --null \N"), 2, "use --copy-text");
    assert_eq!(node.does("table export notes --csv"), "id,text,$version\n1,,1");

    node.fails(&format!("table import notes {}", write(&node, "a.csv", "id\nNA")), 2, "see --null");

    create(&node, "hashed", "id uuid; n u8", &["id"], json!([]));
    let line =
        format!("table import hashed {} --generate id --upsert", write(&node, "n.csv", "n\n1\n1"));
    for _ in 0..2 {
        node.does(&line);
        assert_eq!(node.does("table export hashed").lines().count(), 2);
    }
}
