//! Transfers preserve the total balance.

use aspen_client::Item;

/// Checks that the balances (8 bytes each, little-endian) add up to `wanted`.
///
/// # Panics
/// Panics if the total differs.
pub fn check(accounts: &[Item], wanted: u64) {
    let cents = |item: &Item| {
        let bytes = item.record.value.as_bytes();
        u64::from_le_bytes(bytes.try_into().expect("a balance has 8 bytes"))
    };
    let found: u64 = accounts.iter().map(cents).sum();
    assert_eq!(found, wanted, "money: {} accounts have the wrong total", accounts.len());
}
