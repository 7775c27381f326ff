//! Resolves user-supplied component and function names.
//!
//! Guarantees that the error for an unknown name suggests a close match or lists existing names,
//! and that a hash prefix is accepted wherever a component is expected.

use aspen_client::{
    Alias, Client, ComponentHash, ComponentRef, Error, ErrorKind, Manifest, Permission,
};
use aspen_core::access::RunMode;
use aspen_core::key::Pattern;
use aspen_protocol::ErrorReply;

use crate::failure::Failure;

/// Maximum number of names listed in an error.
const LISTED_MAX: usize = 8;

/// Minimum similarity for a suggestion, where 1 means identical. Suggestions for mistyped options
/// use the same measure.
const SIMILARITY_MIN: f64 = 0.7;

/// Minimum hash prefix length, so that an empty script variable matches no component.
const DIGITS_MIN: usize = 4;

/// Returns true if a hash begins with these digits.
pub fn has_prefix(hash: ComponentHash, digits: &str) -> bool {
    digits.len() >= DIGITS_MIN && hash.to_string().starts_with(digits)
}

/// Resolves a component from an alias, or from `sha256:` followed by a hash or hash prefix.
pub async fn component(client: &Client, text: &str) -> Result<ComponentRef, Failure> {
    if let Ok(hash) = text.parse() {
        return Ok(ComponentRef::Hash(hash));
    }
    match (text.parse(), text.strip_prefix("sha256:")) {
        (Ok(component), _) => Ok(component),
        (Err(_), Some(start)) => Ok(ComponentRef::Hash(by_prefix(client, start).await?)),
        (Err(error), None) => Err(Failure::usage(error)),
    }
}

/// Finds a component by hash prefix among all current and past alias targets.
async fn by_prefix(client: &Client, start: &str) -> Result<ComponentHash, Failure> {
    let mut found = std::collections::BTreeSet::new();
    for info in client.functions().list().await? {
        let Alias { history, canary, .. } = client.functions().history(info.name.as_str()).await?;
        let target = history.iter().chain(canary.as_ref().map(|canary| &canary.target));
        let hashes = target.map(|target| target.component);
        found.extend(hashes.filter(|hash| has_prefix(*hash, start)));
    }
    match (found.pop_first(), found.len()) {
        (Some(hash), 0) => Ok(hash),
        (None, _) => {
            let message = format!(
                "no component matches hash prefix {start:?} (use at least {DIGITS_MIN} digits)"
            );
            Err(Failure::not_found(message))
        }
        (Some(_), more) => {
            let message =
                format!("hash prefix {start:?} is ambiguous: it matches {} components", more + 1);
            Err(Failure::usage(message))
        }
    }
}

/// Resolves `text` to a component hash.
pub async fn hash_of(client: &Client, text: &str) -> Result<ComponentHash, Failure> {
    match component(client, text).await? {
        ComponentRef::Hash(hash) => Ok(hash),
        ComponentRef::Name(name) => Ok(history(client, name.as_str()).await?.current().component),
    }
}

/// Returns an alias's current and previous components.
pub async fn history(client: &Client, name: &str) -> Result<Alias, Failure> {
    match client.functions().history(name).await {
        Ok(alias) => Ok(alias),
        Err(error) => Err(with_suggestion(client, name, error.into()).await),
    }
}

/// Returns the functions of the component that `text` refers to.
pub async fn describe(client: &Client, text: &str) -> Result<Manifest, Failure> {
    let component = component(client, text).await?.to_string();
    match client.functions().describe(&component).await {
        Ok(manifest) => Ok(manifest),
        Err(error) => Err(with_suggestion(client, text, error.into()).await),
    }
}

/// Like [`describe`], but a permission error names only the permission needed to call the function.
pub async fn describe_to_call(
    client: &Client,
    mode: RunMode,
    component: &str,
    function: &str,
) -> Result<Manifest, Failure> {
    use Permission::Run;
    let error = match client.functions().describe(component).await {
        Ok(manifest) => return Ok(manifest),
        Err(error) => error,
    };
    if let Some(ErrorReply::Denied { needs: Run { component, .. } }) = error.reply().cloned() {
        let needs = Run { mode, component, function: Pattern::of_name(function) };
        return Err(Error::from(ErrorReply::Denied { needs }).into());
    }
    Err(with_suggestion(client, component, error.into()).await)
}

/// Adds a suggestion to an unknown-component error.
pub async fn with_suggestion(client: &Client, name: &str, failure: Failure) -> Failure {
    let Failure { kind: ErrorKind::NotFound, message } = failure else { return failure };
    let Ok(known) = client.functions().list().await else { return Failure::not_found(message) };
    let suggestion = suggestion(name, known.iter().map(|info| info.name.as_str()));
    Failure::not_found(message + &suggestion)
}

/// Returns an error suffix that suggests the closest known name or lists some existing ones.
pub fn suggestion<'a>(name: &str, known: impl Iterator<Item = &'a str> + Clone) -> String {
    let similarity = |known: &&str| strsim::jaro(name, known);
    let best = known.clone().max_by(|one, other| similarity(one).total_cmp(&similarity(other)));
    match best {
        None => "; none are defined".into(),
        Some(best) if similarity(&best) > SIMILARITY_MIN => format!("; did you mean {best}?"),
        Some(_) => {
            let listed: Vec<&str> = known.clone().take(LISTED_MAX).collect();
            let more = if known.count() > LISTED_MAX { ", ..." } else { "" };
            format!("; available: {}{more}", listed.join(", "))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_name_suggests_the_closest_match() {
        let check = |name: &str, known: &[&str], want: &str| {
            assert_eq!(suggestion(name, known.iter().copied()), want, "{name}");
        };
        check("cuonter", &["bank", "counter"], "; did you mean counter?");
        check("users", &["bank", "counter"], "; available: bank, counter");
        check("users", &[], "; none are defined");
        check(
            "z",
            &["a", "b", "c", "d", "e", "f", "g", "h", "i"],
            "; available: a, b, c, d, e, f, g, h, ...",
        );
    }
}
