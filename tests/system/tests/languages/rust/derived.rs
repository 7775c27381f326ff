//! A project that uses every kind of type and declaration from which the SDK derives WIT.

/// Derived types.
#[aspen_guest::component]
pub mod derived {
    use std::collections::{BTreeMap, BTreeSet};

    use aspen_guest::{store, table::Bytes};
    use serde::{Deserialize, Serialize};

    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    pub struct Id(pub i64);

    /// An order.
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    pub struct Order {
        /// The customer.
        pub customer_id: Id,
        pub from: Option<Guest>,
        pub payments: Vec<Payment>,
    }

    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    pub enum Guest {
        New,
        Regular,
    }

    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    pub enum Payment {
        Cash,
        Voucher(Result<Id, ()>),
        Split(u8, u8),
        Card { number: String, pin: (char, bool) },
    }

    pub struct Raw {
        pub r#type: BTreeMap<String, Bytes>,
    }

    type Outcome = Result<Raw, Guest>;

    /// Returns the order.
    #[export(tag = order.customer_id)]
    pub fn order(order: Order) -> Order {
        store::put("{-7}/seen", "");
        order
    }

    #[export(tag = "settings", read_only)]
    pub fn write(key: &str) {
        store::put(key, "");
    }

    #[export(cross_shard)]
    pub fn list(ids: &[Id]) {
        ids.iter().for_each(|id| store::put(id.0.to_string(), ""));
    }

    #[export]
    pub fn r#move(raw: Raw, _set: &BTreeSet<u8>) -> Outcome {
        Ok(raw)
    }
}

#[cfg(test)]
mod tests {
    use aspen_guest::testing::Harness;

    use super::derived::*;

    #[test]
    fn values_survive_both_conversions() {
        let card = Payment::Card { number: "4".into(), pin: ('x', true) };
        let payments = vec![Payment::Cash, Payment::Voucher(Ok(Id(3))), Payment::Split(1, 2), card];
        let sent = Order { customer_id: Id(-7), from: Some(Guest::Regular), payments };
        assert_eq!(Harness::new().invoke(order, (sent.clone(),)), sent);
    }

    #[test]
    fn harness_follows_the_declarations() {
        let mut shard = Harness::new();
        let other = Order { customer_id: Id(8), from: None, payments: vec![] };
        let fault = shard.try_invoke(order, (other,)).unwrap_err();
        assert!(fault.message.contains("different tag from"), "{fault}");
        let fault = shard.try_invoke(write, ("settings",)).unwrap_err();
        assert!(fault.message.contains("declared read-only"), "{fault}");
        shard.invoke(list, (&[Id(1), Id(2)][..],));
        assert_eq!(shard.scan("").len(), 2);
    }
}
