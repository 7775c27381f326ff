//! State machine tests for the lifecycle of components and aliases.

use crate::catalog_changes::{assert_changed, canary, end_canary, point, remove, upload};
use aspen_core::apply::apply;
use aspen_core::codec::decode;
use aspen_core::entry::{Command, Entry, Outcome};
use aspen_core::function::{Call, NoFunctions};
use aspen_core::ids::{Caller, ComponentHash, ComponentRef, Name, ShardId, Timestamp};
use aspen_core::key::Key;
use aspen_core::limits::{ALIAS_HISTORY_MAX, ALIASES_MAX, COMPONENTS_MAX};
use aspen_core::refusal::Refusal;
use aspen_core::state::{Model, State};
use aspen_core::view::{Alias, AliasTarget, Canary, Components};
use bytes::Bytes;

#[derive(Default)]
struct Shard {
    model: Model,
    time: u64,
}

impl Shard {
    fn run(&mut self, command: Command) -> Outcome {
        self.time += 1;
        let stamp = Timestamp::new(self.time);
        let entry = Entry {
            layout: Default::default(),
            quantum: None,
            stamp,
            seed: 1,
            caller: Caller::LOCAL,
            tenant: None,
            claim: None,
            request: None,
            command,
        };
        let applied = apply(&mut self.model, &NoFunctions, ShardId::new(0), &entry);
        self.model.check();
        decode(&applied.unwrap().outcome).unwrap()
    }

    fn upload(&mut self, to: &str, bytes: &str) -> Outcome {
        self.run(upload(to, bytes))
    }

    fn point(&mut self, from: &str, to: &str) -> Outcome {
        self.run(point(from, hash(to)))
    }

    fn remove(&mut self, it: &str) -> Outcome {
        self.run(remove(it))
    }

    fn history(&self, it: &str) -> Vec<(ComponentHash, u64)> {
        let alias = self.model.alias(&name(it)).unwrap();
        let history = alias.map_or(vec![], |alias| alias.history.clone());
        history.iter().map(|target| (target.component, target.time.get())).collect()
    }

    fn call(&mut self, component: ComponentRef) -> Outcome {
        let key = "k".try_into().unwrap();
        let (function, args, reads) = ("f".into(), Bytes::new(), vec![]);
        self.run(Command::Call(Call {
            key,
            component,
            function,
            args,
            reads,
            scope: Default::default(),
        }))
    }
}

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn hash(bytes: &str) -> ComponentHash {
    ComponentHash::of(bytes.as_bytes())
}

fn refused(refusal: Refusal) -> Outcome {
    Outcome::Refused(refusal)
}

#[test]
fn alias_rollback_appears_in_its_history() {
    let mut shard = Shard::default();
    assert_eq!(shard.point("bank", "one"), refused(Refusal::ComponentUnknown));
    shard.upload("bank", "one");
    shard.upload("bank", "two");
    assert_changed(shard.upload("bank", "two"));
    assert_changed(shard.point("bank", "one"));
    assert_eq!(shard.history("bank"), [(hash("one"), 2), (hash("two"), 3), (hash("one"), 5)]);
    assert_changed(shard.point("other", "two"));
    assert_eq!(shard.history("other"), [(hash("two"), 6)]);
}

#[test]
fn component_is_deleted_with_its_last_alias() {
    let mut shard = Shard::default();
    shard.upload("a", "one");
    shard.upload("a", "two");
    shard.point("b", "one");
    assert_eq!(shard.model.header().components, 2);
    assert_changed(shard.remove("a"));
    assert_eq!(shard.remove("a"), refused(Refusal::ComponentUnknown));
    assert_eq!(shard.model.header().components, 1);
    assert_eq!(shard.point("b", "two"), refused(Refusal::ComponentUnknown));
    assert_changed(shard.remove("b"));
    assert_eq!(shard.model.header().components, 0);
    assert!(!shard.model.has_component(&hash("one")).unwrap());
    // A removed component cannot be called by hash, even if its compiled code is still cached.
    assert_eq!(shard.call(ComponentRef::Hash(hash("one"))), refused(Refusal::ComponentUnknown));
    assert_eq!(shard.call(ComponentRef::Name(name("b"))), refused(Refusal::ComponentUnknown));
}

#[test]
fn canary_retains_its_component_until_the_alias_changes() {
    let mut shard = Shard::default();
    shard.upload("a", "one");
    assert_eq!(shard.run(canary("a", hash("two"), 5)), refused(Refusal::ComponentUnknown));
    assert_eq!(shard.run(end_canary("b")), refused(Refusal::ComponentUnknown));
    shard.upload("b", "two");
    assert_changed(shard.run(canary("a", hash("two"), 5)));
    shard.remove("b");
    assert!(shard.model.has_component(&hash("two")).unwrap());
    assert_changed(shard.point("a", "one"));
    assert_eq!(shard.history("a").len(), 1);
    assert!(!shard.model.has_component(&hash("two")).unwrap());

    shard.upload("b", "two");
    shard.run(canary("a", hash("two"), 5));
    shard.remove("b");
    assert_changed(shard.point("a", "two"));
    let alias = shard.model.alias(&name("a")).unwrap().unwrap();
    assert_eq!((alias.current().component, &alias.canary), (hash("two"), &None));
    shard.run(canary("a", hash("one"), 5));
    assert_changed(shard.run(end_canary("a")));
    assert!(shard.model.has_component(&hash("one")).unwrap(), "it is in the history");
}

#[test]
fn canary_gets_its_share_of_tags_and_tags_stay_together() {
    let target = |component| AliasTarget {
        component: hash(component),
        time: Timestamp::new(1),
        caller: Caller::LOCAL,
        deployer: None,
    };
    let alias = |percent| {
        let canary = Some(Canary { target: target("two"), percent });
        Alias { history: vec![target("one")], canary, fuel_limit: None }
    };
    let goes = |percent, key: String| {
        alias(percent).of(&name("a"), &Key::new(key).unwrap()) == hash("two")
    };
    let share = |percent| (0..10_000).filter(|n| goes(percent, format!("k{n}"))).count();
    assert_eq!([share(0), share(100), share(255)], [0, 10_000, 10_000]);
    // These values must not change: a different hash function would make some replicas route calls
    // differently.
    assert_eq!([share(1), share(25), share(50)], [111, 2_508, 5_054]);
    for n in 0..100 {
        assert_eq!(goes(50, format!("{{t{n}}}/a")), goes(50, format!("b/{{t{n}}}")));
    }
    // As the canary percentage grows, keys already routed to the canary stay on it.
    assert!((0..1_000).all(|n| !goes(5, format!("k{n}")) || goes(6, format!("k{n}"))));
    // A different alias selects different tags.
    let other =
        |n: &u32| alias(50).of(&name("b"), &Key::new(format!("k{n}")).unwrap()) == hash("two");
    let same = (0..10_000).filter(|n| other(n) == goes(50, format!("k{n}"))).count();
    assert!((4_500..5_500).contains(&same), "{same}");
}

#[test]
fn history_is_bounded_and_releases_components() {
    let mut shard = Shard::default();
    let most = ALIAS_HISTORY_MAX;
    for n in 0..most + 5 {
        shard.upload("a", &n.to_string());
    }
    assert_eq!(shard.history("a").len(), most);
    assert_eq!(shard.history("a")[0].0, hash("5"));
    assert_eq!(shard.model.header().components, most as u64);
    assert_eq!(shard.point("a", "4"), refused(Refusal::ComponentUnknown));
    // The component's oldest history entry is evicted just as the alias is pointed back to it.
    shard.point("a", "5");
    assert_eq!(shard.history("a").last().unwrap().0, hash("5"));
    assert_eq!(shard.model.header().components, most as u64);
}

#[test]
fn names_and_components_are_bounded() {
    let mut shard = Shard::default();
    shard.upload("n0", "one");
    for n in 1..ALIASES_MAX {
        assert_changed(shard.point(&format!("n{n}"), "one"));
    }
    assert_eq!(shard.point("more", "one"), refused(Refusal::TooManyNames));
    assert_eq!(shard.upload("more", "two"), refused(Refusal::TooManyNames));
    assert_changed(shard.upload("n7", "two"));
    for n in 2..COMPONENTS_MAX {
        shard.upload(&format!("n{n}"), &n.to_string());
    }
    assert_eq!(shard.upload("n1", "last"), refused(Refusal::TooManyComponents));
    assert_changed(shard.point("n1", "two"));
}

#[test]
fn component_reference_is_a_name_or_a_hash() {
    let hash = hash("one");
    for component in [ComponentRef::Hash(hash), ComponentRef::Name(name("a/b-1"))] {
        assert_eq!(component.to_string().parse(), Ok(component));
    }
    for wrong in ["", "sha256:", "sha256:12", "A", &format!("sha256:{hash}0")] {
        assert!(wrong.parse::<ComponentRef>().is_err(), "{wrong}");
    }
}
