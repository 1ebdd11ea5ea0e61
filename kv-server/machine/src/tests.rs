use std::collections::BTreeMap;

use raft_node::command::DETAIL_SIZE_MAX;
use raft_node::machine::{RowVisitor, RowsRead};
use rpc_core::random::SeededRandom;

use super::levels::*;
use super::*;

mod bulk;
mod formats;
mod transactions;
mod txn;
mod users;
pub(crate) mod versioned;
mod work;

/// Rows in memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Memory(BTreeMap<Vec<u8>, Bytes>);

impl RowsRead for Memory {
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        Ok(self.0.get(key).cloned())
    }

    fn scan(&self, from: &[u8], to: Option<&[u8]>, each: &mut RowVisitor<'_>) -> io::Result<()> {
        let rows = self.0.range(from.to_vec()..);
        for (key, value) in rows.take_while(|(key, _)| to.is_none_or(|to| key.as_slice() < to)) {
            if each(Bytes::from(key.clone()), value.clone())?.is_break() {
                break;
            }
        }
        Ok(())
    }
}

impl Rows for Memory {
    fn put(&mut self, key: &[u8], value: Bytes) -> io::Result<()> {
        self.0.insert(key.to_vec(), value);
        Ok(())
    }

    fn delete(&mut self, key: &[u8]) -> io::Result<()> {
        self.0.remove(key);
        Ok(())
    }
}

/// State machine that numbers its revisions.
#[derive(Default)]
struct Machine {
    rows: Memory,
    revision: u64,
}

impl Machine {
    fn apply(&mut self, command: &KeyCommand) -> CommandAnswer {
        self.apply_bytes(&command.encode().unwrap())
    }

    fn apply_bytes(&mut self, command: &Bytes) -> CommandAnswer {
        self.revision += 1;
        let context = ApplyContext { revision: self.revision, time_ms: 0 };
        let detail = KvMachine.apply(&context, &mut self.rows, command).unwrap();
        assert!(detail.len() <= DETAIL_SIZE_MAX);
        CommandAnswer::decode(&detail).unwrap()
    }

    fn row(&self, key: &str) -> Option<Row> {
        row(&self.rows, key.as_bytes()).unwrap()
    }
}

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn put(key: &str, value: &str) -> KeyCommand {
    KeyCommand::Put { key: bytes(key), value: bytes(value) }
}

fn delete(key: &str) -> KeyCommand {
    KeyCommand::Delete { key: bytes(key) }
}

fn cas(key: &str, expect: Expect, value: &str) -> KeyCommand {
    KeyCommand::Cas { key: bytes(key), expect, value: bytes(value) }
}

#[test]
fn a_put_sets_both_revisions_and_an_overwrite_keeps_the_first() {
    let mut machine = Machine::default();
    assert_eq!(machine.apply(&put("k", "one")), CommandAnswer::Written { existed: false });
    assert_eq!(machine.apply(&put("k", "two")), CommandAnswer::Written { existed: true });
    let expected = Row { create_revision: 1, mod_revision: 2, value: bytes("two") };
    assert_eq!(machine.row("k"), Some(expected));
}

#[test]
fn a_deleted_key_is_created_anew_by_the_next_put() {
    let mut machine = Machine::default();
    assert_eq!(machine.apply(&delete("k")), CommandAnswer::Deleted { existed: false });
    machine.apply(&put("k", "one"));
    assert_eq!(machine.apply(&delete("k")), CommandAnswer::Deleted { existed: true });
    assert_eq!(machine.row("k"), None);
    machine.apply(&put("k", "two"));
    assert_eq!(machine.row("k").unwrap().create_revision, 4);
}

#[test]
fn a_failed_condition_changes_nothing_and_names_the_current_revision() {
    let mut machine = Machine::default();
    let failed = |mod_revision| CommandAnswer::ConditionFailed { mod_revision, number: None };
    assert_eq!(machine.apply(&cas("k", Expect::Revision(0), "x")), failed(None));
    assert_eq!(machine.apply(&cas("k", Expect::Value(Bytes::new()), "x")), failed(None));
    assert_eq!(machine.apply(&cas("k", Expect::Absent, "one")), CommandAnswer::Written { existed: false });
    let before = machine.rows.clone();
    assert_eq!(machine.apply(&cas("k", Expect::Absent, "x")), failed(Some(3)));
    assert_eq!(machine.apply(&cas("k", Expect::Revision(2), "x")), failed(Some(3)));
    assert_eq!(machine.apply(&cas("k", Expect::Value(bytes("two")), "x")), failed(Some(3)));
    assert_eq!(machine.rows, before);
    assert_eq!(
        machine.apply(&cas("k", Expect::Revision(3), "two")),
        CommandAnswer::Written { existed: true }
    );
    let swap = cas("k", Expect::Value(bytes("two")), "three");
    assert_eq!(machine.apply(&swap), CommandAnswer::Written { existed: true });
}

#[test]
fn what_cannot_be_read_or_is_too_large_is_refused_and_changes_nothing() {
    let mut machine = Machine::default();
    machine.apply(&put("k", "one"));
    let before = machine.rows.clone();
    let long_key = Bytes::from(vec![b'k'; KEY_SIZE_MAX + 1]);
    let large_value = Bytes::from(vec![0; VALUE_SIZE_MAX + 1]);
    let mut trailing = put("k", "two").encode().unwrap().to_vec();
    trailing.push(0);
    let mut other_format = put("k", "two").encode().unwrap().to_vec();
    other_format[0] = FORMAT + 1;
    for command in [
        Bytes::new(),
        Bytes::from_static(&[FORMAT]),
        Bytes::from_static(b"garbage"),
        trailing.into(),
        other_format.into(),
        put("", "two").encode().unwrap(),
        KeyCommand::Put { key: long_key.clone(), value: bytes("two") }.encode().unwrap(),
        KeyCommand::Delete { key: long_key }.encode().unwrap(),
        KeyCommand::Put { key: bytes("k"), value: large_value.clone() }.encode().unwrap(),
        KeyCommand::Cas { key: bytes("k"), expect: Expect::Revision(1), value: large_value }
            .encode()
            .unwrap(),
    ] {
        assert_eq!(machine.apply_bytes(&command), CommandAnswer::Refused, "{} bytes", command.len());
    }
    assert_eq!(machine.rows, before);
}

#[test]
fn the_largest_key_and_value_are_accepted() {
    let mut machine = Machine::default();
    let key = Bytes::from(vec![0xff; KEY_SIZE_MAX]);
    let value = Bytes::from(vec![7; SMALL_VALUE_SIZE_MAX]);
    let command = KeyCommand::Put { key: key.clone(), value: value.clone() };
    let encoded = command.encode().unwrap();
    assert!(encoded.len() < KEY_SIZE_MAX + value.len() + 64, "bytes travel as byte strings");
    assert_eq!(machine.apply_bytes(&encoded), CommandAnswer::Written { existed: false });
    assert_eq!(row(&machine.rows, &key).unwrap().unwrap().value, value);
}

/// Returns a put and each kind of cas.
fn puts(key_size: usize, value_size: usize) -> impl Iterator<Item = KeyCommand> {
    let (key, value) = (Bytes::from(vec![1; key_size]), Bytes::from(vec![2; value_size]));
    let put = KeyCommand::Put { key: key.clone(), value: value.clone() };
    let expected = [Expect::Absent, Expect::Revision(300), Expect::Value(bytes("old"))];
    expected
        .map(|expect| KeyCommand::Cas { key: key.clone(), expect, value: value.clone() })
        .into_iter()
        .chain([put])
}

#[test]
fn both_decoders_of_a_put_agree() {
    for command in [0, 1, 23, 24, 300, 70_000].into_iter().flat_map(|size| puts(size.min(1_000), size)) {
        let encoded = command.encode().unwrap();
        assert_eq!(
            (KeyCommand::decode_put_or_cas(&encoded), decode(&encoded)),
            (Some(command.clone()), Some(command))
        );
        assert_eq!(KeyCommand::decode_put_or_cas(&encoded.slice(..encoded.len() - 1)), None);
        assert_eq!(KeyCommand::decode_put_or_cas(&[&encoded[..], b"\0"].concat().into()), None);
    }
    assert_eq!(KeyCommand::decode_put_or_cas(&delete("k").encode().unwrap()), None);
}

/// Earlier versions have only the general decoder, and must apply the same.
#[test]
fn what_the_fast_decoder_of_a_put_accepts_is_decoded_alike() {
    for command in puts(3, 2).chain(puts(3, 1_100)) {
        let encoded = command.encode().unwrap();
        for (place, byte) in (0..encoded.len().min(60)).flat_map(|at| (0..=u8::MAX).map(move |it| (at, it))) {
            let mut changed = encoded.to_vec();
            changed[place] = byte;
            let changed = Bytes::from(changed);
            if let Some(command) = KeyCommand::decode_put_or_cas(&changed) {
                assert_eq!(decode(&changed), Some(command), "byte {place} is {byte}");
            }
        }
    }
}

#[test]
fn plain_rows_and_constant_answers_do_not_change() {
    let row = Row { create_revision: 1, mod_revision: 0x0102, value: bytes("v") };
    assert_eq!(&row.encode()[..], b"\x01\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\x01\x02v");
    for existed in [false, true] {
        let answer = CommandAnswer::Written { existed };
        assert_eq!(answer.encode(), encode_as(FORMAT, &answer, 0), "the constants are its encoding");
    }
}

#[test]
fn a_transaction_changes_everything_at_one_revision_or_nothing() {
    let mut machine = Machine::default();
    machine.apply(&put("a", "1"));
    machine.apply(&put("gone", "1"));
    let txn = |expect, value| KeyCommand::Txn {
        conditions: vec![(bytes("b"), Expect::Absent), (bytes("a"), expect)],
        changes: vec![
            (bytes("a"), Some(bytes(value))),
            (bytes("c"), Some(bytes(value))),
            (bytes("gone"), None),
        ],
    };
    let before = machine.rows.clone();
    let failed = CommandAnswer::ConditionFailed { mod_revision: Some(1), number: Some(2) };
    assert_eq!(machine.apply(&txn(Expect::Revision(2), "2")), failed);
    assert_eq!(machine.rows, before);
    assert_eq!(machine.apply(&txn(Expect::Value(bytes("1")), "2")), CommandAnswer::Written { existed: true });
    let row = |create_revision| Some(Row { create_revision, mod_revision: 4, value: bytes("2") });
    assert_eq!([machine.row("a"), machine.row("c"), machine.row("gone")], [row(1), row(4), None]);
}

#[test]
fn a_damaged_row_is_an_error_not_an_answer() {
    let mut machine = Machine::default();
    for damaged in [&b""[..], b"\x01short", b"\x02\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x01v"] {
        machine.rows.put(&row_key(b"k"), Bytes::copy_from_slice(damaged)).unwrap();
        assert!(row(&machine.rows, b"k").is_err());
    }
}

#[test]
fn random_commands_agree_with_a_map() {
    let mut random = SeededRandom::new(20_261_121);
    let (mut machine, mut model) = (Machine::default(), BTreeMap::<String, (u64, u64, String)>::new());
    for revision in 1..=20_000 {
        let key = format!("k{}", random.below(8));
        let value = format!("v{}", random.below(4));
        let current = model.get(&key).cloned();
        let existed = current.is_some();
        let created = current.as_ref().map_or(revision, |(created, ..)| *created);
        let (command, holds) = match random.below(6) {
            0 | 1 => (put(&key, &value), true),
            2 => {
                model.remove(&key);
                assert_eq!(machine.apply(&delete(&key)), CommandAnswer::Deleted { existed });
                continue;
            }
            3 => (cas(&key, Expect::Absent, &value), !existed),
            4 => {
                let expected = format!("v{}", random.below(4));
                let holds = current.as_ref().is_some_and(|(.., held)| *held == expected);
                (cas(&key, Expect::Value(bytes(&expected)), &value), holds)
            }
            _ => {
                let guess = current.as_ref().map_or(revision, |(_, modified, _)| modified - random.below(2));
                let holds = current.as_ref().is_some_and(|(_, modified, _)| *modified == guess);
                (cas(&key, Expect::Revision(guess), &value), holds)
            }
        };
        let expected = if holds {
            model.insert(key, (created, revision, value));
            CommandAnswer::Written { existed }
        } else {
            CommandAnswer::ConditionFailed {
                mod_revision: current.map(|(_, modified, _)| modified),
                number: None,
            }
        };
        assert_eq!(machine.apply(&command), expected, "revision {revision}: {command:?}");
    }
    assert_eq!(machine.rows.0.len(), model.len());
    for (key, (create_revision, mod_revision, value)) in model {
        let expected = Row { create_revision, mod_revision, value: bytes(&value) };
        assert_eq!(machine.row(&key), Some(expected));
    }
}
