//! Messages and frames that were recorded with version 1 of the protocol, in `tests/recorded/v1.txt`, must remain
//! readable. The expected text follows the output of the current reader.
//!
//! A line is `kind name hex`. The following lines that start with `=` contain the expected result.

use bytes::Bytes;
use rpc_core_transport::endpoint::Form;
use rpc_core_transport::wire::frame::Frame;
use rpc_core_transport::wire::varint::Reader;

use rpc_core_messages::codec;
use rpc_core_messages::envelope::{self, Space};
use rpc_core_messages::error::RpcError;

use crate::hex::unhex;

const V1: &str = include_str!("../recorded/v1.txt");

/// Decodes a recorded line and returns the result as text.
fn read(kind: &str, bytes: Bytes) -> Vec<String> {
    match kind {
        "frames" => {
            let mut reader = Reader::new(&bytes);
            let mut frames = Vec::new();
            while !reader.is_empty() {
                frames.push(format!("{:?}", Frame::read(&mut reader).unwrap()));
            }
            frames
        }
        "error" => vec![codec::decode::<RpcError>(&bytes).unwrap().to_string()],
        "body" => vec![codec::diagnostic(&bytes).to_string()],
        "meta" | "compressed" | "both" => {
            let form = Form { meta: kind != "compressed", compressed: kind != "meta" };
            let unpacked = envelope::unpack(form, bytes, &Space::new(1 << 20)).unwrap();
            let meta = unpacked.meta.map(|meta| format!("{meta:?}"));
            let body = codec::decode::<codec::Value>(&unpacked.body).unwrap();
            meta.into_iter().chain([format!("{body:?}")]).collect()
        }
        _ => panic!("unknown kind {kind}"),
    }
}

#[test]
fn what_version_1_wrote_is_read_for_ever() {
    let mut lines = V1.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).peekable();
    let mut count = 0;
    while let Some(line) = lines.next() {
        let [kind, name, hex] = line.split(' ').collect::<Vec<_>>()[..] else { panic!("{line}") };
        let mut expected = Vec::new();
        while let Some(line) = lines.next_if(|line| line.starts_with("= ")) {
            expected.push(line[2..].to_owned());
        }
        assert_eq!(read(kind, unhex(hex).into()), expected, "{name}");
        count += 1;
    }
    assert!(count >= 12, "{count} recorded messages");
}
