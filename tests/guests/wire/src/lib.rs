//! The functions that the tests of the gateway call: every type, and a counter.

#[aspen_guest::component]
pub mod wire {
    use aspen_guest::{Column, Date, Decimal, Timestamp, Uuid, store};

    pub enum Color {
        Red,
        DarkBlue,
    }

    pub struct Nested {
        pub big_number: u64,
        pub price: Decimal,
        pub tags: Vec<String>,
    }

    pub struct Everything {
        pub truth: bool,
        pub tiny: i8,
        pub short: u16,
        pub long: i64,
        pub huge: u64,
        pub single: f32,
        pub double: f64,
        pub price: Decimal,
        pub letter: char,
        pub text: String,
        pub color: Color,
        pub bytes: Vec<u8>,
        pub day: Date,
        pub time: Timestamp,
        pub id: Uuid,
        pub nested: Nested,
        pub missing: Option<i32>,
    }

    pub struct Line {
        pub position: u32,
        pub text: String,
    }

    pub enum Problem {
        Negative { total: i64 },
    }

    /// Returns its arguments as one row.
    #[export(tag = "echo", read_only)]
    #[expect(clippy::too_many_arguments, reason = "one parameter for each of PostgreSQL's types")]
    pub fn echo(
        truth: bool,
        tiny: i8,
        short: u16,
        long: i64,
        huge: u64,
        single: f32,
        double: f64,
        price: Decimal,
        letter: char,
        text: String,
        color: Color,
        bytes: Vec<u8>,
        day: Date,
        time: Timestamp,
        id: Uuid,
        nested: Nested,
        missing: Option<i32>,
    ) -> Everything {
        Everything {
            truth,
            tiny,
            short,
            long,
            huge,
            single,
            double,
            price,
            letter,
            text,
            color,
            bytes,
            day,
            time,
            id,
            nested,
            missing,
        }
    }

    #[export(tag = "echo", read_only)]
    pub fn decimals(numbers: Vec<Decimal>) -> Vec<Decimal> {
        numbers
    }

    #[derive(Column)]
    pub struct Fees {
        #[column(precision = 4, scale = 2)]
        pub fixed: Option<Decimal>,
        pub note: Option<String>,
    }

    /// @digits amount 4 2
    #[export(tag = "echo", read_only)]
    pub fn gross(amount: Decimal, fees: Fees) -> Decimal {
        amount + fees.fixed.unwrap_or_default()
    }

    #[export(tag = name)]
    pub fn add(name: String, amount: i64) -> Result<i64, Problem> {
        let total = total(name.clone()) + amount;
        if total < 0 {
            return Err(Problem::Negative { total });
        }
        store::put_u64(&name, total.cast_unsigned());
        Ok(total)
    }

    #[export(tag = name)]
    pub fn reset(name: String) {
        store::put_u64(&name, 0);
    }

    #[export(tag = name, read_only)]
    pub fn total(name: String) -> i64 {
        store::get_u64(&name).unwrap_or(0).cast_signed()
    }

    /// Returns `count` lines, each with the counter padded to `width` characters.
    #[export(tag = name, read_only)]
    pub fn lines(name: String, count: u32, width: u16) -> Vec<Line> {
        let text = format!("{:1$}", total(name), usize::from(width));
        (1..=count).map(|position| Line { position, text: text.clone() }).collect()
    }

    /// Returns the first line, unless the counter is 0.
    #[export(tag = name, read_only)]
    pub fn first_line(name: String) -> Option<Line> {
        lines(name, 1, 0).pop().filter(|line| line.text != "0")
    }
}
