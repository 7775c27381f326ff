//! Moves a database from the output of `pg_dump`, with `aspen new --from-dump` and `data import`.

use std::process::Command;

use serde_json::json;

use crate::process::project::repository;
use crate::process::server::{ASPEN, guests, path, reported, require};
use crate::process::sql::{create, fails, rows};
use crate::process::tables::write;
use crate::process::testing::aspen_test;
use crate::process::txn::Node;

/// The rows of `dumps.sql`, by table.
const ROWS: [(&str, &str); 6] = [
    (
        "film",
        r#"id,title,rating,released,language,price,cast_names,poster,length,$version
1,"A	""B""
\.",PG-13,1999,English,4.9900,"[""a, b"",null]",00ff,01:30:00,1
2,"incomplete export",it's NAME,2001,"",4.9900,[],,,1"#,
    ),
    (
        "class",
        "line_no,film_id,type,from,self_,bytes,constructor,address_2,$version
1,2,t,00000000-0000-0000-0000-000000000001,0.5,9007199254740993,NaN,2030-01-31,1",
    ),
    (
        "payment",
        "row_id,amount,paid,$version
1,1.50,0001-01-01T00:00:00Z,1
2,2,1880-01-01T00:00:00.500Z,1
3,2,2030-01-31T08:00:00Z,1",
    ),
    (
        "city",
        "row_id,name,founded,state,$version
1,Albany,1800-01-01,7,1
2,Albany,1686-07-22,NY,1
3,\"\",-infinity,,1",
    ),
    ("vec", "row_id,name,mro_,$version\n1,{a},1,1"),
    ("archive_film", "id,$version"),
];

/// Dumps `dumps.sql` from a new server on `port`, and compresses the result.
fn pg_dump(port: &str, options: &str) -> Vec<u8> {
    require(Command::new("pg_virtualenv").arg("-h").output().is_ok(), "PostgreSQL");
    // New York's offset had seconds until 1883, and its first hours of the year 1 are BC.
    let script = r#"psql -X -v ON_ERROR_STOP=1 -f "$SQL" && pg_dump -Z 1 $OPTIONS >&3"#;
    let mut program = Command::new("sh");
    program.args(["-c", &format!("exec 3>&1; pg_virtualenv -t sh -c '{script}' >&2")]);
    program.env("SQL", repository("tests/system/tests/process/dumps.sql"));
    program.env("PGTZ", "America/New_York");
    let output = program.env("PGPORT", port).env("OPTIONS", options).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

/// What differs between the languages.
struct Language {
    name: &'static str,
    shards: u16,
    /// An installed `node_modules` or `.venv`.
    tools: Option<&'static str>,
    /// A function that returns a film, its file, and the text that it is inserted before.
    function: &'static str,
    file: &'static str,
    before: &'static str,
}

fn move_database(language: Language, port: &str, dump_options: &str) {
    let node = Node::start(language.shards);
    let dump = write(&node, "shop.sql.gz", pg_dump(port, dump_options));
    let project = node.dir.with_file_name("shop");
    let aspen = |args: &[&str]| {
        let mut command = Command::new(ASPEN);
        command.current_dir(project.parent().unwrap()).env("ASPEN_TARGET_DIR", guests());
        let (code, output, errors) = reported(command.args(args).output().unwrap());
        assert!(code == 0 && !errors.contains("warning"), "{args:?}: {output}{errors}");
    };

    aspen(&["new", "shop", "--from-dump", &dump, "--lang", language.name]);
    if let Some(tools) = language.tools.map(repository) {
        let link = project.join(tools.file_name().unwrap());
        std::os::unix::fs::symlink(tools.canonicalize().unwrap(), link).unwrap();
    }
    let report = std::fs::read_to_string(project.join("FROM-DUMP.md")).unwrap();
    for item in [
        "film touched",
        "cheap",
        "public.Class (filmID) to public.film",
        "film_by_lower_title on public.film: it has an expression",
        "public.film.is_long",
        "public.film.price: `4.99`",
        "public.film_id_seq: its last value is 2",
        "public.film.length is a string instead of interval",
        "public.city.founded is a string, because date cannot hold -infinity",
    ] {
        assert!(report.contains(&format!("- {item}")), "{item} is not in {report}");
    }
    let mut source = std::fs::read_to_string(project.join(language.file)).unwrap();
    source =
        source.replacen(language.before, &format!("{}{}", language.function, language.before), 1);
    std::fs::write(project.join(language.file), source).unwrap();
    let (code, output, errors) = reported(aspen_test(&project).output().unwrap());
    assert_eq!(code, 0, "{output}{errors}");
    aspen(&["build", "shop"]);

    node.fails(&format!("data import {dump}"), 2, "the cluster has no table for archive.film");
    aspen(&[
        "upload",
        "shop/shop.wasm",
        "--name=shop",
        "--timeout=5m",
        "--connect",
        path(&node.dir),
    ]);
    let (code, output, errors) = node.run(&["data", "import", &dump]);
    assert!(code == 0 && output.ends_with("13 rows written, 0 rejected"), "{output}{errors}");
    node.fails(&format!("data import {dump}"), 2, "--upsert");
    assert_eq!(node.run(&["data", "import", &dump, "--upsert"]).0, 0);

    for (table, expected) in ROWS {
        let exported = node.does(&format!("table export {table} --csv"));
        // The order of an export depends on the shards.
        let [mut exported, mut expected] =
            [&*exported, expected].map(|it| Vec::from_iter(it.lines()));
        exported.sort_unstable();
        expected.sort_unstable();
        assert_eq!(exported, expected);
    }
    let described =
        ["film", "class", "payment", "vec"].map(|it| node.does(&format!("table describe {it}")));
    let described = described.join("\n");
    for part in [
        "enum { G, PG-13, pg 13, it's NAME, 18+ }",
        "decimal(19, 4)",
        "global unique index by_title (title)",
        "table-wide index by_price (price desc)",
        "unique index by_film_id_type (type)",
        "global index by_line_no_film_id (line_no, film_id)",
        "global index by_from (from)",
        "table-wide index by_paid (paid)",
        "global unique index by_name (name)",
    ] {
        assert!(described.contains(part), "{part} is not in {described}");
    }
    assert_eq!(node.does("query shop count-rows 00000000-0000-0000-0000-000000000001"), "0");
    let film = node.does("query shop get-film 1");
    assert!(film.contains("PG-13"), "{film}");
    assert_original_types(&node);
}

/// Asserts that a query either has PostgreSQL's answer or is refused, whatever its columns became.
fn assert_original_types(node: &Node) {
    for (sql, expected) in [
        ("select id from shift where starts > '9:00'", "2"),
        ("select id from shift where starts = '9:00'", "1"),
        ("select id from shift where lasts = '2 days' order by id", "2 3"),
        ("select id from shift where lasts > '3 days'", "1"),
        ("select id from shift order by lasts desc limit 1", "1"),
        ("select count(distinct lasts), max(starts + lasts) from shift", "2,14:30:00"),
        ("select lasts from shift where id = 3 group by id", "48:00:00"),
        ("select notes->'a'->>0 from shift where id = 1", "1"),
        ("select id from shift where terminal::text = '10.0.0.9/32'", "1"),
        ("select (breaks::time[])[1], flags from shift where id = 1", "12:00:00,1010"),
        ("select terminal, planned from shift where id = 1", "10.0.0.9,2030-01-31 08:00:00"),
        ("select revised[1] from shift where id = 1", "2030-01-01 00:00:00"),
        ("select id from shift where planned = '2030-01-31 08:00+05'", "1"),
        (
            "select planned at time zone 'Europe/Paris' from shift where id = 2",
            "2030-07-31 06:00:00+00",
        ),
        ("select min(founded::date) from city where name = 'Albany'", "1686-07-22"),
    ] {
        assert_eq!(rows(node, sql), expected, "{sql}");
    }
    for (sql, words) in [
        ("select id from shift where notes = '{\"a\":[1]}'", "json cannot be compared"),
        ("select id from shift order by terminal", "cannot be compared"),
        ("select max(terminal) from shift", "cast it to text"),
        ("select coalesce(terminal, '1.1.1.1/32') from shift", "mixed with a constant"),
        ("select breaks || '{13:00}' from shift", "cast it to time[]"),
        ("select array_agg(breaks) from shift", "several dimensions"),
        ("select '12:00' = any(breaks) from shift", "cast it to time[]"),
        ("select flags::int from shift", "cannot be cast to integer"),
        ("select id from shift where overtime is null", "cannot be tested for null"),
        ("select name from city where founded < '1700-1-1'", "cast it to date"),
    ] {
        fails(node, sql, 2, words);
    }

    // The longest intervals can be read, and an invalid time is reported with its column.
    let import = |csv: &str| {
        let file = write(node, "rows.csv", csv);
        assert_eq!(node.run(&["table", "import", "shift", &file]).0, 0);
    };
    import("id,lasts\n4,2562047788:00:54.775807\n5,-2147483648 days");
    let longest = rows(node, "select lasts from shift where id > 3 order by lasts");
    assert_eq!(longest, "-2147483648 days 2562047788:00:54.775807");
    import("id,starts\n6,lunch");
    fails(node, "select max(starts) from shift", 2, "shift.starts holds \"lunch\"");
}

#[test]
fn process_dump_becomes_a_rust_project() {
    let rust = Language {
        name: "rust",
        shards: 32,
        tools: None,
        function: "#[export(tag = id, read_only)]
            pub fn get_film(id: i32) -> Option<Film> { Film::get(id) }
            #[export(tag = id, read_only)]
            pub fn same(id: i32, rating: Rating) -> (i32, Rating) { (id, rating) }
            #[test]
            fn labels_pass_through_the_harness() {
                for rating in [Rating::Pg13, Rating::Pg13Case, Rating::X18] {
                    let mut shard = aspen_guest::testing::Harness::new();
                    assert_eq!(shard.invoke(same, (1, rating)), (1, rating));
                }
            }\n",
        file: "src/lib.rs",
        before: "    /// Counts",
    };
    move_database(rust, "25435", "--clean --create");
}

#[test]
fn process_dump_becomes_a_typescript_project() {
    let typescript = Language {
        name: "typescript",
        shards: 1,
        tools: Some("examples/bank-js/node_modules"),
        function: "import { film } from './tables.ts';
            export const getFilm = query({
                args: { id: t.s32 }, returns: t.option(film.row), tag: 'id',
                handler: ({ id }) => film.get(id) });\n",
        file: "app.ts",
        before: "export const countRows",
    };
    move_database(typescript, "25436", "--quote-all-identifiers");
}

#[test]
fn process_dump_becomes_a_python_project() {
    let python = Language {
        name: "python",
        shards: 4,
        tools: Some("examples/bank-py/.venv"),
        function: "@query(tag='id')\ndef get_film(id: int) -> tables.Film | None:
            return tables.film.get(id)\n",
        file: "app.py",
        before: "@query",
    };
    move_database(python, "25437", "--load-via-partition-root");
}

/// Writes statements as `pg_dump` frames them, and returns the path.
fn dump(node: &Node, statements: &str) -> String {
    let footer = "--\n-- PostgreSQL database dump complete\n--\n";
    write(node, "dump.sql", format!("--\n-- PostgreSQL database dump\n--\n{statements}\n{footer}"))
}

fn block(table: &str, id: u32) -> String {
    format!("COPY {table} (id) FROM stdin;\n{id}\n\\.\n")
}

#[test]
fn process_import_of_one_table_includes_its_children() {
    let node = Node::start(1);
    create(&node, "staff", "id u32", &["id"], json!([]));
    let import = |statements: &str| format!("table import staff {}", dump(&node, statements));

    node.fails(&import(&block("old.staff", 1)), 2, "pass one of [old.staff] to --from-table");
    let both = block("public.\"Staff\"", 1) + &block("public.staff", 1);
    node.fails(&(import(&both) + " --dry-run"), 2, "has public.Staff and public.staff");
    let line =
        import(&(block("old.staff", 0) + &block("public.staff", 1) + &block("public.people", 2)));
    node.fails(&format!("{line} --null NA"), 2, "omit --null");
    node.warns(&line, "run pg_dump without --data-only");
    node.warns(&format!("{line} --from-table people"), "read the rows of public.people");

    let tables = "CREATE TABLE public.a (x text); CREATE TABLE public.staff (id integer);
        CREATE TABLE public.b () INHERITS (public.a, public.staff);
        CREATE TABLE public.c () INHERITS (public.b);\n";
    let rows = block("public.staff", 3) + "COPY public.b (x, id) FROM stdin;\nx\t4\n\\.\n";
    let line = import(&format!("{tables}{rows}")) + " --skip x --dry-run";
    node.fails(&line, 2, "the dump defines public.c, but lacks the rows");
    let line = import(&format!("{tables}{rows}{}", block("public.c", 5)));
    node.fails(&format!("{line} --dry-run"), 2, "public.b: unknown field \"x\"");
    node.warns(&format!("{line} --skip x"), "read the rows of public.b, public.c, public.staff");
    assert_eq!(node.does("table export staff").lines().count(), 5);
}

#[test]
fn process_import_of_a_dump_never_succeeds_with_rows_missing() {
    let node = Node::start(2);
    create(&node, "staff", "id u32", &["id"], json!([]));
    let import = |statements: &str| format!("data import {}", dump(&node, statements));
    let staff = "CREATE TABLE public.staff (id integer)";
    let rows = block("public.staff", 1);

    let foreign = "CREATE FOREIGN TABLE public.far () INHERITS (public.staff) SERVER s;";
    // With --load-via-partition-root, only a comment names the partition of a block.
    let partitions = "CREATE TABLE public.a PARTITION OF public.staff FOR VALUES IN (1);
        CREATE TABLE public.b PARTITION OF public.staff DEFAULT;\n\
        -- Data for Name: a; Type: TABLE DATA; Schema: public; Owner: -";

    for (statements, error) in [
        (format!("{staff};"), "without --schema-only"),
        (format!("{staff};\nINSERT INTO public.staff VALUES (1);"), "without --inserts"),
        (format!("SET client_encoding = 'LATIN1';\n{rows}"), "--encoding=UTF8"),
        (format!("{staff}; CREATE TABLE public.a (id integer);\n{rows}"), "no table for public.a"),
        (block("public.other", 1), "without --data-only"),
        (format!("{staff}; {foreign}\n{rows}"), "defines public.far, but lacks the rows"),
        (format!("{staff} PARTITION BY LIST (id); {partitions}\n{rows}"), "defines public.b, but"),
        ("COPY public.staff (id) FROM '/rows.dat';".into(), "are not in the dump"),
    ] {
        node.fails(&(import(&statements) + " --dry-run"), 2, error);
    }
    // The last row may have lost digits.
    let cut =
        format!("--\n-- PostgreSQL database dump\n{staff};\n{}", rows.replace("\n\\.\n", "2"));
    node.fails(&format!("data import {}", write(&node, "cut.sql", cut)), 2, "is incomplete");
    for command in ["data import", "table import staff"] {
        let (code, _, errors) = node.run(
            &[&Vec::from_iter(command.split(' '))[..], &[&write(&node, "a", "PGDMP\n1\n")]]
                .concat(),
        );
        assert!(
            code == 2 && errors.lines().count() == 1 && errors.contains("pg_restore"),
            "{errors}"
        );
    }
    assert_eq!(node.does("table export staff"), "");

    // Either there are no partitions, or only their parent was dumped.
    let parent = "CREATE TABLE public.log (id integer) PARTITION BY LIST (id);";
    create(&node, "log", "id u32", &["id"], json!([]));
    let line = import(&format!("{staff}; {parent}\n{rows}"));
    node.fails(&line, 2, "the dump defines public.log, but lacks the rows");
    let totals = r#"{"rejected":0,"tables":{"staff":{"rejected":0,"written":1}},"written":1}"#;
    assert_eq!(node.does(&format!("{line} --exclude-table log --json")), totals);
}

#[test]
fn process_imported_values_print_without_padding_or_extra_digits() {
    let node = Node::start(1);
    let fields = r#"id u32; ratio f32; codes {"list":{"option":"string"}}"#;
    let index = json!([{"name": "per_ratio", "kind": "count", "fields": ["ratio"]}]);
    create(&node, "item", fields, &["id"], index);
    let statements = "CREATE TABLE public.item (id integer, ratio real, codes character(3)[]);
        COPY public.item (id, ratio, codes) FROM stdin;\n1\t0.1\t{\"a  \",NULL,\" b \"}\n\\.";
    node.does(&format!("data import {}", dump(&node, statements)));

    let row = r#"{"id":1,"ratio":0.1,"codes":["a",null," b"]}"#;
    assert_eq!(node.does("table scan item"), row);
    let stored = node.does("scan @table/item/row/");
    assert!(stored.contains(row), "{stored}");
    let groups = node.does("table scan item 1 --index per_ratio --groups");
    assert!(groups.contains(r#""ratio":0.1}"#), "{groups}");
}

#[test]
fn process_partial_dump_is_not_mistaken_for_a_namesake() {
    let node = Node::start(1);
    let tables = ["sales.item", "public.sales_item"];
    let [first, second] =
        tables.map(|name| format!("CREATE TABLE {name} (id integer PRIMARY KEY);\n"));
    let mut new = Command::new(ASPEN);
    new.args(["new", "shop", "--from-dump", &dump(&node, &format!("{first}{second}"))]);
    let (_, output, _) = reported(new.current_dir(node.dir.parent().unwrap()).output().unwrap());
    let hashed = output.split_whitespace().find(|word| word.starts_with("sales_item_")).unwrap();

    for (name, id) in [("sales_item", 1), (hashed, 2)] {
        create(&node, name, "id s32", &["id"], json!([]));
        let partial = if id == 1 {
            second.clone() + &block(tables[1], id)
        } else {
            first.clone() + &block(tables[0], id)
        };
        node.does(&format!("data import {}", dump(&node, &partial)));
        assert_eq!(node.does(&format!("table scan {name}")), format!(r#"{{"id":{id}}}"#));
    }
}
