//! Routes for probes, Prometheus and browsers. They read no keys: for that, the page calls the APIs as any client does.

pub(crate) mod health;
pub(crate) mod page;
