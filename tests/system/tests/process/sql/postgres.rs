//! [`Postgres`]: a temporary server, whose tables can be copied to Aspen.

use std::io::{BufRead, BufReader, Seek, Write};
use std::process::{Child, Command, Stdio};

use super::{create, load};
use crate::process::server::{reported, require};
use crate::process::txn::Node;

/// Returns the name, the fields, the key and the indexes of each table, as [`create`] takes them.
/// A domain is named after a type of Aspen, and the comment of a table has its indexes.
const TABLES: &str = r#"
    with field as (
        select attrelid, attnum, attname, attnotnull, case
            when typtype = 'e' then json_build_object('enum', array(
                select enumlabel from pg_enum where enumtypid = atttypid order by enumsortorder))
            when typname = 'numeric' and atttypmod > 0 then json_build_object(
                'decimal', array[(atttypmod - 4) / 65536, (atttypmod - 4) % 65536])
            else coalesce('{
                "int4": "s32", "int8": "s64", "float4": "f32", "float8": "f64", "text": "string",
                "bytea": "bytes", "numeric": {"decimal": null}, "timestamptz": "timestamp",
                "_int4": {"list": {"option": "s32"}}, "_text": {"list": "string"}
            }'::json -> typname::text, to_json(typname))
        end as type
        from pg_attribute join pg_type on pg_type.oid = atttypid
        where attnum > 0
    )
    select
        conrelid::regclass,
        string_agg(attname || ' ' || case
            when attnotnull then type else json_build_object('option', type)
        end, ';' order by attnum),
        string_agg(attname, ' ' order by array_position(conkey, attnum))
            filter (where attnum = any(conkey)),
        coalesce(obj_description(conrelid, 'pg_class'), '[]')::jsonb
    from pg_constraint join field on attrelid = conrelid
    where contype = 'p' and connamespace = 'public'::regnamespace
    group by conrelid;"#;

/// A server in the time zone UTC, which sorts text by its bytes. Dropping it deletes its files.
pub struct Postgres {
    /// Runs until its standard input is closed.
    server: Child,
    port: u16,
    password: String,
}

impl Postgres {
    pub fn start(port: u16) -> Postgres {
        require(Command::new("pg_virtualenv").arg("-h").output().is_ok(), "PostgreSQL");
        // If the test is killed, a write to its pipe would prevent the script's cleanup.
        let mut command = Command::new("sh");
        command.args(["-c", r#"exec pg_virtualenv "$@" 3>&1 >/dev/null"#, "sh"]);
        command.args(["-t", "-i", "--encoding=UTF8 --lc-collate=C --lc-ctype=C.UTF-8"]);
        command.args(["-o", "timezone=UTC", "-o", "jit=off"]);
        command.args(["sh", "-c", "echo $PGPASSWORD >&3; cat"]);
        command.env("PGPORT", port.to_string()).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut server = command.spawn().unwrap();

        let password = BufReader::new(server.stdout.take().unwrap()).lines().next();
        Postgres { server, port, password: password.expect("PostgreSQL starts").unwrap() }
    }

    /// Runs a script until its end, and returns what `psql` prints with these options.
    pub fn psql(&self, options: &[&str], script: &str) -> String {
        let mut command = Command::new("psql");
        command.args(["--no-psqlrc", "--quiet", "--host=localhost", "--username=postgres"]);
        command.env("PGPORT", self.port.to_string()).env("PGPASSWORD", &self.password);
        command.env("PGCLIENTENCODING", "UTF8").env("PGTZ", "UTC");
        let output = command.args(options).stdin(input(script)).output().unwrap();
        let (code, output, errors) = reported(output);
        assert_eq!(code, 0, "{errors}");
        output
    }

    /// Runs statements that must succeed, and returns their rows, with `|` between the values.
    pub fn run(&self, script: &str) -> String {
        self.psql(&["--set=ON_ERROR_STOP=1", "--no-align", "--tuples-only"], script)
    }

    /// Creates each table that has a primary key in Aspen, with the same rows.
    pub fn copy_tables(&self, node: &Node) {
        for table in self.run(TABLES).lines() {
            let [name, fields, key, indexes] = Vec::from_iter(table.split('|'))[..] else {
                panic!("{table} does not describe a table");
            };
            create(node, name, fields, &Vec::from_iter(key.split(' ')), indexes.parse().unwrap());
            load(node, name, self.run(&format!("copy {name} to stdout (format csv, header)")));
        }
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        // This closes its standard input.
        let _ = self.server.wait();
    }
}

/// Returns a standard input with this text. Unlike a pipe, it cannot block the test.
pub fn input(text: &str) -> Stdio {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(text.as_bytes()).unwrap();
    file.rewind().unwrap();
    file.into()
}
