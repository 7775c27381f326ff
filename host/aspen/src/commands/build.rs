//! `aspen new` and `aspen build`: create a function project and build it into a component.

use std::path::{Path, PathBuf};

use aspen_functions::check;
use aspen_import::{Design, Input, ProposedTable};
use clap::Args;

use crate::commands::common::rows::open;
use crate::failure::Failure;
use crate::print::{Table, print_line, progress_bar, warn};
use aspen_toolchain::build::{BuildError, BuildOptions, build, componentize};
use aspen_toolchain::client_gen::error::ClientGenError;
use aspen_toolchain::client_gen::{Options, from_path, signatures};
use aspen_toolchain::declarations::{declare, derived_wit};
use aspen_toolchain::language::Language;
use aspen_toolchain::scaffold::{self, REPORT_FILE, Tables};

/// `aspen new`
#[derive(Debug, Args)]
pub struct New {
    /// Name of the directory and of the function (a-z, 0-9, '-').
    pub name: String,
    /// The language of the function
    #[arg(long, value_enum, default_value = "rust")]
    pub lang: Language,
    /// Declare the tables, keys, indexes and enums in this output of pg_dump, which may be
    /// compressed with gzip; `-` reads standard input.
    #[arg(long, value_name = "FILE")]
    pub from_dump: Option<PathBuf>,
}

/// `aspen build`
#[derive(Debug, Default, Args)]
pub struct Build {
    /// The project directory, or a core module with an embedded WIT world.
    #[arg(default_value = ".")]
    pub dir: PathBuf,
    /// Output file [default: NAME.wasm in the function's directory, or NAME.component.wasm
    /// beside the module]
    #[arg(short, long)]
    pub output: Option<PathBuf>,
    /// Cargo target directory, which projects can share to reuse compiled dependencies
    /// [default: target/guests in the workspace]
    #[arg(long, env = "ASPEN_TARGET_DIR", hide_env_values = true, value_name = "DIR")]
    pub target_dir: Option<PathBuf>,
    /// The WIT file or directory whose doc comments declare the functions' routing
    /// [default: wit in the project directory]
    #[arg(long, value_name = "PATH")]
    pub wit: Option<PathBuf>,
    /// Also write the WIT that was derived from the functions to this file.
    #[arg(long, value_name = "FILE")]
    pub emit_wit: Option<PathBuf>,
}

/// Creates a function project.
pub fn new(options: &New) -> Result<(), Failure> {
    let name = &options.name;
    let language = options.lang;
    if let Some(dump) = &options.from_dump {
        return new_from_dump(name, language, dump);
    }
    let component = scaffold::create(name, language)?;
    let upload = format!("aspen upload {} --name {name}", component.display());
    let next = format!("aspen test {name}\n  aspen build {name}\n  {upload}");
    print_line(&format!("Created a {language} function in {name}/. Next:\n  {next}"))
}

/// Creates a project that declares the tables of a dump.
fn new_from_dump(name: &str, language: Language, file: &Path) -> Result<(), Failure> {
    scaffold::check_name(name)?;
    let bar = progress_bar("{spinner} examining the rows: {bytes}");
    let read = |input: Input| match input.is_dump {
        true => Design::of_dump(input.content),
        false => Err("this is not the plain output of pg_dump".into()),
    };
    let design = Input::open(Box::new(bar.wrap_read(open(file)?)), false).and_then(read);
    bar.finish_and_clear();
    let design =
        design.map_err(|reason| Failure::usage(format!("{}: {reason}", file.display())))?;

    let schemas = design.tables.iter().map(|table| table.schema.clone()).collect();
    let tables = Tables { schemas, enums: design.enums.clone(), report: design.report() };
    let component = scaffold::create_with_tables(name, language, &tables)?;

    let mut table = Table::new("table, tag, rest of the key, >indexes");
    for ProposedTable { schema, .. } in &design.tables {
        table.row(&[
            &schema.name,
            &schema.key[0],
            &schema.key[1..].join(", "),
            &schema.indexes.len(),
        ]);
    }
    table.print()?;
    let mut text = String::from("\n");
    if !design.omitted.is_empty() {
        text += "Not carried over, or changed:\n";
    }
    for (kind, items) in &design.omitted {
        text += &format!("  {kind}: {}\n", items.len());
    }
    print_line(&format!(
        "{text}Created a {language} function in {name}/. Review {name}/{REPORT_FILE}. Next:\n  \
         aspen build {name}\n  aspen upload {} --name {name}\n  aspen data import {}",
        component.display(),
        file.display()
    ))
}

/// Builds a function and writes the component if it passes the same validation that a node
/// performs.
pub fn run(options: &Build) -> Result<(), Failure> {
    component(options).map(drop)
}

/// Builds and writes a component as [`run`] does, and returns it.
pub(super) fn component(options: &Build) -> Result<Vec<u8>, Failure> {
    let Build { dir, output, target_dir, wit: declared, emit_wit } = options;

    if let Some(path) = [dir].into_iter().chain(declared).find(|path| !path.exists()) {
        return Err(Failure::other(format!("{} does not exist", path.display())));
    }
    let (component, usual) = if dir.is_file() {
        let mut component = componentize(dir).map_err(Failure::other)?;
        declare(&mut component, &declared.clone().unwrap_or_default()).map_err(Failure::other)?;
        (component, dir.with_extension("component.wasm"))
    } else {
        let wit = dir.join("wit");
        let functions = if wit.is_dir() && !dir.join("Cargo.toml").exists() {
            signatures(&wit).map_err(Failure::other)?
        } else {
            vec![]
        };
        let options =
            BuildOptions { target_dir: target_dir.clone(), functions, wit: declared.clone() };
        let built = build(dir, &options).map_err(|e| Failure::other(with_reason(dir, &e)))?;
        (built.component, dir.join(file_name(&built.path)))
    };
    let manifest = check(&component).map_err(|error| {
        Failure::other(format!("{} cannot be uploaded: {error}", dir.display()))
    })?;
    let output = output.as_ref().unwrap_or(&usual);
    write(output, &component)?;
    if let Some(path) = emit_wit {
        let missing = || Failure::usage("--emit-wit requires functions without hand-written WIT");
        write(path, derived_wit(&component).ok_or_else(missing)?.as_bytes())?;
    }
    print_line(&format!("{} ({} bytes)", output.display(), component.len()))?;
    warn(&component, &manifest);
    Ok(component)
}

fn write(path: &Path, bytes: &[u8]) -> Result<(), Failure> {
    std::fs::write(path, bytes)
        .map_err(|error| Failure::other(format!("cannot write {}: {error}", path.display())))
}

/// Formats a build error, naming any unsupported type in the crate's WIT. The compiler's errors
/// refer only to the generated code, not to the type.
fn with_reason(dir: &Path, error: &BuildError) -> String {
    let wit = || from_path(&dir.join("wit"), &Options::default());
    match error {
        BuildError::Cargo { .. } => match wit() {
            Err(reason @ ClientGenError::Unsupported { .. }) => format!("{error}: {reason}"),
            _ => error.to_string(),
        },
        _ => error.to_string(),
    }
}

/// Derives the output file name `NAME.wasm` from the build artifact `NAME.component.wasm`.
fn file_name(built: &Path) -> String {
    let name = built.file_name().map(|name| name.to_string_lossy().into_owned());
    name.unwrap_or_default().replace(".component.", ".")
}
