//! Bodies of setup packets: the versions, parameters and handshake messages of both sides (rpc-core/PROTOCOL.md,
//! section 3).

use std::time::Duration;

use bytes::Bytes;

use super::packet::{Header, LongKind};
use super::seal::{self, TAG_SIZE};
use super::varint::Reader;
use super::{Malformed, SETUP_DATAGRAM_SIZE, VERSION};

/// Supported versions.
pub const VERSIONS: &[u32] = &[VERSION];

/// Body of an INIT that requests a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Init {
    pub versions: Vec<u32>,
    pub mode: u8,
    pub cookie: Bytes,
    pub message: Bytes,
}

impl Init {
    /// Returns the whole datagram, for the connection with the initiator's id `scid`.
    pub fn datagram(&self, scid: u64) -> Vec<u8> {
        let mut buf = begin(LongKind::Init, 0, scid);
        buf.push(self.versions.len() as u8);
        self.versions.iter().for_each(|version| buf.extend_from_slice(&version.to_be_bytes()));
        buf.push(self.mode);
        buf.push(self.cookie.len() as u8);
        buf.extend_from_slice(&self.cookie);
        put_message(&mut buf, &self.message);
        finish(buf)
    }

    pub fn read(body: &Bytes) -> Result<Self, Malformed> {
        let mut reader = Reader::new(body);
        let count = reader.u8()?;
        let versions = (0..count).map(|_| reader.u32()).collect::<Result<_, _>>()?;
        let mode = reader.u8()?;
        let cookie_size = reader.u8()?;
        let cookie = reader.bytes(u64::from(cookie_size))?;
        Ok(Self { versions, mode, cookie, message: read_message(&mut reader)? })
    }
}

/// Body of a REPLY, or of an INIT with the third message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    pub mode: u8,
    pub message: Bytes,
}

impl Message {
    /// Returns the whole REPLY.
    pub fn reply(&self, dcid: u64, scid: u64) -> Vec<u8> {
        let mut buf = begin(LongKind::Reply, dcid, scid);
        buf.push(self.mode);
        put_message(&mut buf, &self.message);
        finish(buf)
    }

    /// Returns the whole INIT with the third message.
    pub fn third(&self, dcid: u64, scid: u64) -> Vec<u8> {
        let mut buf = begin(LongKind::Init, dcid, scid);
        buf.push(self.mode);
        put_message(&mut buf, &self.message);
        seal::put_checksum(&mut buf, 0);
        buf
    }

    pub fn read(body: &Bytes) -> Result<Self, Malformed> {
        let mut reader = Reader::new(body);
        Ok(Self { mode: reader.u8()?, message: read_message(&mut reader)? })
    }
}

/// Returns a whole RETRY, for the initiator with the connection id `dcid`.
pub fn retry(dcid: u64, cookie: &[u8]) -> Vec<u8> {
    let mut buf = begin(LongKind::Retry, dcid, 0);
    buf.push(cookie.len() as u8);
    buf.extend_from_slice(cookie);
    seal::put_checksum(&mut buf, 0);
    buf
}

/// Returns the cookie of a RETRY.
pub fn read_retry(body: &Bytes) -> Result<Bytes, Malformed> {
    let mut reader = Reader::new(body);
    let size = reader.u8()?;
    reader.bytes(u64::from(size))
}

/// Returns the highest version that both sides support.
pub fn best_version(offered: &[u32], spoken: &[u32]) -> Option<u32> {
    offered.iter().filter(|version| spoken.contains(version)).max().copied()
}

fn begin(kind: LongKind, dcid: u64, scid: u64) -> Vec<u8> {
    let mut buf = Vec::with_capacity(SETUP_DATAGRAM_SIZE);
    Header::Long { kind, version: VERSION, dcid, scid }.put(&mut buf);
    buf
}

/// Pads a setup datagram to its full size. The limits of cookies and handshake messages leave room for both.
fn finish(mut buf: Vec<u8>) -> Vec<u8> {
    assert!(buf.len() <= SETUP_DATAGRAM_SIZE - TAG_SIZE, "a setup message exceeds its datagram");
    buf.resize(SETUP_DATAGRAM_SIZE - TAG_SIZE, 0);
    seal::put_checksum(&mut buf, 0);
    buf
}

fn put_message(buf: &mut Vec<u8>, message: &[u8]) {
    buf.extend_from_slice(&(message.len() as u16).to_be_bytes());
    buf.extend_from_slice(message);
}

/// Reads a message and copies it, since the datagram is much longer.
fn read_message(reader: &mut Reader<'_>) -> Result<Bytes, Malformed> {
    let size = reader.u16()?;
    reader.bytes(u64::from(size)).map(|message| Bytes::copy_from_slice(&message))
}

/// Parameters that each side announces during setup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Params {
    /// Random id of the process.
    pub epoch: u64,
    /// Identity that the process claims.
    pub client_id: u128,
    /// Maximum datagram size that it accepts, in bytes.
    pub datagram_size_max: u16,
    /// Maximum message size that it accepts, in bytes.
    pub message_size_max: u64,
    /// Maximum number of calls that the other side may have open.
    pub calls_max: u32,
    /// Maximum delay of its acknowledgements.
    pub ack_delay_max: Duration,
    /// Time without packets after which it closes the connection.
    pub idle_timeout: Duration,
    /// Whether it supports compressed bodies.
    pub compression: bool,
    /// Whether it reports how packets marked ECT(0) arrived, and reads such reports.
    pub ecn: bool,
    /// Whether it may delay the acknowledgement of answers, and accepts that from its peer.
    pub patience: bool,
}

impl Params {
    /// Returns the payload of a handshake message. In message 2 it starts with the scid of the header.
    pub fn payload(&self, scid: Option<u64>) -> Vec<u8> {
        let mut buf = Vec::new();
        if let Some(scid) = scid {
            buf.extend_from_slice(&scid.to_be_bytes());
        }
        buf.extend_from_slice(&self.epoch.to_be_bytes());
        buf.extend_from_slice(&self.client_id.to_be_bytes());
        buf.extend_from_slice(&self.datagram_size_max.to_be_bytes());
        buf.extend_from_slice(&self.message_size_max.to_be_bytes());
        buf.extend_from_slice(&self.calls_max.to_be_bytes());
        let saturated = |number: u128| u32::try_from(number).unwrap_or(u32::MAX);
        buf.extend_from_slice(&saturated(self.ack_delay_max.as_micros()).to_be_bytes());
        buf.extend_from_slice(&saturated(self.idle_timeout.as_millis()).to_be_bytes());
        let compression = if self.compression { FEATURE_COMPRESSION } else { 0 };
        let patience = if self.patience { FEATURE_PATIENCE } else { 0 };
        let features = compression | patience | if self.ecn { FEATURE_ECN } else { 0 };
        buf.extend_from_slice(&features.to_be_bytes());
        buf
    }

    /// Reads the payload of message 2: the id of the sender's connection, and the params.
    pub fn read_second(payload: Vec<u8>) -> Result<(u64, Self), Malformed> {
        let payload = Bytes::from(payload);
        let mut reader = Reader::new(&payload);
        Ok((reader.u64()?, Self::read(&mut reader)?))
    }

    /// Reads the payload of any other message.
    pub fn read_only(payload: Vec<u8>) -> Result<Self, Malformed> {
        let payload = Bytes::from(payload);
        Self::read(&mut Reader::new(&payload))
    }

    /// Reads the params, and limits implausible values.
    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let mut params = Self {
            epoch: reader.u64()?,
            client_id: reader.u128()?,
            datagram_size_max: reader.u16()?,
            message_size_max: reader.u64()?,
            calls_max: reader.u32()?,
            ack_delay_max: Duration::from_micros(u64::from(reader.u32()?)).min(ACK_DELAY_CAP),
            idle_timeout: Duration::from_millis(u64::from(reader.u32()?)).max(IDLE_TIMEOUT_MIN),
            compression: false,
            ecn: false,
            patience: false,
        };
        let features = reader.u32()?;
        params.compression = features & FEATURE_COMPRESSION != 0;
        params.ecn = features & FEATURE_ECN != 0;
        params.patience = features & FEATURE_PATIENCE != 0;
        if usize::from(params.datagram_size_max) < SETUP_DATAGRAM_SIZE {
            return Err(Malformed("datagram size below 1,200"));
        }
        Ok(params)
    }
}

const FEATURE_COMPRESSION: u32 = 1;
const FEATURE_ECN: u32 = 2;
const FEATURE_PATIENCE: u32 = 4;
/// Maximum acknowledgement delay that a peer can announce. A higher one would only slow down its own
/// recovery.
const ACK_DELAY_CAP: Duration = Duration::from_millis(25);
/// Minimum idle timeout that a peer can announce.
const IDLE_TIMEOUT_MIN: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::packet::LONG_HEADER_SIZE;

    fn params() -> Params {
        Params {
            epoch: 0x1122,
            client_id: 7 << 100,
            datagram_size_max: 1_452,
            message_size_max: 1 << 26,
            calls_max: 1_024,
            ack_delay_max: Duration::from_millis(1),
            idle_timeout: Duration::from_secs(10),
            compression: true,
            ecn: false,
            patience: true,
        }
    }

    #[test]
    fn setup_reads_back_and_is_padded() {
        let init = Init {
            versions: vec![1, 2],
            mode: 1,
            cookie: Bytes::from_static(b"cookie"),
            message: params().payload(None).into(),
        };
        let datagram = Bytes::from(init.datagram(5));
        assert_eq!(datagram.len(), SETUP_DATAGRAM_SIZE);
        let body = seal::checked(&datagram, LONG_HEADER_SIZE).unwrap();
        assert_eq!(Init::read(&body), Ok(init.clone()));
        for cut in 0..69 {
            assert!(Init::read(&body.slice(..cut)).is_err(), "cut at {cut}");
        }
        let reply = Message { mode: 2, message: params().payload(Some(9)).into() };
        let datagram = Bytes::from(reply.reply(5, 9));
        assert_eq!(datagram.len(), SETUP_DATAGRAM_SIZE);
        let body = seal::checked(&datagram, LONG_HEADER_SIZE).unwrap();
        assert_eq!(Message::read(&body), Ok(reply));
    }

    #[test]
    fn params_read_back_and_are_refused_when_cut() {
        let payload = params().payload(Some(9));
        assert_eq!(Params::read_second(payload.clone()), Ok((9, params())));
        for params in [params(), Params { compression: false, ecn: true, ..params() }] {
            assert_eq!(Params::read_only(params.payload(None)), Ok(params));
        }
        for cut in 0..payload.len() {
            assert!(Params::read_second(payload[..cut].to_vec()).is_err(), "cut at {cut}");
        }
    }

    #[test]
    fn senseless_values_are_capped_or_refused() {
        let slow = Params { ack_delay_max: Duration::from_secs(9), ..params() };
        assert_eq!(Params::read_only(slow.payload(None)).unwrap().ack_delay_max, ACK_DELAY_CAP);
        let tiny = Params { datagram_size_max: 100, ..params() };
        assert!(Params::read_only(tiny.payload(None)).is_err());
    }

    #[test]
    fn the_highest_common_version_is_the_one_to_use() {
        assert_eq!(best_version(&[1], &[1]), Some(1));
        assert_eq!(best_version(&[2, 1], &[1]), Some(1));
        assert_eq!(best_version(&[1, 2, 9], &[3, 2, 1]), Some(2));
        assert_eq!(best_version(&[4], &[1]), None);
        assert_eq!(best_version(&[], &[1]), None);
    }
}
