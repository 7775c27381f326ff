//! Passes one row through arguments, results, timers and a table, to test that its form is kept.

#[aspen_guest::component]
pub mod forms {
    use std::collections::BTreeMap;

    use aspen_guest::{Column, Date, Decimal, Table, Timestamp, Uuid, context, store, timer};

    #[derive(Column, serde::Serialize)]
    pub enum Status {
        Open,
        InReview,
    }

    #[derive(Table, serde::Serialize)]
    #[table(tag = team, key = id)]
    #[index(by_status = status)]
    pub struct Ticket {
        team: Uuid,
        id: u64,
        title: String,
        status: Status,
        digest: Vec<u8>,
        votes: BTreeMap<String, u32>,
        weight: f64,
        #[column(precision = 10, scale = 2)]
        unit_price: Decimal,
        opened_at: Timestamp,
        review: Option<Result<u32, String>>,
    }

    #[export(tag = ticket.team)]
    pub fn save(ticket: Ticket) -> Result<(), String> {
        Ok(ticket.upsert()?)
    }

    /// Saves a ticket from a timer, which receives an integer for a float.
    #[export(tag = ticket.team)]
    pub fn save_later(ticket: Ticket, weight: u64) {
        let name = format!("{{{}}}/save", ticket.team);
        timer::set(name, 0, timer::call("save-with-weight", (ticket, weight)));
    }

    #[export(tag = ticket.team)]
    pub fn save_with_weight(ticket: Ticket, weight: f64) -> Result<(), String> {
        save(Ticket { weight, ..ticket })
    }

    #[export(tag = team, read_only)]
    pub fn load(team: Uuid, id: u64) -> Option<Ticket> {
        Ticket::get(team, id)
    }

    /// Sets a timer for each number of rounds. They are due in this order.
    #[export(tag = name)]
    pub fn work_later(name: String, rounds: Vec<u32>) {
        for (at, rounds) in (0_u64..).zip(rounds) {
            timer::set(format!("{{{name}}}/{at:04}"), 0, timer::call("work", (&name, at, rounds)));
        }
    }

    /// Counts the timers that have run in order.
    #[export(tag = name)]
    pub fn work(name: String, at: u64, rounds: u32) {
        (0..rounds).for_each(|round| _ = std::hint::black_box(round));
        assert_eq!(store::get_u64(&name).unwrap_or(0), at);
        store::put_u64(&name, at + 1);
    }

    /// Works, and returns true, in one of 50 calls.
    #[export(tag = name)]
    pub fn draw(name: String) -> bool {
        let is_drawn = context::seed().is_multiple_of(50);
        if is_drawn {
            (0..3_000_000).for_each(|_| _ = std::hint::black_box(&name));
        }
        is_drawn
    }

    #[export(tag = "days", read_only)]
    pub fn next_day(day: Date) -> Date {
        day.succ_opt().unwrap_or(day)
    }

    /// Reads every field of every row.
    #[export(tag = team)]
    pub fn total(team: Uuid) -> Decimal {
        Ticket::scan(team).map(|ticket| std::hint::black_box(ticket).unit_price).sum()
    }
}
