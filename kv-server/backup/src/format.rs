//! Durable formats of a backup: names, origins, records and encryption. They know nothing of chains.

pub(crate) mod name;
pub(crate) mod origin;
pub(crate) mod seal;
