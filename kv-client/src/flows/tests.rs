//! Examples of the records that programs in other languages read and write, too. kv-client/FLOW-RECORDS.md describes
//! them.

use bytes::Bytes;
use rpc_core::rpc::codec;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::scheduler::ScheduleRecord;
use super::state::fingerprint::fingerprint;
use super::state::record::{Active, EndedFlow, Keys, StepRecord, Wait};
use super::state::report::Unsettled;
use super::worker::losses::Losses;

#[derive(Deserialize)]
struct Examples {
    records: Vec<Example>,
    inputs: Vec<Example>,
}

#[derive(Deserialize)]
struct Example {
    #[serde(default)]
    r#type: String,
    #[serde(default)]
    key: String,
    /// Diagnostic notation of RFC 8949.
    notation: String,
    /// The same in hexadecimal bytes.
    cbor: String,
    fingerprint: Option<u64>,
}

#[test]
fn the_examples_are_records_of_this_version() {
    // JSON is a part of the diagnostic notation.
    let examples = codec::from_diagnostic(include_str!("../../python/tests/flow_records.json")).unwrap();
    let Examples { records, inputs } = codec::decode(&examples).unwrap();
    for Example { r#type, key, notation, cbor, .. } in &records {
        let bytes = codec::from_diagnostic(notation).unwrap();
        assert_eq!(hex(&bytes), *cbor, "{notation}");
        let again = match &**r#type {
            "active" => written_again::<Active>(&bytes),
            "ended" => written_again::<EndedFlow>(&bytes),
            "kinds" => written_again::<Vec<String>>(&bytes),
            "losses" => written_again::<Losses>(&bytes),
            "report" => written_again::<Vec<Unsettled>>(&bytes),
            "schedule" => written_again::<ScheduleRecord>(&bytes),
            "step" => written_again::<StepRecord>(&bytes),
            "wait" => written_again::<Wait>(&bytes),
            other => panic!("no record has the type {other}"),
        };
        assert_eq!(hex(&again), *cbor, "{notation}");
        assert_eq!(built_again(key), key.as_bytes());
    }
    for Example { notation, cbor, fingerprint: expected, .. } in &inputs {
        let bytes = codec::from_diagnostic(notation).unwrap();
        assert_eq!((hex(&bytes), fingerprint(&bytes)), (cbor.clone(), *expected), "{notation}");
    }
}

fn written_again<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Bytes {
    codec::encode(&codec::decode::<T>(bytes).unwrap()).unwrap()
}

/// Returns a key as this version builds it from its parts.
fn built_again(key: &str) -> Bytes {
    let keys = Keys::new("flows");
    let (group, suffix) = keys.split(key.as_bytes()).unwrap();
    let lease = || u64::from_str_radix(suffix, 16).unwrap();
    match group {
        "active" => keys.active(suffix),
        "ended" => keys.ended(suffix),
        "reports" => keys.report(lease()),
        "schedules" => keys.schedule(suffix),
        "steps" => suffix.split_once('/').map(|(id, step)| keys.step(id, step)).unwrap(),
        "stuck" => keys.stuck(suffix),
        "timers" => keys.losses(suffix.strip_suffix("//").unwrap()),
        "waits" => keys.wait(b"permits/7", "order-4711", "permit"),
        "workers" => keys.worker(lease()),
        other => panic!("no record is in the group {other}"),
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
