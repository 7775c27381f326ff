//! The start of a connection: negotiation, cancel requests and the login.
//!
//! The password is sent in clear text, and encryption is declined, because the connection never
//! leaves the machine.

use std::collections::BTreeMap;
use std::sync::Arc;

use pgwire::messages::response::{GssEncResponse, SslResponse};
use pgwire::messages::startup::{
    Authentication, BackendKeyData, NegotiateProtocolVersion, SecretKey, Startup,
};
use pgwire::messages::{
    PgWireFrontendMessage as Frontend, SslNegotiationMetaMessage as Encryption,
};
use tokio::time::timeout;

use crate::clients::Clients;
use crate::error::{SqlError, code, excerpt};
use crate::limits::HANDSHAKE_TIMEOUT;
use crate::registry::{Handshake, Registry};
use crate::session::{Login, Session};
use crate::settings::Settings;
use crate::wire::{End, Wire};

/// A client may ask for GSSAPI encryption and for TLS before it starts.
const STARTUP_MESSAGES_MAX: usize = 3;

/// The prefix of the startup parameters that request extensions of the protocol.
const EXTENSION_PREFIX: &str = "_pq_.";

/// What all connections share.
pub struct Shared {
    pub clients: Clients,
    pub registry: Arc<Registry>,
    pub requires_idempotency_keys: bool,
}

/// Serves a connection until it ends.
pub async fn serve(shared: Arc<Shared>, mut wire: Wire, handshake: Handshake) {
    let login = tokio::select! {
        login = login(&shared, &mut wire) => login,
        () = handshake.evicted() => {
            let message = "too many connections are waiting to log in";
            Err(SqlError::new(code::TOO_MANY_CONNECTIONS, message).into())
        }
    };
    drop(handshake);
    match login {
        // A session is large, so only a connection that has logged in allocates one.
        Ok(login) => Box::pin(Session::new(wire, login).run()).await,
        Err(end) => wire.close(end).await,
    }
}

async fn login(shared: &Shared, wire: &mut Wire) -> Result<Login, End> {
    let Ok(greeting) = timeout(HANDSHAKE_TIMEOUT, greet(shared, wire)).await else {
        return Err(SqlError::protocol("timed out waiting for the login").into());
    };
    let (mut parameters, password) = greeting?;
    let client = tokio::select! {
        client = shared.clients.login(&password) => client,
        end = wire.stopping() => return Err(end),
    };
    let client =
        client.inspect_err(|error| tracing::info!("refused a login: {}", error.message))?;

    let user = parameters.remove("user").unwrap_or_default();
    let database = parameters.remove("database").unwrap_or_else(|| user.clone());
    let settings = initial_settings(&parameters)?;
    let backend = shared.registry.backend()?;
    wire.send(&Authentication::Ok);
    wire.send(&BackendKeyData::new(backend.id, SecretKey::I32(backend.secret)));
    let requires_idempotency_keys = shared.requires_idempotency_keys;
    Ok(Login { shared: client, backend, user, database, settings, requires_idempotency_keys })
}

/// Returns the startup parameters and the password.
async fn greet(
    shared: &Shared,
    wire: &mut Wire,
) -> Result<(BTreeMap<String, String>, String), End> {
    for _ in 0..STARTUP_MESSAGES_MAX {
        match wire.receive_startup().await? {
            Frontend::SslNegotiation(Encryption::PostgresSsl(_)) => wire.send(&SslResponse::Refuse),
            Frontend::SslNegotiation(_) => wire.send(&GssEncResponse::Refuse),
            Frontend::CancelRequest(request) => {
                if let Some(secret) = request.secret_key.as_i32() {
                    shared.registry.cancel(request.pid, secret);
                }
                return Err(End::Closed);
            }
            Frontend::Startup(startup) => {
                let parameters = negotiate_version(startup, wire);
                wire.send(&Authentication::CleartextPassword);
                return Ok((parameters, wire.receive_password().await?));
            }
            _ => break,
        }
    }
    Err(SqlError::protocol("expected a startup message").into())
}

/// Declines a newer minor version and all extensions. Returns the other parameters.
fn negotiate_version(startup: Startup, wire: &mut Wire) -> BTreeMap<String, String> {
    let (extensions, parameters): (BTreeMap<_, _>, _) =
        startup.parameters.into_iter().partition(|(name, _)| name.starts_with(EXTENSION_PREFIX));
    if startup.protocol_number_minor > 0 || !extensions.is_empty() {
        let names = extensions.into_keys().collect();
        wire.send(&NegotiateProtocolVersion::new(Startup::PROTOCOL_VERSION_3_0, names));
    }
    parameters
}

fn initial_settings(parameters: &BTreeMap<String, String>) -> Result<Settings, SqlError> {
    let mut settings = Settings::default();
    // As in PostgreSQL, a parameter of its own overrides one in `options`.
    let options = parameters.get("options").map_or(vec![], |options| split_options(options));
    for option in options.iter().filter(|option| *option != "-c") {
        let assignment = option.strip_prefix("-c").or(option.strip_prefix("--")).unwrap_or(option);
        let Some((name, value)) = assignment.split_once('=') else {
            let message = format!("invalid startup option \"{}\"", excerpt(option));
            return Err(SqlError::new(code::SYNTAX_ERROR, message).hint("Write -c name=value."));
        };
        settings.set(&name.to_ascii_lowercase().replace('-', "_"), value)?;
    }
    for (name, value) in parameters.iter().filter(|(name, _)| *name != "options") {
        settings.set(&name.to_ascii_lowercase(), value)?;
    }
    Ok(settings)
}

/// Splits at spaces. A backslash makes the next character literal.
fn split_options(options: &str) -> Vec<String> {
    let mut words = vec![];
    let mut word = String::new();
    let mut letters = options.chars();
    while let Some(letter) = letters.next() {
        match letter {
            '\\' => word.extend(letters.next()),
            _ if letter.is_ascii_whitespace() => words.push(std::mem::take(&mut word)),
            _ => word.push(letter),
        }
    }
    words.push(word);
    words.retain(|word| !word.is_empty());
    words
}
