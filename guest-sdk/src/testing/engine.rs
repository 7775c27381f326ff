//! The client of `aspen test`: sends a call to the engine that runs the built component.
//!
//! The protocol is described in `docs/design/aspen-test.md`. The test panics if the engine is
//! missing or rejects a request; a function fault is returned as a result.

use std::any::type_name;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::{env, fmt};

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value as Json, json};

use super::wire::{self, Error, hex, items, number, text, unhex};
use super::world::World;
use crate::record::Versioned;

/// An exported function, such as `counter::add`, whose parameters are the tuple `Args`.
pub trait Export<Args> {
    /// The function's result.
    type Output;
}

macro_rules! exports {
    () => {
        impl<Function: FnOnce() -> R, R> Export<()> for Function {
            type Output = R;
        }
    };
    ($first:ident $($rest:ident)*) => {
        impl<Function, R, $first, $($rest),*> Export<($first, $($rest),*)> for Function
        where
            Function: FnOnce($first, $($rest),*) -> R,
        {
            type Output = R;
        }
        exports!($($rest)*);
    };
}

exports!(A B C D E F G H I J K L M N O P);

/// A call that panicked, ran out of fuel or broke a rule. It wrote nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Fault {
    /// The message that a cluster would return to the caller.
    pub message: String,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Fault {}

/// Runs the export `F` on `world`, and applies its writes, log and fuel.
pub(super) fn call<F, Args>(
    world: &mut World,
    args: &Args,
) -> Result<Result<F::Output, Fault>, Error>
where
    F: Export<Args, Output: DeserializeOwned>,
    Args: Serialize,
{
    let stream = connect()?;
    let described = round_trip(&stream, &json!({ "op": "describe" }))?;
    // The name of a function item ends with the method: `<Component as Guest>::add`.
    let method = type_name::<F>().rsplit("::").next().unwrap_or_default();
    let is_it = |it: &&Json| text(&it["name"]).is_ok_and(|name| wire::field_name(name) == method);
    let signature = items(&described["functions"])?.iter().find(is_it);
    let signature = signature.ok_or("the component exports no function of this name")?;
    let args = wire::arguments(items(&signature["params"])?, args)?;
    let response = round_trip(&stream, &request(world, &signature["name"], args))?;
    apply(world, &response)?;
    Ok(match response["fault"].as_str() {
        Some(message) => Err(Fault { message: message.into() }),
        None => Ok(wire::result(&signature["result"], &response["result"])?),
    })
}

/// Expires the next key or fires the next timer that is due by `until_ms`. Returns false if there
/// is none.
pub(super) fn advance(world: &mut World, until_ms: u64) -> Result<bool, Error> {
    let mut request = request(world, &"".into(), vec![]);
    request["op"] = "advance".into();
    request["until_ms"] = until_ms.to_string().into();
    let response = round_trip(&connect()?, &request)?;
    if response["time_ms"].is_null() {
        return Ok(false);
    }
    world.time_ms = number(&response["time_ms"])?;
    apply(world, &response)?;
    response["fault"].as_str().map_or(Ok(true), |fault| Err(fault.into()))
}

fn connect() -> Result<UnixStream, Error> {
    let socket = env::var_os("ASPEN_TEST_SOCKET");
    let socket = socket.ok_or("this test calls the component: run it with `aspen test`")?;
    Ok(UnixStream::connect(socket)?)
}

fn round_trip(mut stream: &UnixStream, request: &Json) -> Result<Json, Error> {
    stream.write_all(format!("{request}\n").as_bytes())?;
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line)?;
    let response: Json = serde_json::from_str(&line)?;
    match response["refused"].as_str() {
        Some(reason) => Err(reason.into()),
        None => Ok(response),
    }
}

fn request(world: &World, function: &Json, args: Vec<Json>) -> Json {
    let records = world.records.iter().map(|(key, record)| {
        json!({
            "key": hex(key),
            "value": hex(&record.value),
            "version": record.version.to_string(),
            "create_revision": record.create_revision.to_string(),
            "mod_revision": record.mod_revision.to_string(),
        })
    });
    json!({
        "op": "call", "function": function, "args": args, "records": records.collect::<Json>(),
        "revision": world.revision.to_string(), "time_ms": world.time_ms.to_string(),
        "seed": world.seed.to_string(), "caller": hex(&world.caller),
        "principal": world.principal, "roles": world.roles, "cross_shard": world.is_cross_shard,
    })
}

fn apply(world: &mut World, response: &Json) -> Result<(), Error> {
    for written in items(&response["written"])? {
        let record = Versioned {
            value: unhex(&written["value"])?,
            version: number(&written["version"])?,
            create_revision: number(&written["create_revision"])?,
            mod_revision: number(&written["mod_revision"])?,
        };
        world.records.insert(unhex(&written["key"])?, record);
    }
    for key in items(&response["deleted"])? {
        world.records.remove(&unhex(key)?);
    }
    let lines = items(&response["log"])?.iter().map(|line| text(line).map(String::from));
    world.log = lines.collect::<Result<_, _>>()?;
    world.revision = number(&response["revision"])?;
    world.fuel = response["fuel"].as_u64();
    Ok(())
}
