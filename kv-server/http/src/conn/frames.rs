//! Finds the frames of HTTP/2 in a stream of bytes, without keeping them.

use bytes::Buf;

use super::http2::{CONTINUATION, DATA, END_HEADERS, FRAME_HEADER_SIZE, HEADERS, PREFACE, PUSH_PROMISE};

/// Boundaries of the frames of HTTP/2 in one direction of a connection.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Frames {
    pub(super) position: Position,
    /// Header of the present frame, as far as it has arrived.
    header: [u8; FRAME_HEADER_SIZE],
    /// True within headers that take more than one frame.
    pub(super) is_continued: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Position {
    Preface {
        seen: usize,
    },
    Header {
        seen: usize,
    },
    Payload {
        remaining: usize,
    },
    /// The connection has no frames.
    Http1,
}

impl Frames {
    /// Begins to follow the input of a server.
    pub(super) fn new() -> Self {
        Self { position: Position::Preface { seen: 0 }, header: [0; FRAME_HEADER_SIZE], is_continued: false }
    }

    /// Begins to follow the output of a server, which has no preface. Its `first` byte belongs to the size of a short frame, or to `HTTP/1.1`.
    pub(super) fn of_output(first: u8) -> Self {
        let position = if first == 0 { Position::Header { seen: 0 } } else { Position::Http1 };
        Self { position, ..Self::new() }
    }

    /// Returns whether any frame may come next.
    pub(super) fn is_at_boundary(&self) -> bool {
        self.position == Position::Header { seen: 0 } && !self.is_continued
    }

    /// Follows the next bytes. Returns the number of DATA frames that begin in them.
    pub(super) fn follow(&mut self, mut bytes: &[u8]) -> usize {
        let mut data_frames = 0;
        while let Some((&byte, rest)) = bytes.split_first() {
            match self.position {
                Position::Http1 => break,
                Position::Preface { seen } if byte != PREFACE[seen] => self.position = Position::Http1,
                Position::Preface { seen } => {
                    bytes = rest;
                    self.position = match seen + 1 {
                        seen if seen < PREFACE.len() => Position::Preface { seen },
                        _ => Position::Header { seen: 0 },
                    };
                }
                Position::Header { seen } => {
                    let end = FRAME_HEADER_SIZE.min(seen + bytes.len());
                    bytes.copy_to_slice(&mut self.header[seen..end]);
                    self.position = Position::Header { seen: end };
                    if end == FRAME_HEADER_SIZE {
                        let [high, middle, low, kind, flags, ..] = self.header;
                        let size = u32::from_be_bytes([0, high, middle, low]) as usize;
                        data_frames += usize::from(kind == DATA && size > 0);
                        self.is_continued |=
                            matches!(kind, HEADERS | PUSH_PROMISE) && flags & END_HEADERS == 0;
                        self.expect_payload(size);
                    }
                }
                Position::Payload { remaining } => {
                    let skipped = remaining.min(bytes.len());
                    bytes = &bytes[skipped..];
                    self.expect_payload(remaining - skipped);
                }
            }
        }
        data_frames
    }

    fn expect_payload(&mut self, remaining: usize) {
        if remaining > 0 {
            self.position = Position::Payload { remaining };
            return;
        }
        let [_, _, _, kind, flags, ..] = self.header;
        if kind == CONTINUATION && flags & END_HEADERS != 0 {
            self.is_continued = false;
        }
        self.position = Position::Header { seen: 0 };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, flags: u8, size: u8) -> Vec<u8> {
        [&[0, 0, size, kind, flags, 0, 0, 0, 1][..], &vec![DATA; size.into()]].concat()
    }

    #[test]
    fn frames_are_followed_in_whatever_pieces_they_arrive() {
        let steps = [
            (PREFACE.to_vec(), 0, false),
            (frame(HEADERS, END_HEADERS, 20), 0, false),
            ([frame(DATA, 0, 30), frame(DATA, 0, 0), frame(DATA, 0, 1)].concat(), 2, false),
            ([frame(HEADERS, 0, 20), frame(CONTINUATION, 0, 0)].concat(), 0, true),
            (frame(CONTINUATION, END_HEADERS, 20)[..28].to_vec(), 0, true),
            (vec![0], 0, false),
        ];
        for size in 1..50 {
            let mut frames = Frames::new();
            for (bytes, data_frames, is_continued) in &steps {
                let found: usize = bytes.chunks(size).map(|piece| frames.follow(piece)).sum();
                assert_eq!((found, frames.is_continued), (*data_frames, *is_continued), "pieces of {size}");
            }
        }
        let mut frames = Frames::new();
        frames.follow(b"PUT /kv/a HTTP/1.1\r\n");
        assert_eq!(frames.position, Position::Http1);
    }
}
