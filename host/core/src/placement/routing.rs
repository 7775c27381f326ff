//! [`Routing`]: how a function declares that it must be called.
//!
//! Clients derive a call's routing key from the declaration, and the runtime checks the key against
//! it. Guarantees that both compute the same tag, in the encoding that tables use for their tag
//! field. Out of scope: the syntax of declarations (`function/directives.rs`).

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use super::router::tag;
use crate::key::Key;
use crate::val::{Val, encode_vals};

/// A function's declaration. The default declares nothing, so callers supply a routing key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Routing {
    /// The tag that selects the call's shard, or the coordinator of a cross-shard call.
    pub tag: Option<TagSource>,
    /// True if the function never writes, so it can run as a query.
    pub read_only: bool,
    /// True if the function may access any shard.
    pub cross_shard: bool,
}

/// The origin of a call's tag.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TagSource {
    /// A string, an integer or a UUID in the arguments.
    Argument {
        /// The position of the argument.
        index: u32,
        /// The record fields that lead to the value, outermost first.
        fields: Vec<String>,
    },
    /// The same tag for all calls.
    Literal(String),
}

impl Routing {
    /// True if callers need no routing key.
    pub fn is_routable(&self) -> bool {
        self.tag.is_some() || self.cross_shard
    }

    /// True if this declaration derives every routing key that `old` does.
    pub fn keeps_keys_of(&self, old: &Routing) -> bool {
        !old.is_routable() || (self.is_routable() && self.tag == old.tag)
    }

    /// Returns the routing key `{TAG}`, or `None` if the call has no valid tag. A cross-shard
    /// function without a tag uses its name and a hash of its arguments, so that its calls are
    /// spread over all coordinators, and a repeated call has the same one.
    pub fn key(&self, function: &str, args: &[Val]) -> Option<Key> {
        let tag = match &self.tag {
            Some(source) => source.tag(args)?,
            None if self.cross_shard => {
                format!("{function}/{:x}", seahash::hash(&encode_vals(args).unwrap_or_default()))
                    .into()
            }
            None => return None,
        };
        Key::new(["{", &tag, "}"].concat()).ok()
    }

    /// True if a call's routing key has the declared tag.
    pub fn allows(&self, key: &[u8], args: &[Val]) -> bool {
        let matches = |it: &TagSource| it.tag(args).is_some_and(|it| it.as_bytes() == tag(key));
        self.tag.as_ref().is_none_or(matches)
    }
}

impl TagSource {
    fn tag<'a>(&'a self, args: &'a [Val]) -> Option<Cow<'a, str>> {
        let tag = match self {
            Self::Literal(tag) => tag.into(),
            Self::Argument { index, fields } => {
                text(fields.iter().try_fold(args.get(*index as usize)?, |val, name| {
                    let Val::Record(fields) = val else { return None };
                    fields.iter().find(|(field, _)| field == name).map(|(_, val)| val)
                })?)?
            }
        };
        (!tag.is_empty() && !tag.contains('}')).then_some(tag)
    }
}

fn text(val: &Val) -> Option<Cow<'_, str>> {
    let number: i128 = match *val {
        Val::String(ref text) => return Some(text.into()),
        Val::Uuid(id) => return Some(id.to_string().into()),
        Val::S8(it) => it.into(),
        Val::U8(it) => it.into(),
        Val::S16(it) => it.into(),
        Val::U16(it) => it.into(),
        Val::S32(it) => it.into(),
        Val::U32(it) => it.into(),
        Val::S64(it) => it.into(),
        Val::U64(it) => it.into(),
        _ => return None,
    };
    Some(number.to_string().into())
}
