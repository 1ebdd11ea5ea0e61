//! Datagrams that every endpoint answers, whatever its key is. They tell a wrong key from a network that loses packets.

use super::SETUP_DATAGRAM_SIZE;
use super::packet::{ACK_ELICITING_SIZE_MIN, Header, LongKind};
use super::seal::{self, TAG_SIZE};

/// Version that no endpoint supports.
const NO_VERSION: u32 = u32::MAX;

/// Returns a packet of an unknown connection. It is answered with a reset.
pub fn small() -> Vec<u8> {
    padded(Header::Short { dcid: 0, pn_low: 0 }, ACK_ELICITING_SIZE_MIN)
}

/// Returns an INIT of an unknown version, as large as any other. It is answered with the list of versions.
pub fn large() -> Vec<u8> {
    padded(Header::Long { kind: LongKind::Init, version: NO_VERSION, dcid: 0, scid: 1 }, SETUP_DATAGRAM_SIZE)
}

fn padded(header: Header, size: usize) -> Vec<u8> {
    let mut datagram = Vec::with_capacity(size);
    header.put(&mut datagram);
    datagram.resize(size - TAG_SIZE, 0);
    seal::put_checksum(&mut datagram, 0);
    datagram
}
