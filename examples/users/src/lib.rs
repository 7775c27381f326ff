//! A user directory with a unique index and a secondary index.
//!
//! Guarantees that email addresses are unique within a directory. The directory is the tag, so its
//! rows are on one shard. Out of scope: uniqueness across directories, which needs a global index.

use aspen_guest::Table;

aspen_guest::function!({ world: "users", path: "wit" });

const FIELD_BYTES_MAX: usize = 200;
/// Maximum users per response.
const FOUND_MAX: usize = 100;

#[derive(Table)]
#[table(tag = directory, key = id)]
#[unique(by_email = email)]
#[index(by_city = (city, id))]
struct Account {
    directory: String,
    id: u64,
    name: String,
    email: String,
    city: String,
}

struct Users;

impl Guest for Users {
    fn add(directory: String, user: User) -> Result<u64, String> {
        let id = Account::next_id(&directory)?;
        account(directory, id, user)?.insert()?;
        Ok(id)
    }

    fn update(directory: String, id: u64, user: User) -> Result<(), String> {
        Ok(account(directory, id, user)?.update()?)
    }

    fn remove(directory: String, id: u64) -> Result<bool, String> {
        Ok(Account::delete(directory, id))
    }

    fn get(directory: String, id: u64) -> Result<Option<User>, String> {
        Ok(Account::get(directory, id).map(|account| found(account).user))
    }

    fn by_email(directory: String, email: String) -> Result<Option<Found>, String> {
        Ok(Account::by_email(directory).eq(email.to_ascii_lowercase()).first().map(found))
    }

    fn in_city(directory: String, city: String, after: u64) -> Result<Vec<Found>, String> {
        let Some(first) = after.checked_add(1) else { return Ok(vec![]) };
        Ok(Account::by_city(directory).eq(city).range(first..).take(FOUND_MAX).map(found).collect())
    }
}

aspen_guest::export!(Users);

fn account(directory: String, id: u64, user: User) -> Result<Account, String> {
    let User { name, email, city } = user;
    if [&name, &email, &city].iter().any(|text| !(1..=FIELD_BYTES_MAX).contains(&text.len())) {
        return Err(format!("name, email and city must be 1 to {FIELD_BYTES_MAX} bytes"));
    }
    if !email.contains('@') {
        return Err(format!("{email} is not a valid email address"));
    }
    // Unicode case tables would double the component's size.
    Ok(Account { directory, id, name, email: email.to_ascii_lowercase(), city })
}

fn found(Account { id, name, email, city, .. }: Account) -> Found {
    Found { id, user: User { name, email, city } }
}

#[cfg(test)]
mod tests {
    use aspen_guest::testing::{Harness, faults};

    use super::*;

    fn user_of(name: &str, email: &str, city: &str) -> User {
        User { name: name.into(), email: email.into(), city: city.into() }
    }

    fn add(shard: &mut Harness, email: &str, city: &str) -> Result<u64, String> {
        shard.call(|| Users::add("d".into(), user_of("name", email, city)))
    }

    fn update(shard: &mut Harness, id: u64, email: &str, city: &str) -> Result<(), String> {
        shard.call(|| Users::update("d".into(), id, user_of("name", email, city)))
    }

    fn id_of(shard: &mut Harness, email: &str) -> Option<u64> {
        let found = shard.call(|| Users::by_email("d".into(), email.into())).unwrap();
        found.map(|found| found.id)
    }

    fn in_city(shard: &mut Harness, city: &str, after: u64) -> Vec<u64> {
        let found = shard.call(|| Users::in_city("d".into(), city.into(), after)).unwrap();
        found.into_iter().map(|found| found.id).collect()
    }

    #[test]
    fn users_are_found_by_id_address_and_city() {
        let mut shard = Harness::new();
        assert_eq!(add(&mut shard, "Ada@x.org", "London"), Ok(1));
        assert_eq!(add(&mut shard, "ben@x.org", "London"), Ok(2));
        assert_eq!(add(&mut shard, "cleo@x.org", "Rome"), Ok(3));
        assert_eq!(id_of(&mut shard, "aDa@x.org"), Some(1));
        assert_eq!(in_city(&mut shard, "London", 0), [1, 2]);
        assert_eq!(in_city(&mut shard, "London", 1), [2]);
        assert_eq!(in_city(&mut shard, "London", u64::MAX), [0; 0]);
        let ada = shard.call(|| Users::get("d".into(), 1)).unwrap().unwrap();
        assert_eq!((&*ada.email, &*ada.city), ("ada@x.org", "London"));
    }

    #[test]
    fn address_belongs_to_one_user() {
        let mut shard = Harness::new();
        add(&mut shard, "ada@x.org", "London").unwrap();
        add(&mut shard, "ben@x.org", "Rome").unwrap();
        let before = shard.scan("");
        let taken =
            Err(r#"unique index by_email of account already has {"email": "ada@x.org"}"#.into());
        assert_eq!(add(&mut shard, "ADA@x.org", "Rome").map(drop), taken);
        assert_eq!(update(&mut shard, 2, "ada@x.org", "Rome"), taken);
        assert_eq!(shard.scan(""), before);
    }

    #[test]
    fn indexes_follow_a_change() {
        let mut shard = Harness::new();
        add(&mut shard, "ada@x.org", "London").unwrap();
        update(&mut shard, 1, "ada@x.org", "Rome").unwrap();
        assert_eq!(in_city(&mut shard, "London", 0), [0; 0]);
        assert_eq!(in_city(&mut shard, "Rome", 0), [1]);
        update(&mut shard, 1, "ada@y.org", "Rome").unwrap();
        assert_eq!(id_of(&mut shard, "ada@x.org"), None);
        assert_eq!(add(&mut shard, "ada@x.org", "Rome"), Ok(2));
        assert_eq!(shard.call(|| Users::remove("d".into(), 1)), Ok(true));
        assert_eq!(shard.call(|| Users::remove("d".into(), 1)), Ok(false));
        let missing = r#"account has no row {"directory": "d", "id": 1}"#;
        assert_eq!(update(&mut shard, 1, "a@b", "c"), Err(missing.into()));
        assert_eq!(shard.scan("").len(), 4, "the last id, a user and his two index keys");
    }

    #[test]
    fn bad_input_is_refused() {
        let mut shard = Harness::new();
        add(&mut shard, "", "Rome").unwrap_err();
        add(&mut shard, "no address", "Rome").unwrap_err();
        add(&mut shard, "ada@x.org", &"x".repeat(201)).unwrap_err();
        shard.call(|| Users::add("}".into(), user_of("n", "a@b", "c"))).unwrap_err();
        assert_eq!(shard.revision(), 0);
    }

    /// Every user has two index keys, and there are no other index keys.
    fn indexes_agree() {
        for Account { id, email, city, .. } in Account::scan("d") {
            assert_eq!(Account::by_email("d").eq(email).first().unwrap().id, id);
            assert_eq!(Account::by_city("d").eq(city).eq(id).count(), 1);
        }
        let entries = [Account::by_email("d").count(), Account::by_city("d").count()];
        assert_eq!(entries, [Account::scan("d").count(); 2]);
    }

    #[test]
    fn indexes_agree_with_users_under_faults() {
        faults::check(0..200, |sim| {
            sim.invariant(indexes_agree);
            for _ in 0..3 {
                sim.client(|client| async move {
                    for _ in 0..6 {
                        let email = ["a@x", "b@x", "c@x"][client.pick(3) as usize];
                        let city = ["Rome", "Oslo"][client.pick(2) as usize];
                        let (what, id) = (client.pick(4), 1 + client.pick(4));
                        let call = move || match what {
                            0 => Users::remove("d".into(), id).map(drop),
                            1 => Users::update("d".into(), id, user_of("n", email, city)),
                            _ => Users::add("d".into(), user_of("n", email, city)).map(drop),
                        };
                        let _ = client.call(call).await;
                    }
                });
            }
            sim.run();
        });
    }
}
