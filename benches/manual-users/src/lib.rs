//! The `users` example with hand-written keys and indexes: the baseline of `aspen-bench tables`.

use aspen_guest::keys::{Key, KeyError};
use aspen_guest::store;
use serde::{Deserialize, Serialize};

aspen_guest::function!({ world: "users", path: "../../examples/users/wit" });

const FIELD_BYTES_MAX: usize = 200;
/// Maximum users per response.
const FOUND_MAX: usize = 100;

/// The value of `{DIRECTORY} "user" ID`.
#[derive(Serialize, Deserialize)]
struct Record {
    name: String,
    email: String,
    city: String,
}

/// The keys of one directory.
struct Directory(Key);

struct Users;

impl Guest for Users {
    fn add(directory: String, user: User) -> Result<u64, String> {
        let directory = Directory::new(&directory)?;
        let last = directory.last_id();
        let id = store::get_u64(&last).unwrap_or(0) + 1;
        store::put_u64(&last, id);
        directory.insert(id, &record(user)?)?;
        Ok(id)
    }

    fn update(directory: String, id: u64, user: User) -> Result<(), String> {
        let directory = Directory::new(&directory)?;
        if !directory.remove(id) {
            return Err(format!("no user {id}"));
        }
        // If the new address is taken, the call aborts and the removal is rolled back.
        directory.insert(id, &record(user)?)
    }

    fn remove(directory: String, id: u64) -> Result<bool, String> {
        Ok(Directory::new(&directory)?.remove(id))
    }

    fn get(directory: String, id: u64) -> Result<Option<User>, String> {
        Ok(Directory::new(&directory)?.get(id).map(user))
    }

    fn by_email(directory: String, email: String) -> Result<Option<Found>, String> {
        let directory = Directory::new(&directory)?;
        let email = check_field("e-mail", email)?.to_ascii_lowercase();
        let id = store::get_u64(directory.email(&email));
        id.map(|id| directory.found(id)).transpose()
    }

    fn in_city(directory: String, city: String, after: u64) -> Result<Vec<Found>, String> {
        let directory = Directory::new(&directory)?;
        let city = directory.city(&check_field("city", city)?);
        let Some(first) = after.checked_add(1) else { return Ok(vec![]) };
        let start = city.clone().part(first);
        let items = store::range(start, Some(&city.bounds_below().1)).take(FOUND_MAX);
        let ids = items.map(|item| city.parts_below(&item.key)?.only::<u64>());
        ids.map(|id| directory.found(id.map_err(text_of)?)).collect()
    }
}

aspen_guest::export!(Users);

impl Directory {
    fn new(name: &str) -> Result<Self, String> {
        if name.len() > FIELD_BYTES_MAX {
            return Err(format!("directory name must be at most {FIELD_BYTES_MAX} bytes"));
        }
        Key::try_tagged(name).map(Self).map_err(text_of)
    }

    fn last_id(&self) -> Key {
        self.0.clone().part("last-id")
    }

    fn user(&self, id: u64) -> Key {
        self.0.clone().part("user").part(id)
    }

    /// The unique index: its value is the id.
    fn email(&self, email: &str) -> Key {
        self.0.clone().part("email").part(email)
    }

    /// Prefix for the secondary index, whose entries are IDs with empty values.
    fn city(&self, city: &str) -> Key {
        self.0.clone().part("city").part(city)
    }

    fn get(&self, id: u64) -> Option<Record> {
        store::get_as(self.user(id))
    }

    /// Returns the user that an index entry refers to.
    fn found(&self, id: u64) -> Result<Found, String> {
        let record = self.get(id).ok_or_else(|| format!("an index refers to deleted user {id}"))?;
        Ok(Found { id, user: user(record) })
    }

    fn insert(&self, id: u64, record: &Record) -> Result<(), String> {
        let email = self.email(&record.email);
        if let Some(other) = store::get_u64(&email) {
            return Err(format!("{} belongs to user {other}", record.email));
        }
        store::put_as(self.user(id), record);
        store::put_u64(email, id);
        store::put(self.city(&record.city).part(id), "");
        Ok(())
    }

    fn remove(&self, id: u64) -> bool {
        let Some(record) = self.get(id) else { return false };
        store::delete(self.user(id));
        store::delete(self.email(&record.email));
        store::delete(self.city(&record.city).part(id));
        true
    }
}

fn text_of(error: KeyError) -> String {
    error.to_string()
}

fn check_field(name: &str, text: String) -> Result<String, String> {
    let is_good = (1..=FIELD_BYTES_MAX).contains(&text.len());
    if is_good { Ok(text) } else { Err(format!("{name} must be 1 to {FIELD_BYTES_MAX} bytes")) }
}

/// Addresses are case-insensitive for ASCII only, because Unicode tables would double the
/// component's size.
fn record(User { name, email, city }: User) -> Result<Record, String> {
    let email = check_field("e-mail", email)?.to_ascii_lowercase();
    if !email.contains('@') {
        return Err(format!("{email} is not a valid email address"));
    }
    Ok(Record { name: check_field("name", name)?, email, city: check_field("city", city)? })
}

fn user(Record { name, email, city }: Record) -> User {
    User { name, email, city }
}
