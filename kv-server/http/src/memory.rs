//! Limits of the port, and the budget to which connections and requests are charged. It serves no request.

pub(crate) mod budget;
pub(crate) mod json_size;
pub(crate) mod limits;
pub(crate) mod sockets;
