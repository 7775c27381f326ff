//! Calls that are routed by the function's own declaration.
//!
//! Declarations are cached. After an upgrade, a canary or a rollback, a node refuses a call that
//! contradicts the current declaration and returns that declaration. Guarantees that a call is
//! repeated only after an outcome that wrote nothing, so it is still applied exactly once. Out of
//! scope: sending the calls (`functions/calls.rs`).

use aspen_core::function::GuestFault;
use aspen_core::key::Key;
use aspen_core::placement::Routing;
use aspen_core::refusal::Refusal;
use aspen_core::transaction::Read;
use aspen_core::val::Val;
use aspen_protocol::ErrorReply;
use tokio::time::timeout;

use crate::arguments::to_key;
use crate::client::Client;
use crate::error::{Error, ErrorKind};
use crate::functions::calls::{CallReply, DryRunReply, QueryReply, to_call, to_component};
use crate::options::ReadAt;

/// Maximum number of routes tried for one call. Two active versions with different tags could
/// redirect a call to each other indefinitely.
const ROUTES_MAX: usize = 4;

/// Where and how a call runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    /// The routing key.
    pub key: Key,
    /// True if the function may access any tag.
    pub cross_shard: bool,
    /// True if the function can run as a query.
    pub read_only: bool,
}

/// A function and its arguments, ready to run as a call, a query or a dry run.
#[derive(Clone, Debug, Default)]
pub struct Invocation {
    /// An alias, or a hash such as `sha256:9f86d0...`.
    pub component: String,
    /// The function's name as written in WIT.
    pub function: String,
    pub args: Vec<Val>,
    /// The routing key, or `None` to follow the function's declaration.
    pub key: Option<Vec<u8>>,
    /// True to allow access to any tag even if the function does not declare it.
    pub cross_shard: bool,
}

impl Client {
    /// Runs a function as it declares: on the shard of its tag or across shards, and as a query if
    /// it is read-only. [`Invocation`] has more options.
    ///
    /// # Errors
    /// The same as [`Self::route`] and [`Self::call`].
    pub async fn invoke(
        &self,
        component: &str,
        function: &str,
        args: &[Val],
    ) -> Result<CallReply, Error> {
        Invocation::new(component, function, args).call(self, vec![]).await
    }

    /// Returns the route that a function declares for these arguments. It may come from a cache.
    ///
    /// # Errors
    /// `NotFound` if the function does not exist. `InvalidArgument` if it declares no routing, or
    /// if the arguments contain no valid tag.
    pub async fn route(
        &self,
        component: &str,
        function: &str,
        args: &[Val],
    ) -> Result<Route, Error> {
        let cached = || Route::new(&self.routes().get(component, function)?, function, args);
        if let Some(route) = cached() {
            return Ok(route);
        }
        let limit = self.link().timeout();
        let permit = timeout(limit, self.routes().fetching.lock()).await;
        let _turn = permit.map_err(|_| Error::timed_out(limit, "cannot describe the component"))?;
        if let Some(route) = cached() {
            return Ok(route);
        }
        let manifest = Box::pin(self.functions().describe(component)).await?;
        let signature = manifest.functions.iter().find(|it| it.name == function);
        let signature = signature.ok_or(Refusal::FunctionUnknown)?;
        Route::new(&signature.routing, function, args).ok_or_else(|| {
            Error::invalid(match signature.tag_name() {
                Some(name) => format!(
                    "{name} is the tag of {function}, so it must be an integer, or a non-empty \
                     string without }} that fits in a key"
                ),
                None => format!(
                    "{function} does not declare its routing: declare the function's tag, or \
                     pass a routing key"
                ),
            })
        })
    }

    /// Returns the correct route if `error` reports that a call contradicted the declaration.
    pub fn reroute(
        &self,
        component: &str,
        function: &str,
        args: &[Val],
        error: &Error,
    ) -> Option<Route> {
        let Refusal::Misrouted { routing } = error.refusal()? else { return None };
        self.routes().update(component, function, |cached| cached.clone_from(routing));
        Route::new(routing, function, args)
    }
}

impl Route {
    fn new(routing: &Routing, function: &str, args: &[Val]) -> Option<Self> {
        let Routing { read_only, cross_shard, .. } = *routing;
        Some(Self { key: routing.key(function, args)?, cross_shard, read_only })
    }
}

impl Invocation {
    /// Creates an invocation that follows the function's declaration.
    pub fn new(component: &str, function: &str, args: impl Into<Vec<Val>>) -> Self {
        let component = component.into();
        let function = function.into();
        Self { component, function, args: args.into(), ..Self::default() }
    }

    /// Returns the explicit route if there is a key, and the declared route otherwise.
    ///
    /// # Errors
    /// The same as [`Client::route`].
    pub async fn route(&self, client: &Client) -> Result<Route, Error> {
        Ok(self.widen(match &self.key {
            Some(key) => Route { key: to_key(key)?, cross_shard: false, read_only: false },
            None => client.route(&self.component, &self.function, &self.args).await?,
        }))
    }

    /// Calls the function if all `reads` are still valid. Without `reads`, a routing key or an
    /// idempotency key, a read-only function runs as a linearizable query.
    ///
    /// # Errors
    /// The same as [`Client::route`] and [`Client::call_if`].
    pub async fn call(&self, client: &Client, reads: Vec<Read>) -> Result<CallReply, Error> {
        self.run(client, |route| self.call_on(client, route, reads.clone())).await
    }

    /// Runs the function as a query.
    ///
    /// # Errors
    /// The same as [`Client::route`] and [`Client::query`].
    pub async fn query(&self, client: &Client, at: ReadAt) -> Result<QueryReply, Error> {
        self.run(client, |route| self.query_on(client, route, at)).await
    }

    /// Returns the result and effects that the call would have, without applying them.
    ///
    /// # Errors
    /// The same as [`Client::route`] and [`Client::dry_run`].
    pub async fn dry_run(&self, client: &Client) -> Result<DryRunReply, Error> {
        let Self { component, function, args, .. } = self;
        let attempt = |Route { key, cross_shard, .. }| async move {
            let ran = if cross_shard {
                client.dry_run_cross_shard(component, function, key, args).await?
            } else {
                client.dry_run(component, function, key, args).await?
            };
            match ran.reply {
                Err(it) if matches!(it.refusal(), Some(Refusal::Misrouted { .. })) => Err(it),
                _ => Ok(ran),
            }
        };
        self.run(client, attempt).await
    }

    fn widen(&self, route: Route) -> Route {
        Route { cross_shard: route.cross_shard || self.cross_shard, ..route }
    }

    async fn run<T, F: Future<Output = Result<T, Error>>>(
        &self,
        client: &Client,
        attempt: impl Fn(Route) -> F,
    ) -> Result<T, Error> {
        let Self { component, function, args, key, .. } = self;
        let mut route = self.route(client).await?;
        for _ in 0..ROUTES_MAX {
            let error = match attempt(route.clone()).await {
                Err(error) if key.is_none() => error,
                result => return result,
            };
            // These errors can mean that the function has become read-only or single-shard.
            let next = if is_denied(&error) || error.fault() == Some(&GuestFault::RevisionUnknown) {
                client.routes().evict(component);
                client.route(component, function, args).await.ok()
            } else {
                client.reroute(component, function, args, &error)
            };
            route = next.map(|it| self.widen(it)).filter(|it| *it != route).ok_or(error)?;
        }
        Err(Error::precondition(format!(
            "the active versions of {component} declare different tags for {function}: finish the \
             deployment or remove the canary"
        )))
    }

    async fn call_on(
        &self,
        client: &Client,
        route: Route,
        reads: Vec<Read>,
    ) -> Result<CallReply, Error> {
        let Self { component, function, args, .. } = self;
        if route.read_only && reads.is_empty() && !client.has_idempotency_key() {
            let writes = |it: &Error| matches!(it.reply(), Some(ErrorReply::QueryWrites { .. }));
            match Box::pin(self.query_on(client, route.clone(), ReadAt::Latest)).await {
                // The function is no longer read-only, or the principal may only call it.
                Err(error) if writes(&error) || is_denied(&error) => {
                    client.routes().update(component, function, |it| it.read_only = false);
                }
                // A snapshot needs the change log; a call does not.
                Err(error) if error.kind() == ErrorKind::Compacted => {}
                result => return result.map(CallReply::from),
            }
        }
        let mut call = to_call(to_component(component)?, function, route.key, args, reads)?;
        call.scope.cross_shard = self.cross_shard;
        client.propose_call(call).await
    }

    async fn query_on(
        &self,
        client: &Client,
        route: Route,
        at: ReadAt,
    ) -> Result<QueryReply, Error> {
        let Self { component, function, args, .. } = self;
        if route.cross_shard {
            client.query_cross_shard(component, function, route.key, args, at).await
        } else {
            client.query(component, function, route.key, args, at).await
        }
    }
}

impl From<QueryReply> for CallReply {
    fn from(QueryReply { value, revision, fuel }: QueryReply) -> Self {
        Self { value, revision, fuel, writes: 0 }
    }
}

/// True if the request was denied and certainly had no effect.
fn is_denied(error: &Error) -> bool {
    error.kind() == ErrorKind::PermissionDenied
        && matches!(error.reply(), Some(ErrorReply::Denied { .. }))
}
