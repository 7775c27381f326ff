//! A typed call: its arguments, its key, and the ways to run it.

use std::convert::Infallible;
use std::fmt::{Debug, Display};
use std::future::{Future, IntoFuture};
use std::marker::PhantomData;
use std::pin::Pin;

use aspen_core::entry::DryRun;
use aspen_core::ids::{Fuel, Revision};
use aspen_core::refusal::Refusal;
use aspen_core::transaction::Read;
use aspen_core::val::IntoVal;
use futures::{Stream, StreamExt};

use crate::client::Client;
use crate::error::{Error, ErrorKind};
use crate::functions::calls::CallReply;
use crate::functions::routing::Invocation;
use crate::options::ReadAt;
use crate::typed::convert::FromPayload;
use crate::typed::error::{TypedCallError, outdated};

/// A handle to a component, held by every generated client.
#[derive(Clone, Debug)]
pub struct Component {
    client: Client,
    name: String,
}

impl Component {
    /// Creates a handle from an alias, which is resolved on each call, or a `sha256:...` hash.
    pub fn new(client: Client, name: &str) -> Self {
        Self { client, name: name.into() }
    }

    /// Starts a call to a function that returns `result<T, E>`. If the function returns a plain
    /// `T`, `E` is [`Infallible`].
    pub fn call<T, E>(&self, function: &'static str) -> Call<T, E> {
        let invocation = Invocation::new(&self.name, function, []);
        Call { client: self.client.clone(), invocation, returns: PhantomData }
    }

    /// Checks that the component has these functions, with these types and names.
    pub async fn check(&self, signatures: &[&str]) -> Result<(), Error> {
        let manifest = self.client.functions().describe(&self.name).await?;
        let found: Vec<String> = manifest.functions.iter().map(ToString::to_string).collect();
        let missing = signatures.iter().filter(|wanted| found.iter().all(|has| has != *wanted));
        let missing: Vec<String> = missing.map(ToString::to_string).collect();
        if !missing.is_empty() {
            return Err(outdated(&self.name, format!("expected {}", missing.join(" and "))));
        }
        Ok(())
    }
}

/// A function call with its arguments. When awaited, it is executed exactly once, even if replies
/// are lost.
#[derive(Debug)]
#[must_use = "a call does nothing until it is awaited"]
pub struct Call<T, E = Infallible> {
    client: Client,
    invocation: Invocation,
    returns: PhantomData<fn() -> (T, E)>,
}

impl<T, E> Call<T, E> {
    /// Adds the next argument.
    pub fn arg(&mut self, arg: impl IntoVal) {
        self.invocation.args.push(arg.into_val());
    }

    /// Sets the routing key of a function that does not declare its routing. The function runs on
    /// that key's shard and may access keys there.
    pub fn key(mut self, key: impl AsRef<[u8]>) -> Self {
        self.invocation.key = Some(key.as_ref().to_vec());
        self
    }
}

/// The result of a call, and its cost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TypedReply<T> {
    /// The return value, or the `ok` payload for a `result`.
    pub value: T,
    /// The shard's revision after the call, or the revision that a query read.
    pub revision: Revision,
    /// Amount of fuel that the call used.
    pub fuel: Fuel,
    /// Number of keys that the call wrote.
    pub writes: u32,
}

/// The result that a call would have had.
#[derive(Debug)]
pub struct TypedDryRun<T, E: Debug + 'static> {
    /// The reply that the call would have returned, including the revision at which it would have
    /// committed.
    pub reply: Result<TypedReply<T>, TypedCallError<E>>,
    /// The keys that the function read, its writes, and its log lines.
    pub effects: DryRun,
}

impl<T: FromPayload, E: FromPayload + Debug + 'static> Call<T, E> {
    /// Runs the call and returns its result, together with the revision, the fuel used and the
    /// number of keys written.
    pub async fn reply(self) -> Result<TypedReply<T>, TypedCallError<E>> {
        self.call_if(vec![]).await
    }

    /// Runs the call if all `reads` are still valid; see
    /// [`Client::call_if`]. Otherwise returns a conflict without running the function.
    pub async fn call_if(self, reads: Vec<Read>) -> Result<TypedReply<T>, TypedCallError<E>> {
        self.typed(self.invocation.call(&self.client, reads).await, true)
    }

    /// Runs a cross-shard call; see [`Client::call_cross_shard`].
    pub async fn cross_shard(mut self) -> Result<TypedReply<T>, TypedCallError<E>> {
        self.invocation.cross_shard = true;
        self.reply().await
    }

    /// Runs a read-only function, bypassing the log; see [`Client::query`].
    pub async fn query(self, at: ReadAt) -> Result<TypedReply<T>, TypedCallError<E>> {
        self.typed(self.invocation.query(&self.client, at).await.map(CallReply::from), false)
    }

    /// Runs a read-only function on a snapshot of all shards; see [`Client::query_cross_shard`].
    pub async fn query_cross_shard(
        mut self,
        at: ReadAt,
    ) -> Result<TypedReply<T>, TypedCallError<E>> {
        self.invocation.cross_shard = true;
        self.query(at).await
    }

    /// Runs a read-only function as a live query; see [`crate::Subscription`].
    pub fn subscribe(self) -> impl Stream<Item = Result<T, TypedCallError<E>>> + Send + Unpin {
        let results = self.invocation.subscribe(&self.client);
        results.map(move |result| Ok(self.typed(result.map(CallReply::from), false)?.value))
    }

    /// Returns the result that the call would have now, without applying its writes.
    pub async fn dry_run(self) -> Result<TypedDryRun<T, E>, TypedCallError<E>> {
        let ran = self.invocation.dry_run(&self.client).await.map_err(|it| self.failed(it))?;
        Ok(TypedDryRun { reply: self.typed(ran.reply, false), effects: ran.effects })
    }

    fn typed(
        &self,
        done: Result<CallReply, Error>,
        is_applied: bool,
    ) -> Result<TypedReply<T>, TypedCallError<E>> {
        let CallReply { value, revision, fuel, writes } = done.map_err(|e| self.failed(e))?;
        let value = T::from_payload(value).map_err(|mismatch| {
            let error = self.outdated(format!("unexpected result type: {mismatch}"));
            if !is_applied {
                return TypedCallError::Other(error);
            }
            let message = format!("call was applied at {revision}, but {error}");
            TypedCallError::Other(Error::new(ErrorKind::OutcomeUnknown, message))
        })?;
        Ok(TypedReply { value, revision, fuel, writes })
    }

    fn failed(&self, error: Error) -> TypedCallError<E> {
        let error = match (error.kind(), error.fuel(), error.refusal()) {
            (ErrorKind::FunctionError, Some(fuel), _) => {
                match E::from_payload(error.payload().cloned()) {
                    Ok(error) => return TypedCallError::Returned { error, fuel },
                    Err(mismatch) => self.outdated(format!("unexpected error type: {mismatch}")),
                }
            }
            (.., Some(Refusal::FunctionUnknown)) => self.outdated("function does not exist"),
            (.., Some(Refusal::BadArguments)) => self.outdated("argument types differ"),
            _ => error,
        };
        TypedCallError::Other(error)
    }

    fn outdated(&self, difference: impl Display) -> Error {
        let Invocation { component, function, .. } = &self.invocation;
        outdated(&format!("{component}.{function}"), difference)
    }
}

impl<T, E> IntoFuture for Call<T, E>
where
    T: FromPayload + 'static,
    E: FromPayload + Debug + 'static,
{
    type Output = Result<T, TypedCallError<E>>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.reply().await.map(|reply| reply.value) })
    }
}
