//! Input that is cut off, says that it is incomplete, or would be read only in part.

use std::path::Path;

use crate::cli::io::marks::FAILURE_MARK;
use crate::cli::transfer::formats::FileFormat::{
    self, Consul, Csv, Env, Etcd, Json, Jsonl, Properties, Toml, Yaml,
};
use crate::cli::transfer::formats::{Columns, Options, Pair, read, write};

const FORMATS: [FileFormat; 9] = [Jsonl, Json, Yaml, Toml, Properties, Env, Csv, Consul, Etcd];

/// Reads a saved file, and returns its pairs without their lines.
fn read_with(bytes: impl AsRef<[u8]>, options: &Options) -> Result<Vec<Pair>, String> {
    let (_, content) =
        read(Path::new("saved"), bytes.as_ref().to_vec(), options).map_err(|error| format!("{error:#}"))?;
    Ok(content.pairs.into_iter().map(|pair| Pair { line: 0, ..pair }).collect())
}

fn detected(bytes: impl AsRef<[u8]>) -> Result<Vec<Pair>, String> {
    read_with(bytes, &Options::default())
}

fn exported(format: FileFormat, pairs: &[Pair]) -> String {
    String::from_utf8(write(format, pairs, 7).unwrap()).unwrap()
}

fn sample() -> Vec<Pair> {
    vec![Pair::new(0, "A", "12"), Pair::new(0, "B", "x, y\nzé"), Pair::new(0, "C", "34")]
}

#[test]
fn an_export_that_is_cut_at_any_byte_gives_no_key() {
    // The second value is an export itself, with its marks.
    let nested = vec![Pair::new(0, "A", exported(Env, &sample()[..1])), Pair::new(0, "B", "1")];
    for format in FORMATS {
        for pairs in [&sample(), &sample()[..1], &nested] {
            let text = exported(format, pairs);
            for named in [None, Some(format)] {
                let options = Options { format: named, ..Options::default() };
                // Without its last newline, it is still complete.
                for whole in [&text, text.trim_end()] {
                    assert_eq!(read_with(whole, &options).as_deref(), Ok(pairs), "{text}");
                }
                for size in 0..text.len() - 1 {
                    let found = read_with(&text.as_bytes()[..size], &options).unwrap_or_default();
                    assert_eq!(found, [], "{format}, first {size} bytes of:\n{text}");
                }
            }
        }
    }
}

#[test]
fn exports_can_be_joined_unless_one_is_cut_or_has_failed() {
    let more = [Pair::new(0, "D", "5"), Pair::new(0, "E", "6")];
    for format in [Jsonl, Toml, Properties, Env, Csv, Etcd] {
        let first = exported(format, &sample());
        let second = exported(format, &more);
        assert_eq!(detected([&*first, &second].concat()), Ok([&sample(), &more[..]].concat()), "{format}");
        assert!(detected([FAILURE_MARK, &second].concat()).is_err(), "{format}");

        // An export that is cut inside its first line has not shown what it is.
        for size in first.find('\n').unwrap()..first.len() - 1 {
            let cut = &first.as_bytes()[..size];
            let found = detected([cut, second.as_bytes()].concat());
            assert!(found.is_err(), "{format}, first {size} bytes: {found:?}");
        }
    }
}

#[test]
fn an_export_can_be_edited() {
    for format in [Jsonl, Yaml, Toml, Properties, Env, Csv] {
        let pairs = [Pair::new(0, "A", "12"), Pair::new(0, "B", "gone"), Pair::new(0, "C", "34")];
        let text = exported(format, &pairs).replace("12", "56");
        let edited: String = text.split_inclusive('\n').filter(|line| !line.contains("gone")).collect();
        assert_eq!(detected(edited), Ok(vec![Pair::new(0, "A", "56"), pairs[2].clone()]), "{format}");
    }
}

#[test]
fn a_value_with_half_of_the_marks_is_not_exported_between_comments() {
    let start = "# start of kv-client export";
    let end = "# end of kv-client export";
    for value in [start.to_owned(), end.to_owned(), format!("{end} {start}")] {
        let pairs = [Pair::new(0, "A", value)];
        assert!(write(Env, &pairs, 7).is_err());
        assert_eq!(detected(exported(Jsonl, &pairs)).unwrap(), pairs);
    }
}

#[test]
fn input_that_shows_a_missing_part_is_refused() {
    let etcd = |rest: &str| {
        format!(r#"{{"header":{{"revision":3}},"kvs":[{{"key":"YQ==","value":"MQ=="}}],{rest}}}"#)
    };
    assert!(detected(etcd(r#""count":1"#)).is_ok());
    let table = [
        (etcd(r#""more":true"#), "only the first keys"),
        (etcd(r#""count":2"#), "only 1 of the 2 keys"),
        (etcd(r#""count":"2""#), "only 1 of the 2 keys"),
        (etcd(r#""count":1"#) + r#"{"header":{"revision":3},"count":1}"#, "only 0 of the 1 keys"),
        (etcd(r#""count":1"#) + r#"{"kvs":[{"key":"Yg=="}]}"#, "--keys-only"),
        (r#"{"error":"unavailable","message":"no node answers"}"#.into(), "a command that has failed"),
        (r#"{"code":14,"message":"etcdserver: no leader"}"#.into(), "a command that has failed"),
        (r#"[{"key":"a","flags":0}]"#.into(), "`value` is missing"),
        (r#"[{"key":"a","flags":7,"value":""}]"#.into(), "the flags of `a` would be lost"),
        ("a,1\nkey,value\nb,2\n".into(), "line 1: this row is above the header"),
        ("key,value,note\na,1,5\n".into(), "line 2: column 3 would be left out"),
        ("key,,value\na,1,5\n".into(), "line 2: column 2 would be left out"),
    ];
    for (file, expected) in table {
        let error = detected(&file).unwrap_err();
        assert!(error.contains(expected), "{file}: {error}");
    }

    let columns = Columns::Named { key: "key".to_owned(), value: "value".to_owned() };
    let chosen = read_with("key,value,note\na,1,5\n", &Options { columns, ..Options::default() });
    assert_eq!(chosen, Ok(vec![Pair::new(0, "a", "1")]));
}
