//! [`Input`]: recognizes the kind of a file by its first bytes, and decompresses gzip.
//!
//! Guarantees that a file of another kind gets one error that names it, instead of one per line.

use std::fs::File;
use std::io::{BufRead, BufReader, Cursor, Read};
use std::path::Path;

use flate2::read::MultiGzDecoder;

/// Number of bytes by which a file is recognized. Some dumps start with a short license.
const PREFIX_BYTES: u64 = 2048;

/// The first bytes of gzip (RFC 1952, section 2.3.1).
const GZIP_MAGIC: &[u8] = b"\x1f\x8b";

/// The offset of the word `ustar` in a tar archive (POSIX, `pax`).
const TAR_MAGIC_OFFSET: usize = 257;

/// The magic number of Parquet, and the first byte of a page header or of the metadata.
const PARQUET_MAGIC: &[u8] = b"PAR1\x15";

/// The first bytes of Arrow's IPC formats (arrow.apache.org/docs/format/Columnar.html).
const ARROW_FILE_MAGIC: &[u8] = b"ARROW1\0";
const ARROW_STREAM_MAGIC: &[u8] = b"\xff\xff\xff\xff";

const BY_NAME: &str = "pass the name of the uncompressed file to `aspen table import`";
const RESTORE: &str = "convert it with `pg_restore -f -`";
const DECOMPRESS: &str = "decompress it first; only gzip is read directly";
const EXPORT: &str = "export its rows as CSV, and import those with `aspen table import`";

/// The first bytes of the binary formats that cannot be imported, their names, and the remedies.
const UNSUPPORTED: [(&[u8], &str, &str); 13] = [
    (b"PGDMP", "an archive of pg_dump", RESTORE),
    (b"PGCOPY\n", "the binary format of COPY", EXPORT),
    (PARQUET_MAGIC, "a Parquet file", BY_NAME),
    (ARROW_FILE_MAGIC, "an Arrow file", BY_NAME),
    (ARROW_STREAM_MAGIC, "an Arrow stream", "import it with `aspen table import --arrow-stream`"),
    (b"SQLite format 3\0", "an SQLite database", EXPORT),
    (b"PK\x03\x04", "a ZIP archive or a spreadsheet", "unpack it, or save it as CSV"),
    (b"\x28\xb5\x2f\xfd", "compressed with Zstandard", DECOMPRESS),
    (b"\x04\x22\x4d\x18", "compressed with LZ4", DECOMPRESS),
    (b"\xfd7zXZ\0", "compressed with xz", DECOMPRESS),
    (b"BZh91AY&SY", "compressed with bzip2", DECOMPRESS),
    (b"\xff\xfe", "text in UTF-16", "convert it to UTF-8"),
    (b"\xfe\xff", "text in UTF-16", "convert it to UTF-8"),
];

/// How SQL scripts start, in upper case.
const SQL_STARTS: [&str; 10] =
    ["--", "/*", "BEGIN", "CREATE ", "DROP ", "INSERT ", "PRAGMA ", "SET ", "USE ", "\\RESTRICT "];

/// A statement at the start of every dump since 2018. It identifies Rails' `structure.sql`, which
/// lacks the first comments.
const DUMP_PREAMBLE: &str = "SELECT pg_catalog.set_config('search_path', '', false);";

/// The formats that the binary `aspen-sql` reads and writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Columnar {
    Parquet,
    ArrowFile,
    ArrowStream,
}

impl Columnar {
    /// Recognizes a regular file. Reading the start of a pipe would consume it.
    pub fn of_file(path: &Path) -> Option<Columnar> {
        if path == Path::new("-") || !path.is_file() {
            return None;
        }
        let prefix = read_prefix(&mut File::open(path).ok()?).ok()?;
        if prefix.starts_with(PARQUET_MAGIC) {
            Some(Self::Parquet)
        } else if prefix.starts_with(ARROW_FILE_MAGIC) {
            Some(Self::ArrowFile)
        } else {
            prefix.starts_with(ARROW_STREAM_MAGIC).then_some(Self::ArrowStream)
        }
    }
}

/// The uncompressed content of a file.
pub struct Input {
    /// True for the plain output of `pg_dump`.
    pub is_dump: bool,
    pub content: Box<dyn BufRead + Send>,
}

impl Input {
    /// Reads the start of `source`. Any text is accepted as CSV if `may_be_csv`.
    ///
    /// # Errors
    /// The kind of the file and a remedy, if it cannot be imported.
    pub fn open(mut source: Box<dyn Read + Send>, may_be_csv: bool) -> Result<Input, String> {
        let mut prefix = read_prefix(&mut source)?;
        if prefix.starts_with(GZIP_MAGIC) {
            source = Box::new(MultiGzDecoder::new(Cursor::new(prefix).chain(source)));
            prefix = read_prefix(&mut source)?;
        }
        let is_dump = recognize(&prefix, may_be_csv)?;
        let content = BufReader::with_capacity(64 << 10, Cursor::new(prefix).chain(source));
        Ok(Input { is_dump, content: Box::new(content) })
    }
}

fn read_prefix(source: &mut impl Read) -> Result<Vec<u8>, String> {
    let mut prefix = vec![];
    source.take(PREFIX_BYTES).read_to_end(&mut prefix).map_err(|error| error.to_string())?;
    Ok(prefix)
}

/// Returns true for a dump, and false for rows.
fn recognize(prefix: &[u8], may_be_csv: bool) -> Result<bool, String> {
    for (magic, kind, remedy) in UNSUPPORTED {
        if prefix.starts_with(magic) {
            return Err(format!("this is {kind}; {remedy}"));
        }
    }
    if prefix.get(TAR_MAGIC_OFFSET..).is_some_and(|rest| rest.starts_with(b"ustar"))
        && prefix.contains(&0)
    {
        return Err(format!("this is a tar archive; if pg_dump wrote it, {RESTORE}"));
    }

    let text = String::from_utf8_lossy(prefix);
    let text = text.trim_start_matches('\u{feff}').trim_ascii_start();
    let upper_case = text.to_ascii_uppercase();
    if !SQL_STARTS.iter().any(|start| upper_case.starts_with(start)) {
        return Ok(false);
    }
    for line in text.lines() {
        if line == "-- PostgreSQL database dump" || line == DUMP_PREAMBLE {
            return Ok(true);
        }
        if line == "-- PostgreSQL database cluster dump" {
            return Err("this is the output of pg_dumpall; dump one database with pg_dump".into());
        }
        if line.starts_with("-- MySQL dump") || line.starts_with("-- MariaDB dump") {
            return Err(format!("this is a dump of MySQL or MariaDB; {EXPORT}"));
        }
    }
    if may_be_csv {
        return Ok(false);
    }
    Err("this is an SQL script, without the header of pg_dump; run it in its database, and import \
         a dump of PostgreSQL or CSV files"
        .into())
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use flate2::write::GzEncoder;

    use super::*;

    fn open(bytes: &[u8]) -> Result<Input, String> {
        Input::open(Box::new(Cursor::new(bytes.to_vec())), false)
    }

    fn gzip(text: &str) -> Vec<u8> {
        let mut encoder = GzEncoder::new(vec![], Default::default());
        encoder.write_all(text.as_bytes()).unwrap();
        encoder.finish().unwrap()
    }

    #[test]
    fn file_of_another_kind_is_named() {
        for (start, kind) in [
            (&b"PGDMP\x01\x10"[..], "archive of pg_dump"),
            (b"PAR1\x15\x04", "Parquet"),
            (b"ARROW1\0\0", "Arrow"),
            (b"--\n-- PostgreSQL database cluster dump\n--\n", "pg_dumpall"),
            (b"/*M!999999 */\n-- MariaDB dump 10.19\n", "MySQL"),
            (b"\npragma foreign_keys=OFF;", "SQL script"),
            (&gzip("PGDMP"), "archive of pg_dump"),
        ] {
            let error = open(start).err().unwrap();
            assert!(error.contains(kind), "{error}");
        }
    }

    #[test]
    fn csv_may_start_like_sql() {
        assert_eq!(recognize(b"begin,end\n1,2\n", true), Ok(false));
        assert_eq!(recognize(b"--\r\n-- PostgreSQL database dump\r\n", true), Ok(true));
    }

    #[test]
    fn gzip_is_read_to_its_last_member_and_must_be_complete() {
        let long = "{}\n".repeat(10_000);
        let bytes = [gzip(&long), gzip("last\n")].concat();
        let mut text = String::new();
        open(&bytes).unwrap().content.read_to_string(&mut text).unwrap();
        assert_eq!(text, long + "last\n");
        let mut cut = open(&bytes[..bytes.len() - 4]).unwrap();
        assert!(cut.content.read_to_string(&mut text).is_err());
    }
}
