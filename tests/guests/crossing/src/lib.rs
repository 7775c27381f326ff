//! Functions that cross shards in every way, to test that the shard count does not affect them.

#[aspen_guest::component]
pub mod crossing {
    use aspen_guest::{Table, context, store, timer};

    #[derive(Table)]
    #[table(tag = flight, key = id)]
    #[index(by_passenger = passenger, global)]
    #[sum(taken = status, of = seats)]
    pub struct Booking {
        flight: u32,
        id: u64,
        passenger: u32,
        status: u32,
        seats: u32,
    }

    #[derive(Table)]
    #[table(replicated, key = id)]
    pub struct Fare {
        id: u32,
        cents: u32,
    }

    /// Adds `count` bookings, and returns the last ID.
    #[export(tag = flight)]
    pub fn book(flight: u32, passenger: u32, count: u32) -> Result<u64, String> {
        let mut id = 0;
        for status in 0..count {
            id = Booking::next_id(flight)?;
            Booking { flight, id, passenger, status: status % 3, seats: 1 }.insert()?;
        }
        Ok(id)
    }

    /// Deletes a flight's first hundred bookings.
    #[export(tag = flight)]
    pub fn purge(flight: u32) -> u32 {
        Booking::scan(flight).take(100).filter(|it| it.remove()).count() as u32
    }

    /// Sets timers that use a global index, write a replicated table, and fail.
    #[export(tag = flight)]
    pub fn later(flight: u32) {
        let set = |name, call| timer::set(format!("{{{flight}}}/{name}"), 0, call);
        set("purge", timer::call("purge", (flight,)));
        set("fare", timer::call("run", (flight, vec![(11u32, flight, 7u32)])));
        set("fail", timer::call("run", (flight, vec![(1u32, 1u32, 1u32), (1, 2, 1), (14, 0, 0)])));
    }

    #[export(read_only, cross_shard)]
    pub fn flights(passenger: u32) -> u32 {
        Booking::by_passenger(passenger).map(|it| it.seats).sum()
    }

    #[export(read_only, cross_shard)]
    pub fn sums(flights: u32) -> u32 {
        (0..3 * flights).map(|at| Booking::taken(at / 3).eq(at % 3).sum() as u32).sum()
    }

    /// Like `run`, without permission to cross shards.
    #[export(tag = home)]
    pub fn run_local(home: u32, steps: Vec<(u32, u32, u32)>) -> Result<Vec<u64>, String> {
        run(home, steps)
    }

    /// Runs steps, each an operation with a tag and a number. Returns what each one observed.
    #[export(tag = home, cross_shard)]
    pub fn run(home: u32, steps: Vec<(u32, u32, u32)>) -> Result<Vec<u64>, String> {
        let mut seen = vec![];
        for (operation, tag, number) in steps {
            let key = format!("k/{{{tag}}}/{number}");
            let digest = |sum: u64, it: store::Item| {
                (sum * 31 + it.value_u64() + it.key.iter().map(|it| u64::from(*it)).sum::<u64>())
                    % 1_000_003
            };
            seen.push(match operation {
                0 => store::get_u64(key).unwrap_or(0),
                1 => add(&key),
                2 => store::delete(key).into(),
                3 => store::get_versioned(key).map_or(0, |it| it.version),
                4 => store::prefix_iter(format!("k/{{{tag}}}/")).fold(0, digest),
                5 => store::range(key, Some(b"l")).take(9).fold(0, digest),
                6 => store::range("k", Some(key.as_bytes())).rev().take(9).fold(0, digest),
                7 => add(&format!("k/{{{}}}/{number}", store::get_u64(key).unwrap_or(0) % 16)),
                8 => book(tag, number, 1)?,
                9 => purge(tag).into(),
                10 => flights(number).into(),
                11 => Fare { id: tag, cents: number }.upsert().map(|()| 0)?,
                12 => Fare::get(tag).map_or(0, |it| it.cents.into()),
                13 => (context::revision() > 0).into(),
                14 => return Err(format!("{home} saw {seen:?}")),
                15 => (0..6000 * number).filter(|at| store::exists(format!("{key}/{at}"))).count()
                    as u64,
                _ => store::get_versioned(key).map_or(0, |it| it.mod_revision),
            });
        }
        Ok(seen)
    }

    fn add(key: &str) -> u64 {
        let count = store::get_u64(key).unwrap_or(0) + 1;
        store::put_u64(key, count);
        count
    }
}
