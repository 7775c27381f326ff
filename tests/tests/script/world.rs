//! A script's environment: shard models, a clock, and short names for long values.
//!
//! A script writes `s1/a` for a key on shard 1; the real key has a tag that maps to that shard.
//! Keys, hashes, addresses and transaction ids in the output are translated back to short names.

use aspen_core::apply::apply;
use aspen_core::codec::decode;
use aspen_core::entry::{CatalogChange, CheckedChange, Command, Entry, Outcome};
use aspen_core::ids::{Caller, RequestId, SessionId, ShardId, Timestamp};
use aspen_core::placement::ShardRouter;
use aspen_core::state::{Catalog, Model, State};
use aspen_core::transaction::Transact;
use bytes::Bytes;

use crate::script::functions::ScriptFunctions;

/// A script's initial timestamp, in milliseconds.
const CLOCK_START_MS: u64 = 1_000;

/// The shards, each with session 1 open.
pub struct World {
    pub models: Vec<Model>,
    pub clock: u64,
    pub caller: Caller,
    /// The last sequence number that session 1 used on each shard.
    sequences: Vec<u64>,
    /// Output strings and the short names that replace them.
    names: Vec<(String, String)>,
}

impl World {
    pub fn new(shards: u16) -> World {
        let count = usize::from(shards);
        let router = ShardRouter::new(shards).expect("a script has an allowed number of shards");
        let mut world = World {
            models: vec![Model::with_router(router); count],
            clock: CLOCK_START_MS,
            caller: Caller::LOCAL,
            sequences: vec![0; count],
            names: vec![],
        };
        world.name(&Caller::LOCAL.to_string(), "local");
        for shard in world.shards() {
            let opened = world.entry(shard, None, Command::OpenSession);
            assert_eq!(opened, Outcome::SessionOpened { session: SessionId::new(1) });
            if count > 1 {
                world.name(&format!("{{{}}}/", world.tag(shard)), &format!("{shard}/"));
            }
        }
        world
    }

    pub fn router(&self) -> ShardRouter {
        self.models[0].header().router
    }

    pub fn shards(&self) -> impl Iterator<Item = ShardId> + use<> {
        (0..self.router().shards()).map(ShardId::new)
    }

    pub fn model(&self, shard: ShardId) -> &Model {
        &self.models[usize::from(shard.get())]
    }

    /// Applies an entry to a shard and returns the encoded outcome.
    pub fn apply(&mut self, shard: ShardId, request: Option<RequestId>, command: Command) -> Bytes {
        let (stamp, caller) = (Timestamp::new(self.clock), self.caller);
        let entry = Entry {
            layout: Default::default(),
            quantum: None,
            stamp,
            seed: 1,
            caller,
            tenant: None,
            claim: None,
            request,
            command,
        };
        let model = &mut self.models[usize::from(shard.get())];
        let applied = apply(model, &ScriptFunctions, shard, &entry);
        model.check();
        applied.expect("the model never fails").outcome.to_vec().into()
    }

    /// Applies an entry to a shard.
    pub fn entry(
        &mut self,
        shard: ShardId,
        request: Option<RequestId>,
        command: Command,
    ) -> Outcome {
        decode(&self.apply(shard, request, command)).expect("apply encoded it")
    }

    /// Applies a command as the next request of session 1.
    pub fn run(&mut self, shard: ShardId, command: Command) -> Outcome {
        let request = self.next_request(shard);
        self.entry(shard, Some(request), command)
    }

    /// Changes the catalog on shard 0, and installs it on the other shards. Only shard 0 gets the
    /// components.
    pub fn change_catalog(&mut self, change: CatalogChange) -> Outcome {
        let checked = CheckedChange::new(change, self.model(Catalog::SHARD).header().catalog);
        let outcome = self.run(Catalog::SHARD, Command::ChangeCatalog(checked.into()));
        for shard in self.shards().filter(|shard| *shard != Catalog::SHARD) {
            let source = self.model(Catalog::SHARD);
            let installed = self.model(shard).header().catalog;
            let update = Catalog::update(source, &source.header(), installed);
            let install = Command::InstallCatalog(update.expect("the model never fails").into());
            assert_eq!(self.entry(shard, None, install), Outcome::Ticked);
        }
        outcome
    }

    /// Returns the next request of session 1 on a shard.
    pub fn next_request(&mut self, shard: ShardId) -> RequestId {
        let sequence = &mut self.sequences[usize::from(shard.get())];
        *sequence += 1;
        RequestId { session: SessionId::new(1), sequence: *sequence, acknowledged: 0 }
    }

    /// Returns the shard of the first key or lease that a transaction names; shard 0 if it names
    /// none.
    pub fn shard_of(&self, transact: &Transact) -> ShardId {
        let router = self.router();
        let mut operations = transact.operations().filter_map(|operation| operation.shard(&router));
        let lease = || transact.operations().find_map(|operation| operation.lease()?.shard());
        let read = || transact.reads.iter().find_map(|read| read.shard(&router)).or_else(lease);
        operations.next().or_else(read).unwrap_or(ShardId::new(0))
    }

    /// Replaces `text` with `name` in all output.
    pub fn name(&mut self, text: &str, name: &str) {
        self.names.push((text.to_string(), name.to_string()));
    }

    /// Expands short keys such as `s1/a` in a statement.
    pub fn with_keys(&self, statement: &str) -> String {
        let real = |word: &str| {
            let stands_for = self
                .names
                .iter()
                .find(|(_, name)| name.ends_with('/') && word.starts_with(name.as_str()));
            match stands_for {
                Some((text, name)) => word.replace(name, text),
                None => word.to_string(),
            }
        };
        statement.split(' ').map(real).collect::<Vec<_>>().join(" ")
    }

    /// Substitutes short names in a line of output.
    pub fn shown(&self, line: &str) -> String {
        let replace = |line: String, (text, name): &(String, String)| line.replace(text, name);
        self.names.iter().fold(line.to_string(), replace)
    }

    /// Labels a line of output with its shard if there is more than one shard.
    pub fn on(&self, shard: ShardId, line: &str) -> String {
        if self.models.len() == 1 { line.to_string() } else { format!("{shard}: {line}") }
    }

    fn tag(&self, shard: ShardId) -> String {
        let lives_there = |tag: &String| self.router().shard(tag.as_bytes()) == shard;
        let mut tags = (0u64..).map(|tag| tag.to_string());
        tags.find(lives_there).expect("every shard has tags")
    }
}
