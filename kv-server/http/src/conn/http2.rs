//! First bytes of a connection with HTTP/2, and the parts of its frames that the port looks at itself (RFC 9113).

pub(crate) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
pub(crate) const FRAME_HEADER_SIZE: usize = 9;

// Kinds of frames.
pub(crate) const DATA: u8 = 0;
pub(crate) const HEADERS: u8 = 1;
pub(crate) const PUSH_PROMISE: u8 = 5;
pub(crate) const PING: u8 = 6;
pub(crate) const CONTINUATION: u8 = 9;

/// Flag of the answer to a ping.
pub(crate) const ACK: u8 = 0x1;
/// Flag of the last frame of headers.
pub(crate) const END_HEADERS: u8 = 0x4;
