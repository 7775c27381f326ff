//! The gateway, message by message. Real drivers run in `tests/system/tests/process/gateway.rs`.

mod driver;
mod atomicity;
mod connections;
mod deployments;
mod listen;
mod values;
