//! Arguments and results convert exactly, or are refused.

use aspen_tests::guests::component;
use pgwire::messages::extendedquery::{Bind, Describe, Parse, Sync};

use super::driver::{Site, bind, execute, messages, parse};

/// The arguments of `wire.echo` as PostgreSQL prints them, at the ends of their ranges.
const EVERYTHING: [&str; 16] = [
    "t",
    "-128",
    "65535",
    "-9223372036854775808",
    "18446744073709551615",
    "0.1",
    "-Infinity",
    "-1000.10",
    "é",
    " it's ",
    "dark-blue",
    r"\x00ff",
    "0001-01-01",
    "9999-12-31 23:59:59.99999+00",
    "67e55044-10b1-426f-9247-bb680e5fe0c8",
    r#"{"big_number":"18446744073709551615","price":"0.10","tags":["a"]}"#,
];

const INT2: u32 = 21;
const FLOAT8: u32 = 701;
const TEXT: u32 = 25;
const NUMERIC: u32 = 1700;

/// Returns a call of `wire.echo` that selects a column, with an expression for that argument.
fn echo(column: &str, expression: &str) -> String {
    let names = "truth tiny short long huge single double price letter text color bytes day time \
                 id nested";
    let mut arguments = vec![];
    for (name, value) in names.split_whitespace().zip(EVERYTHING) {
        let literal = format!("$${value}$$");
        arguments.push(format!("{name} => {}", if name == column { expression } else { &literal }));
    }
    format!("SELECT {column} FROM wire.echo({})", arguments.join(", "))
}

#[tokio::test]
async fn every_type_makes_a_round_trip_in_both_formats() {
    let site = Site::start().await;
    let mut driver = site.connect().await;
    let parameters = Vec::from_iter((1..=16).map(|number| format!("${number}"))).join(", ");
    let statement = parse("echo", &format!("CALL wire.echo({parameters})"));
    let describe = Describe::new(b'S', Some("echo".into()));
    assert_eq!(
        driver.exchange(&messages![statement, describe, Sync::new()]).await,
        "1|t [16, 21, 23, 20, 1700, 700, 701, 1700, 25, 25, 25, 17, 1082, 1184, 2950, 114]|\
         T truth:16 tiny:21 short:23 long:20 huge:1700(140004) single:700 double:701 price:1700 \
         letter:25 text:25 color:25 bytes:17 day:1082 time:1184 id:2950 nested:114 missing:23|Z I"
    );

    // Send text and receive binary, and then send that and receive text.
    let mut to_binary = bind("echo", &EVERYTHING);
    to_binary.result_column_format_codes = vec![1];
    let replies = driver.exchange(&messages![to_binary, execute(), Sync::new()]).await;
    assert!(replies.ends_with("C CALL|Z I"), "{replies} {:?}", driver.error);
    let binary = driver.row[..16].to_vec();
    let to_text = Bind::new(None, Some("echo".into()), vec![1], binary, vec![]);
    assert_eq!(
        driver.exchange(&messages![to_text, execute(), Sync::new()]).await,
        format!("2|D {},NULL|C CALL|Z I", EVERYTHING.join(","))
    );
}

#[tokio::test]
async fn parameter_is_decoded_as_its_declared_type() {
    let site = Site::start().await;
    let mut driver = site.connect().await;
    // 1 and 28 zeros, and then a 1: a numeric with 29 decimal places.
    let too_fine = [0, 1, 0xff, 0xf8, 0, 0, 0, 29, 0x03, 0xe8];
    for (column, oid, format, value, expected) in [
        ("long", INT2, 1, &5_i16.to_be_bytes()[..], "D 5"),
        ("long", FLOAT8, 1, &5.0_f64.to_be_bytes(), "D 5"),
        ("long", FLOAT8, 1, &5.5_f64.to_be_bytes(), "E 22P02"),
        ("long", FLOAT8, 1, &1e17_f64.to_be_bytes(), "E 42804"),
        ("long", 0, 1, &5_i16.to_be_bytes(), "E 22P03"),
        ("huge", INT2, 1, &(-1_i16).to_be_bytes(), "E 22003"),
        ("single", FLOAT8, 1, &0.1_f64.to_be_bytes(), "D 0.1"),
        ("single", FLOAT8, 1, &(1.0_f64 / 3.0).to_be_bytes(), "E 22003"),
        ("price", FLOAT8, 1, &0.1_f64.to_be_bytes(), "E 42804"),
        ("price", NUMERIC, 0, b"1E-7", "D 0.0000001"),
        ("price", NUMERIC, 1, &too_fine, "E 22P02"),
        ("price", NUMERIC, 0, b"NaN", "E 22P02"),
        ("text", INT2, 1, &5_i16.to_be_bytes(), "E 42804"),
        ("text", 0, 0, b"\xff", "E 22021"),
        ("bytes", TEXT, 0, br"\x00", "E 42804"),
        ("time", 1114, 1, &0_i64.to_be_bytes(), "E 42804"),
        ("time", 1184, 1, &i64::MAX.to_be_bytes(), "E 22023"),
        ("day", 1082, 1, &(-1_i32).to_be_bytes(), "D 1999-12-31"),
        ("id", 869, 0, b"127.0.0.1", "E 42804"),
    ] {
        let replies = driver.with_parameter(&echo(column, "$1"), oid, format, value).await;
        assert_eq!(replies.trim_end_matches("|C SELECT 1"), expected, "{column} {value:?}");
    }

    // JDBC's `{? = call f(?)}` sends a parameter of type void for the result.
    let call =
        Parse::new(None, "select * from wire.total($1,$2) as result".into(), vec![2278, 1043]);
    let values = Bind::new(None, None, vec![], vec![None, Some("a".into())], vec![]);
    let all = messages![call, values, Describe::new(b'P', None), execute(), Sync::new()];
    assert_eq!(driver.exchange(&all).await, "1|2|T result:20|D 0|C SELECT 1|Z I");
}

#[tokio::test]
async fn literal_is_converted_exactly_or_refused() {
    let site = Site::start().await;
    let mut driver = site.connect().await;
    for (column, expression, expected) in [
        ("tiny", "128", "22003"),
        ("tiny", "(-5.0)", "-5"),
        ("tiny", "1.5::int", "22P02"),
        ("tiny", "NULL", "22004"),
        ("tiny", "$1", "42P02"),
        ("single", "0.333333333333::real", "0.33333334"),
        ("double", "9007199254740993", "22003"),
        ("text", "007", "42804"),
        ("letter", "'ab'", "22P02"),
        ("color", "'blue'", "22P02"),
        ("time", "'2030-01-31 08:00:00'", "22P02"),
        ("time", "TIMESTAMPTZ '2030-01-31T08:00:00+05:30'", "2030-01-31 02:30:00+00"),
        ("nested", r#"'{"big_number": 1, "price": 1, "tags": [], "more": 1}'"#, "22P02"),
        ("nested", r#"'{"big_number": 1, "big_number": 2, "price": 1, "tags": []}'"#, "22P02"),
        (
            "nested",
            r#"'{"big_number": 9007199254740993, "price": 0.10000000000000000001, "tags": []}'"#,
            r#"{"big_number":"9007199254740993","price":"0.10000000000000000001","tags":[]}"#,
        ),
    ] {
        assert_eq!(driver.values(&echo(column, expression)).await, expected, "{expression}");
    }

    for list in ["ARRAY[1.50, -2]", "'{1.50,\"-2\"}'", "'[1.50, \"-2\"]'", "'{1.50,-2}'::numeric[]"]
    {
        assert_eq!(driver.values(&format!("CALL wire.decimals({list})")).await, "1.50|-2");
    }
    // One dimension, no nulls, smallint; two elements from 1.
    let header = [1, 0, 21, 2, 1].map(i32::to_be_bytes).concat();
    let array = [&header[..], &[0, 0, 0, 2, 0, 7, 0, 0, 0, 2, 0, 8]].concat();
    let replies = driver.with_parameter("CALL wire.decimals($1)", 1005, 1, &array).await;
    assert_eq!(replies, "D 7|D 8|C CALL");
}

#[tokio::test]
async fn decimal_with_more_digits_than_declared_is_an_invalid_argument() {
    let site = Site::start().await;
    let mut driver = site.connect().await;
    assert_eq!(driver.values("CALL wire.gross(1.25, '{}')").await, "1.25");
    for (arguments, reason) in [
        ("1.255, '{}'", "argument amount: 1.255 has more than 2 decimal places"),
        (r#"1, '{"fixed": 100}'"#, "argument fees.fixed: 100 is too large for decimal(4, 2)"),
    ] {
        assert_eq!(driver.values(&format!("CALL wire.gross({arguments})")).await, "22023");
        assert!(driver.error(b'M').contains(reason), "{}", driver.error(b'M'));
    }
}

#[tokio::test]
async fn nested_types_make_a_round_trip_as_json() {
    let site = Site::start().await;
    site.client.functions().upload("echo", component("echo")).await.unwrap();
    let mut driver = site.connect().await;
    for (function, value) in [
        ("figure", r#""nothing""#),
        ("figure", r#"{"painted":["red",[{"x":1.5,"y":"NaN"}]]}"#),
        ("rights", r#"["read","grant_all"]"#),
        ("nested", r#"{"some":null}"#),
        ("nested", r#"{"some":[null,"a"]}"#),
    ] {
        let call = format!("CALL echo.{function}('{value}', routing_key => 'k')");
        assert_eq!(driver.values(&call).await, value);
    }
    let results =
        r#"CALL echo.results('[{"ok":"1"},{"err":"ok"}]', '"ok"', '"err"', routing_key => 1)"#;
    assert_eq!(driver.values(results).await, r#"[{"ok":"1"},{"err":"ok"}],"ok","err""#);
    assert_eq!(driver.values("CALL echo.nested(NULL, routing_key => 'k')").await, "NULL");
    assert_eq!(driver.values("CALL echo.nested(NULL)").await, "42883");
    assert!(driver.error(b'H').contains("routing_key"));
    assert_eq!(driver.values("CALL echo.panic(routing_key => 'k')").await, "38000");
}

#[tokio::test]
async fn result_has_rows_and_error_has_data() {
    let site = Site::start().await;
    let mut driver = site.connect().await;
    let first = "SELECT * FROM wire.first_line('a')";
    assert_eq!(driver.query(first).await, "T position:20 text:25|C SELECT 0|Z I");
    assert_eq!(driver.query("CALL wire.add('a', 5)").await, "T add:20|D 5|C CALL|Z I");
    assert_eq!(driver.values(first).await, "1,5");
    assert_eq!(
        driver.query("SELECT text AS t, position FROM wire.lines('a', 2, 0)").await,
        "T t:25 position:20|D 5,1|D 5,2|C SELECT 2|Z I"
    );

    assert_eq!(driver.values("CALL wire.add('a', -6)").await, "P0001");
    assert_eq!(driver.error(b'D'), r#"{"negative":{"total":"-1"}}"#);
    assert!(driver.error(b'M').ends_with(r#"error: {"negative":{"total":"-1"}}"#));
    for (query, code, text) in [
        ("CALL wire.ad('a', 1)", "42883", "did you mean add?"),
        ("CALL wyre.add('a', 1)", "42883", "available: wire"),
        ("CALL wire.add('a')", "42883", "argument amount is missing"),
        ("CALL wire.add('a', 1, 2)", "42883", "too many arguments"),
        ("CALL wire.add('a', 1, name => 'b')", "42883", "given twice"),
        ("CALL wire.add('a', 1, idempotencykey => 'b')", "42883", "no parameter idempotencykey"),
        ("SELECT nothing FROM wire.lines('a', 1, 1)", "42703", "position, text"),
        ("UPDATE account SET cents = 0", "0A000", "not a SQL server"),
    ] {
        assert_eq!(driver.values(query).await, code, "{query}");
        assert!(driver.error(b'M').contains(text), "{:?}", driver.error);
    }
    assert_eq!(site.total("a").await, 5);
}
