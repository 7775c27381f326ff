//! Access list changes and the resulting permissions and key scopes.

use aspen_core::access::{AccessChange, AccessError, AccessList};
use aspen_core::ids::Timestamp;
use aspen_core::key::Pattern;

use super::{caller, name, permission};

fn set(principal: &str, key: u8, roles: &[&str]) -> AccessChange {
    let (principal, key) = (name(principal), Some(caller(key)));
    AccessChange::SetPrincipal {
        principal,
        key,
        roles: roles.iter().map(|role| name(role)).collect(),
        lasts_ms: None,
        budget: None,
    }
}

fn role(role: &str, permissions: &[&str]) -> AccessChange {
    let permissions = permissions.iter().copied().map(permission).collect();
    AccessChange::SetRole { role: name(role), permissions }
}

#[test]
fn list_starts_with_existing_keys_and_keeps_an_administrator() {
    let mut list = AccessList::bootstrap([caller(1), caller(2)]);
    let now = Timestamp::new(1_000);
    let mut change = |change: AccessChange, by: u8| list.change(&change, caller(by), now);
    assert_eq!(change(role("till", &["call:shop"]), 1), Ok(true));
    assert_eq!(change(role("till", &["call:shop"]), 1), Ok(false), "a repeat changes nothing");
    assert_eq!(change(set("till-1", 3, &["till"]), 1), Ok(true));
    assert_eq!(
        change(AccessChange::RemovePrincipal { principal: name("root") }, 1),
        Err(AccessError::Own)
    );
    assert_eq!(change(role("admin", &["read"]), 1), Err(AccessError::Own));
    assert_eq!(change(AccessChange::RemovePrincipal { principal: name("root") }, 2), Ok(true));
    assert_eq!(change(AccessChange::RemovePrincipal { principal: name("root") }, 2), Ok(false));
    // A node is not a principal, so it may remove the last administrator.
    assert_eq!(change(AccessChange::RemovePrincipal { principal: name("root-2") }, 9), Ok(true));
    assert_eq!(list.events.len(), 4);
    assert_eq!(list.events[1].what, format!("principal till-1, roles till, key {}", caller(3)));
}

#[test]
fn built_in_role_can_be_extended_but_not_restricted_or_removed() {
    let mut list = AccessList::bootstrap([caller(1)]);
    let mut change = |change| list.change(&change, caller(1), Timestamp::new(1));
    change(role("root", &["admin"])).unwrap();
    change(set("root", 1, &["root"])).unwrap();
    for refused in [role("admin", &["read"]), AccessChange::RemoveRole { role: name("admin") }] {
        assert_eq!(change(refused), Err(AccessError::BuiltInRole));
    }
    assert_eq!(change(role("admin", &["admin", "sign:shop"])), Ok(true));
}

#[test]
fn access_list_changes_are_atomic() {
    let mut list = AccessList::bootstrap([caller(1)]);
    let before = list.clone();
    let mut refused = |change: AccessChange, want: &str| {
        let error = list.change(&change, caller(1), Timestamp::new(1)).unwrap_err().to_string();
        assert!(error.contains(want), "{error}");
        assert_eq!(list, before);
    };
    refused(set("new", 2, &["none"]), "role none: create it with");
    refused(set("new", 1, &["admin"]), "public key already belongs to principal root");
    refused(set("root", 2, &["admin"]), "root already exists with a different public key");
    refused(set("new", 2, &[]), "a principal must have roles");
    refused(set("new", 0, &["admin"]), "invalid client public key");
    refused(role("new", &[]), "a role must have permissions");
    refused(
        AccessChange::RemoveRole { role: name("admin") },
        "role admin is still assigned to root",
    );
    let (principal, roles) = (name("nobody"), vec![name("admin")]);
    refused(
        AccessChange::SetPrincipal { principal, key: None, roles, lasts_ms: None, budget: None },
        "principal nobody",
    );
    let (names, keys) = (r"A\x00".parse().unwrap(), vec![Pattern::all()]);
    refused(AccessChange::SetKeyScope { names, keys }, "must start with a-z");
    let many: Vec<String> = (0..65).map(|number| format!("read:{number}")).collect();
    refused(
        role("wide", &many.iter().map(String::as_str).collect::<Vec<_>>()),
        "(65); the limit is 64",
    );
}

#[test]
fn principal_has_the_permissions_of_its_roles_until_it_expires() {
    let mut list = AccessList::bootstrap([caller(1)]);
    let now = Timestamp::new(1_000);
    for change in [role("a", &["read:a/*"]), role("b", &["write:b/*", "read:a/*"])] {
        list.change(&change, caller(1), now).unwrap();
    }
    let (principal, key, roles) =
        (name("p"), Some(caller(2)), vec![name("b"), name("a"), name("b")]);
    let add = AccessChange::SetPrincipal {
        principal,
        key,
        roles,
        lasts_ms: Some(Some(500)),
        budget: Some(Some(7)),
    };
    list.change(&add, caller(1), now).unwrap();
    // A no-op change leaves the list untouched.
    assert_eq!(list.change(&set("p", 2, &[]), caller(1), now.after(9)), Ok(false));
    let held = &list.principals[&name("p")];
    assert_eq!(held.roles, [name("a"), name("b")]);
    let grant = list.grant(held);
    assert!(grant.allows(&permission("write:b/1")) && !grant.allows(&permission("write:a/1")));
    assert!(!grant.is_over(now.after(499)) && grant.is_over(now.after(500)));
    let own = list.only(&name("p"));
    assert_eq!((own.roles.len(), own.principals.len(), own.events.len()), (2, 1, 0));
    assert!(list.is_whole() && !own.is_whole());
    let (principal, roles) = (name("p"), vec![name("a")]);
    let change = AccessChange::SetPrincipal {
        principal,
        key: None,
        roles,
        lasts_ms: Some(None),
        budget: None,
    };
    list.change(&change, caller(1), now).unwrap();
    let held = &list.principals[&name("p")];
    assert_eq!((held.roles.len(), held.until, held.budget), (1, None, Some(7)));
    assert_eq!(list.events.last().unwrap().what, "principal p, roles a, no expiration");
    assert_eq!(list.events.last().unwrap().by, "root");
}

#[test]
fn key_scope_of_a_name_combines_all_matching_patterns() {
    let mut list = AccessList::bootstrap([caller(1)]);
    let patterns =
        |texts: &[&str]| texts.iter().map(|text| text.parse().unwrap()).collect::<Vec<Pattern>>();
    let mut set = |names: &str, keys: &[&str]| {
        let change =
            AccessChange::SetKeyScope { names: names.parse().unwrap(), keys: patterns(keys) };
        assert_eq!(list.change(&change, caller(1), Timestamp::new(1)), Ok(true));
        list.clone()
    };
    assert_eq!(set("shop*", &["catalog/*"]).key_scope(&name("bank")), None);
    let both = set("shop", &["shop/*"]);
    assert_eq!(both.key_scope(&name("shop")), Some(patterns(&["shop/*", "catalog/*"])));
    assert_eq!(both.key_scope(&name("shop-2")), Some(patterns(&["catalog/*"])));
    set("shop", &[]);
    assert_eq!(set("shop*", &[]).key_scope(&name("shop")), None);
}

#[test]
fn rotation_keeps_the_old_key_for_the_overlap() {
    let (mut list, now) = (AccessList::bootstrap([caller(1), caller(2)]), Timestamp::new(1_000));
    let rotate = |list: &mut AccessList, key, overlap_ms, by| {
        let change =
            AccessChange::RotateKey { principal: name("root-2"), key: caller(key), overlap_ms };
        list.change(&change, caller(by), now)
    };
    assert_eq!(rotate(&mut list, 3, 500, 2), Err(AccessError::Own));
    assert!(matches!(rotate(&mut list, 1, 500, 1), Err(AccessError::KnownKey { .. })));
    assert_eq!((rotate(&mut list, 3, 500, 1), rotate(&mut list, 3, 900, 1)), (Ok(true), Ok(false)));
    let keys = |list: &AccessList| list.principals[&name("root-2")].keys().collect::<Vec<_>>();
    assert_eq!(keys(&list), [(caller(3), None), (caller(2), Some(now.after(500)))]);
    assert!(matches!(rotate(&mut list, 4, 500, 1), Err(AccessError::Rotating { .. })));
    assert_eq!(rotate(&mut list, 3, 0, 3), Ok(true));
    assert_eq!((keys(&list), list.find(caller(2))), (vec![(caller(3), None)], None));
}
