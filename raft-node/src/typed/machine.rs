//! The trait that users implement, and its adapter to [`StateMachine`].

use std::io;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::encoding;
use super::table::{TableError, TableMut};
use crate::machine::{ApplyContext, Rows, StateMachine};

/// Replicated state machine. All nodes apply the same commands in the same order.
///
/// The three types are stored as CBOR, so each later version of the program must be able to read them. A node that
/// cannot read a command or a value stops. Upgrade all nodes before you write a new kind of either.
pub trait Machine: Send + Sync + 'static {
    /// Request to change the state. Its encoding has at most 2,162,557 bytes, a little over 2 MiB.
    type Command: Serialize + DeserializeOwned;
    /// Answer to a command. **It has at most 256 bytes when it is encoded**, because the cluster keeps it for repeated
    /// requests. Otherwise the command is rolled back. Put larger results into the table.
    type Output: Serialize + DeserializeOwned;
    /// Value of each key in the state. For several kinds, use an enum.
    type Value: Serialize + DeserializeOwned;

    /// Applies one command. This must depend only on its arguments: no clock, random number, I/O or order of a hash map.
    /// All state belongs into `table`.
    ///
    /// To refuse a command, leave the table unchanged and say so in the output. If this panics, the command is rolled
    /// back, and the node goes on.
    fn apply(
        &self,
        table: &mut TableMut<'_, Self::Value>,
        command: Self::Command,
    ) -> Result<Self::Output, TableError>;
}

/// A [`Machine`] as a [`StateMachine`], whose commands are bytes.
#[derive(Debug)]
pub struct Encoded<M>(pub M);

impl<M: Machine> StateMachine for Encoded<M> {
    fn apply(&self, context: &ApplyContext, rows: &mut dyn Rows, body: &Bytes) -> io::Result<Bytes> {
        let command = encoding::decode_command(body)?;
        let output = TableMut::change(rows, *context, |table| self.0.apply(table, command))?;
        encoding::encode_result(&output, "the output cannot be encoded and read back")
    }
}
