//! Helpers of the tests in `simulation`.

use kv_client::api::{Expect, WriteOp};

use crate::support::cluster::key;

pub(crate) fn cas(expect: Expect, value: &str) -> WriteOp {
    WriteOp::Cas { key: key("k"), expect, value: key(value) }
}
