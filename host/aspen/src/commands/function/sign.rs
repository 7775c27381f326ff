//! `aspen function sign` and the signature file format.
//!
//! The file is JSON with `name` and the hex fields `component` (SHA-256), `publisher` (public key)
//! and `signature`. Out of scope: verification, which the nodes perform.

use std::path::PathBuf;

use aspen_client::{Caller, Client, ComponentHash, Name, Signature};
use clap::Args;
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::commands::common::connect::read_secret;
use crate::commands::common::values::{name, read_file};
use crate::failure::Failure;
use crate::print::emit;

const SIGN_HELP: &str = "\
Examples:
  # Publisher: generate a key pair and print the public key
  aspen auth new-key release.key
  # Administrator: require signatures for `shop` and trust that key
  aspen auth role release sign:shop
  aspen auth add ci --role release --key PUBLIC_KEY
  # Publisher: sign the component and upload it
  aspen function sign shop.wasm --name shop --key-file release.key
  aspen upload shop.wasm --name shop --signature shop.wasm.sig";

/// `aspen function sign`
#[derive(Debug, Args)]
#[command(after_help = SIGN_HELP)]
pub struct Sign {
    /// Path to the component.
    pub file: PathBuf,
    /// The alias under which the component may run.
    #[arg(long, value_parser = name)]
    pub name: Name,
    /// The publisher's secret key, from `aspen auth new-key`.
    #[arg(long, value_name = "FILE")]
    pub key_file: PathBuf,
    /// Output file [default: the component path with .sig appended]
    #[arg(long, value_name = "FILE")]
    pub output: Option<PathBuf>,
    /// Print as JSON.
    #[arg(long)]
    pub json: bool,
}

/// The option shared by commands that point an alias to a component.
#[derive(Debug, Args)]
pub struct SignatureOption {
    /// A signature from `aspen function sign`, if the alias requires one. The cluster stores the
    /// signature.
    #[arg(long, value_name = "FILE")]
    pub signature: Option<PathBuf>,
}

#[derive(Serialize, Deserialize)]
struct SignatureFile {
    name: String,
    component: String,
    publisher: String,
    signature: String,
}

/// Signs a component.
pub fn run(options: &Sign) -> Result<(), Failure> {
    let Sign { file, name, key_file, output, json } = options;
    let secret = read_secret(key_file)?;
    let checked = aspen_functions::check(&read_file(file)?);
    let component = checked.map_err(|error| Failure::at(file, error))?.component;
    let content = json!(SignatureFile {
        name: name.to_string(),
        component: component.to_string(),
        publisher: secret.public().to_string(),
        signature: HEXLOWER.encode(&secret.sign(Signature::message(name, component).as_bytes())),
    });
    let output = output.clone().unwrap_or_else(|| file.with_added_extension("sig"));
    if std::fs::read(&output).is_ok_and(|old| !old.is_empty() && parse(&old).is_none()) {
        return Err(Failure::at(&output, "the file exists and is not a signature"));
    }
    std::fs::write(&output, format!("{content}\n")).map_err(|error| Failure::at(&output, error))?;
    emit(
        *json,
        &format!("{}: signed sha256:{component} for alias {name}", output.display()),
        &content,
    )
}

impl SignatureOption {
    /// Sends the signature to the cluster, if one was given.
    pub async fn send(
        &self,
        client: &Client,
        name: &str,
        component: ComponentHash,
    ) -> Result<(), Failure> {
        let Some(path) = &self.signature else { return Ok(()) };
        let found = parse(&read_file(path)?);
        let (signed, signature) =
            found.ok_or_else(|| Failure::at(path, "not a valid signature file"))?;
        if signed != name {
            return Err(Failure::at(
                path,
                format!("the signature is for alias {signed}, not for {name}"),
            ));
        }
        if signature.component != component {
            return Err(Failure::at(
                path,
                "the signature is for a different component: sign the component again after each \
                 build",
            ));
        }
        Ok(client.admin().add_signature(name, signature).await?)
    }
}

fn parse(text: &[u8]) -> Option<(String, Signature)> {
    let file: SignatureFile = serde_json::from_slice(text).ok()?;
    let unhex = |text: &str| HEXLOWER.decode(text.as_bytes()).ok();
    let publisher = Caller::new(unhex(&file.publisher)?.try_into().ok()?);
    let component = file.component.parse().ok()?;
    let bytes = unhex(&file.signature)?.into();
    Some((file.name, Signature { component, publisher, bytes }))
}
