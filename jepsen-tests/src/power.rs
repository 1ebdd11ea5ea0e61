//! Power cuts under the storage of a node, on a real file system over a disk that loses unflushed data.
//!
//! ```text
//! worker (a process)      storage of raft-node: sled, log, state, snapshots
//!    | writes                 | reports on a pipe which operations are complete
//! ext4, loop device           v
//! [`fuse`]  a file        [`witness`]  checks what the disk holds after the cut
//! [`disk`]  volatile cache, can be cut at any time
//! ```
//! A cut copies the durable data of that moment and a random part of the cached sectors. The worker is
//! killed, the next worker opens the copy, and the witness checks what it finds. So cuts can happen under
//! load, while a worker opens the storage, and while it opens the storage after such a cut.
//!
//! [`load`] is the worker, and [`rig`] connects all parts. [`operations`] cuts the power during operator
//! commands, on the same disks, and [`saves`] during large saves. Needs Linux and root.

pub mod disk;
mod fuse;
pub mod load;
pub mod operations;
pub mod rig;
pub mod saves;
pub mod witness;
