//! The syntax of routing declarations: `@tag NAME`, `@read-only` and `@cross-shard`. The
//! directive `@digits` (`digits.rs`) is written in the same place.
//!
//! Directives are written in a function's WIT doc comment. The build copies them to the custom
//! section [`ROUTING_SECTION`], as lines such as `confirm @tag booking.flight`. Guarantees that an
//! accepted tag is a string, an integer or a UUID. Out of scope: enforcement (`aspen-functions`).

use crate::function::signature::{FunctionSignature, Type};
use crate::placement::{Routing, TagSource};

/// The name of the custom section that holds a component's routing declarations.
pub const ROUTING_SECTION: &str = "aspen:routing";

/// True if a line of a doc comment starts with a directive. Near misses such as `@readonly` count,
/// so that they are reported instead of ignored.
pub fn is_directive(line: &str) -> bool {
    let word = line.split_whitespace().next().unwrap_or_default();
    let word = word.to_lowercase().replace(['-', '_', ':'], "");
    matches!(&*word, "@tag" | "@readonly" | "@crossshard" | "@digits")
}

impl FunctionSignature {
    /// Adds directives, separated by white space, to the function's routing.
    ///
    /// # Errors
    /// Returns the reason if a directive is unknown or does not fit the parameters.
    pub fn declare(&mut self, directives: &str) -> Result<(), &'static str> {
        let mut words = directives.split_whitespace();
        while let Some(word) = words.next() {
            match word {
                "@read-only" => self.routing.read_only = true,
                "@cross-shard" => self.routing.cross_shard = true,
                "@tag" if self.routing.tag.is_some() => return Err("it has more than one @tag"),
                "@tag" => self.routing.tag = Some(self.tag(words.next().unwrap_or_default())?),
                "@digits" => {
                    self.declare_digits(std::array::from_fn(|_| words.next().unwrap_or_default()))?;
                }
                _ => {
                    return Err(
                        "a directive must be @tag NAME, @read-only, @cross-shard or @digits",
                    );
                }
            }
        }
        Ok(())
    }

    /// Returns the function's routing in the syntax that [`Self::declare`] accepts.
    pub fn directives(&self) -> String {
        let Routing { read_only, cross_shard, .. } = self.routing;
        let tag = self.tag_name().map(|name| format!("@tag {name}"));
        let flags = [read_only.then_some("@read-only"), cross_shard.then_some("@cross-shard")];
        Vec::from_iter(tag.as_deref().into_iter().chain(flags.into_iter().flatten())).join(" ")
    }

    /// Returns the operand of `@tag`, such as `booking.flight`.
    pub fn tag_name(&self) -> Option<String> {
        Some(match self.routing.tag.as_ref()? {
            TagSource::Literal(tag) => format!("\"{tag}\""),
            TagSource::Argument { index, fields } => {
                let param = self.params.get(*index as usize)?.name.clone();
                fields.iter().fold(param, |path, field| path + "." + field)
            }
        })
    }

    fn tag(&self, operand: &str) -> Result<TagSource, &'static str> {
        use Type::{Record, S8, S16, S32, S64, U8, U16, U32, U64};
        if let Some(rest) = operand.strip_prefix('"') {
            let tag = rest.strip_suffix('"').map(|tag| TagSource::Literal(tag.into()));
            let routing = Routing { tag, ..Routing::default() };
            let invalid = "a literal @tag must be non-empty, fit in a key, and have no spaces or }";
            return routing.key(&self.name, &[]).and(routing.tag).ok_or(invalid);
        }
        // WIT escapes keywords with `%`.
        let mut names = operand.split('.').map(|name| name.trim_start_matches('%'));
        let first = names.next().unwrap_or_default();
        let index = self.params.iter().position(|param| param.name == first);
        let index = index.ok_or("@tag must name one of its parameters, or be a \"literal\"")?;
        let ty = names.clone().try_fold(&self.params[index].ty, |ty, name| {
            let Record(fields) = ty else { return None };
            fields.iter().find(|field| field.name == name).map(|field| &field.ty)
        });
        let ty = ty.ok_or("@tag names a record field that does not exist")?;
        if !matches!(ty, Type::String | Type::Uuid | S8 | U8 | S16 | U16 | S32 | U32 | S64 | U64) {
            return Err("its @tag must be a string, an integer or a UUID");
        }
        Ok(TagSource::Argument { index: index as u32, fields: names.map(Into::into).collect() })
    }
}
