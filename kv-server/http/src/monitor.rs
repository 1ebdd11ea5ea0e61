//! Routes for probes, Prometheus and browsers. They know neither etcd's API nor the plain one.

pub(crate) mod health;
pub(crate) mod page;
