//! Content of a log entry that carries a command.
//!
//! ```text
//! | 1 | command |                    until format level 1 (command.rs)
//! | 2 | clock u64 | command |        a command of a client, with the cluster clock of the leader
//! | 3 | clock u64 | order |          an order of the leader
//! | 4 | clock u64 | order |          the order that raises the format level to 2 or more
//! ```
//! Commands and orders are one CBOR item each. Programs that do not know a format stop at such an entry, so a
//! leader uses formats 2 to 4 only when all members support them ([`crate::background::level`]).

use bytes::{BufMut, Bytes};
use rpc_core::rpc::codec;
use serde::{Deserialize, Serialize};

use crate::command::{CodecError, Command, FORMAT_VERSION, HUGE_COMMAND_SIZE_MAX};
use crate::state::history_limits::HistoryLimits;
use crate::state::registry::Registration;
use crate::state::retention::Retention;

/// Content of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EntryContent {
    /// Cluster clock of the leader in milliseconds. `None` before format level 1, and 0 if the leader does
    /// not know the time yet.
    pub(crate) clock_ms: Option<u64>,
    pub(crate) action: Action,
}

/// Action of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Command of a client, or one that every version supports.
    Command(Command),
    /// Order of a leader.
    Order(Order),
}

/// Order of a leader, since format level 1. `wall_ms` is the leader's wall clock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Order {
    /// Raises the format level. All members support it.
    #[serde(rename = "l")]
    Raise {
        #[serde(rename = "l")]
        level: u8,
    },
    /// Removes what has expired: sessions, history, and what the machine finds.
    #[serde(rename = "t")]
    Tick {
        #[serde(rename = "w")]
        wall_ms: u64,
        /// Remove the history, because the disk is full. Since format level 4, its last seconds are kept.
        #[serde(rename = "f")]
        frees_space: bool,
    },
    /// Applies a command that may be applied several times, without a session.
    #[serde(rename = "s")]
    Submit {
        #[serde(rename = "w")]
        wall_ms: u64,
        #[serde(rename = "b")]
        body: Bytes,
    },
    /// Sets the limits of the history. Since format level 4.
    #[serde(rename = "h")]
    LimitHistory(HistoryLimits),
    /// Sets or ends the retention of the newest revisions. Since format level 7.
    #[serde(rename = "r")]
    Retain(Option<Retention>),
    /// Sets all registrations, unless the members have changed after the entry at index `seen`. Since format level 7.
    #[serde(rename = "g")]
    Register {
        #[serde(rename = "s")]
        seen: u64,
        #[serde(rename = "m")]
        members: Vec<Registration>,
    },
    /// Sets the number of voters that the cluster shall have. Since format level 7.
    #[serde(rename = "z")]
    Resize {
        #[serde(rename = "v")]
        voters: u64,
    },
    /// As [`Command::Found`], for a cluster that begins at a format level, and at revision 1. Since format level 7.
    #[serde(rename = "f")]
    Found {
        #[serde(rename = "c")]
        cluster: u128,
        #[serde(rename = "s")]
        session_lifetime_ms: u64,
        #[serde(rename = "w")]
        wall_ms: u64,
        #[serde(rename = "l")]
        level: u8,
    },
}

impl EntryContent {
    /// Encodes a command for the log, with the cluster clock since format level 1.
    pub(crate) fn encode_command(command: &Command, clock_ms: Option<u64>) -> Result<Bytes, CodecError> {
        match clock_ms {
            None => command.encode(),
            Some(clock_ms) => {
                let size = if let Command::Write { body, .. } = command { body.len() } else { 0 };
                encode(FORMAT_COMMAND, clock_ms, command, size)
            }
        }
    }

    /// Encodes an order for the log.
    pub(crate) fn encode_order(order: &Order, clock_ms: u64) -> Result<Bytes, CodecError> {
        let size = if let Order::Submit { body, .. } = order { body.len() } else { 0 };
        let format = if matches!(order, Order::Raise { level: 2.. }) { FORMAT_RAISE } else { FORMAT_ORDER };
        encode(format, clock_ms, order, size)
    }

    /// Decodes the content of an entry. The body of a write shares its memory.
    pub(crate) fn decode(bytes: &Bytes) -> Result<Self, CodecError> {
        if bytes.first() == Some(&FORMAT_VERSION) {
            return Ok(Self { clock_ms: None, action: Action::Command(Command::decode(bytes)?) });
        }
        if bytes.len() > ENTRY_SIZE_MAX {
            return Err(CodecError::TooLarge { size: bytes.len(), size_max: ENTRY_SIZE_MAX });
        }
        let Some((&[format, ref clock @ ..], item)) = bytes.split_first_chunk::<HEADER_SIZE>() else {
            return Err(CodecError::Malformed("no header".to_owned()));
        };
        let malformed = |error: codec::CodecError| CodecError::Malformed(error.to_string());
        let action = match format {
            FORMAT_COMMAND => Action::Command(match decode_write(&bytes.slice_ref(item)) {
                Some(write) => write,
                None => codec::decode(item).map_err(malformed)?,
            }),
            FORMAT_ORDER | FORMAT_RAISE => Action::Order(codec::decode(item).map_err(malformed)?),
            found => return Err(CodecError::Version { found }),
        };
        // The header has exactly these eight bytes behind the format.
        let clock_ms = clock.iter().fold(0, |clock, byte| clock << 8 | u64::from(*byte));
        Ok(Self { clock_ms: Some(clock_ms), action })
    }
}

/// Decodes a write whose fields have the order of [`EntryContent::encode_command`], without a search for each
/// field by its name. Returns `None` for everything else.
fn decode_write(item: &Bytes) -> Option<Command> {
    let mut remaining = item.strip_prefix(b"\xa1\x61w\xa5")?;
    let mut number = |name: &[u8]| {
        let value = remaining.strip_prefix(name)?;
        let (number, size) = codec::decode_first(value).ok()?;
        remaining = &value[size..];
        Some(number)
    };
    let (session, sequence) = (number(b"\x61s")?, number(b"\x61q")?);
    let (floor, time_ms) = (number(b"\x61f")?, number(b"\x61t")?);
    let body = codec::byte_string(&item.slice_ref(remaining.strip_prefix(b"\x61b")?))?;
    Some(Command::Write { session, sequence, floor, time_ms, body })
}

fn encode(format: u8, clock_ms: u64, item: &impl Serialize, size: usize) -> Result<Bytes, CodecError> {
    let mut bytes = Vec::with_capacity(size + 96);
    bytes.put_u8(format);
    bytes.put_u64(clock_ms);
    codec::encode_onto(item, &mut bytes).map_err(|error| CodecError::Malformed(error.to_string()))?;
    if bytes.len() > ENTRY_SIZE_MAX {
        return Err(CodecError::TooLarge { size: bytes.len(), size_max: ENTRY_SIZE_MAX });
    }
    Ok(bytes.into())
}

const FORMAT_COMMAND: u8 = 2;
const FORMAT_ORDER: u8 = 3;
/// Programs that support only format level 1 would apply any raise of format 3.
const FORMAT_RAISE: u8 = 4;
/// Size of format and clock in bytes.
const HEADER_SIZE: usize = 9;
/// Maximum size of the content in bytes.
const ENTRY_SIZE_MAX: usize = HUGE_COMMAND_SIZE_MAX + HEADER_SIZE;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_of_all_formats_are_decoded() {
        let write = Command::Write {
            session: u64::MAX,
            sequence: 2,
            floor: 3,
            time_ms: 4,
            body: Bytes::from(vec![7; 1_000]),
        };
        for clock_ms in [None, Some(0), Some(u64::MAX - 5)] {
            let bytes = EntryContent::encode_command(&write, clock_ms).unwrap();
            let action = Action::Command(write.clone());
            assert_eq!(EntryContent::decode(&bytes), Ok(EntryContent { clock_ms, action }));
            assert!(EntryContent::decode(&bytes.slice(..bytes.len() - 1)).is_err());
            assert!(EntryContent::decode(&[&bytes[..], b"\0"].concat().into()).is_err());
        }
        for order in [
            Order::Raise { level: 1 },
            Order::Raise { level: 2 },
            Order::Tick { wall_ms: 5, frees_space: true },
            Order::Submit { wall_ms: 6, body: Bytes::from_static(b"\xff") },
            Order::LimitHistory(HistoryLimits { size_max: u64::MAX, age_ms_max: 7 }),
            Order::Retain(None),
            Order::Register { seen: 3, members: vec![Registration::of_node(1, "a:1".to_owned())] },
            Order::Resize { voters: 3 },
            Order::Found { cluster: u128::MAX, session_lifetime_ms: 1, wall_ms: 2, level: 7 },
        ] {
            let bytes = EntryContent::encode_order(&order, 9).unwrap();
            assert_eq!(
                EntryContent::decode(&bytes),
                Ok(EntryContent { clock_ms: Some(9), action: Action::Order(order) })
            );
        }
        let decode = |bytes: &'static [u8]| EntryContent::decode(&Bytes::from_static(bytes));
        assert_eq!(decode(b"\x05\0\0\0\0\0\0\0\0\xf6"), Err(CodecError::Version { found: 5 }));
        assert!(decode(b"").is_err() && decode(b"\x02\0").is_err());
    }

    #[test]
    fn both_decoders_of_a_write_agree() {
        let numbers = [0, 23, 24, 1 << 40, u64::MAX];
        for (size, time_ms) in
            [0, 1, 23, 24, 300, 70_000].into_iter().flat_map(|size| numbers.map(|it| (size, it)))
        {
            let (session, sequence, floor) = (time_ms / 2, time_ms / 3, time_ms / 4);
            let write = Command::Write { session, sequence, floor, time_ms, body: vec![7; size].into() };
            let item = codec::encode(&write).unwrap();
            assert_eq!((decode_write(&item), codec::decode(&item)), (Some(write.clone()), Ok(write)));
            assert_eq!(decode_write(&item.slice(..item.len() - 1)), None);
            assert_eq!(decode_write(&[&item[..], b"\0"].concat().into()), None);
        }
        assert_eq!(decode_write(&codec::encode(&Command::Expire { time_ms: 1 }).unwrap()), None);
    }

    /// Earlier versions have only the general decoder, and must apply the same.
    #[test]
    fn what_the_fast_decoder_of_a_write_accepts_is_decoded_alike() {
        for size in [2, 1_100] {
            let body = vec![7; size].into();
            let write = Command::Write { session: 1, sequence: 500, floor: 2, time_ms: 1 << 40, body };
            let item = codec::encode(&write).unwrap();
            for (place, byte) in (0..item.len().min(40)).flat_map(|at| (0..=u8::MAX).map(move |it| (at, it)))
            {
                let mut changed = item.to_vec();
                changed[place] = byte;
                let changed = Bytes::from(changed);
                if let Some(decoded) = decode_write(&changed) {
                    assert_eq!(codec::decode(&changed), Ok(decoded), "byte {place} is {byte}");
                }
            }
        }
    }

    #[test]
    fn the_format_is_pinned() {
        let command = Command::Open { nonce: 1, time_ms: 2 };
        let bytes = EntryContent::encode_command(&command, Some(258)).unwrap();
        assert_eq!(&bytes[..], b"\x02\0\0\0\0\0\0\x01\x02\xa1\x61o\xa2\x61n\x01\x61t\x02");
        let bytes = EntryContent::encode_order(&Order::Raise { level: 1 }, 0).unwrap();
        assert_eq!(&bytes[..], b"\x03\0\0\0\0\0\0\0\0\xa1\x61l\xa1\x61l\x01");
        let bytes = EntryContent::encode_order(&Order::Raise { level: 2 }, 0).unwrap();
        assert_eq!(&bytes[..], b"\x04\0\0\0\0\0\0\0\0\xa1\x61l\xa1\x61l\x02");
    }

    /// Earlier versions stop at these entries with an error that names the format.
    #[test]
    fn programs_before_level_1_do_not_read_them() {
        let bytes = EntryContent::encode_order(&Order::Raise { level: 1 }, 0).unwrap();
        assert_eq!(Command::decode(&bytes), Err(CodecError::Version { found: 3 }));
    }
}
