//! All formats from the outside: files as people save them, mistakes, and round trips.

mod dotenv;
mod incomplete;

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use rpc_core::random::SeededRandom;
use rpc_core::sim::sweep;

use super::{Budget, Columns, FileFormat, Options, Pair, folder, read, write};

/// Reads a file, and returns its pairs as `key=value`, or the error.
fn pairs_with(name: &str, bytes: impl AsRef<[u8]>, columns: &Columns) -> Result<Vec<String>, String> {
    pairs_by(name, bytes, &Options { columns: columns.clone(), ..Options::default() })
}

fn pairs_by(name: &str, bytes: impl AsRef<[u8]>, options: &Options) -> Result<Vec<String>, String> {
    let error = |error| format!("{error:#}");
    let (_, mut content) = read(Path::new(name), bytes.as_ref().to_vec(), options).map_err(error)?;
    content.sort().map_err(error)?;
    let line =
        |pair: &Pair| String::from_utf8_lossy(&[&pair.key[..], b"=", &pair.value].concat()).into_owned();
    Ok(content.pairs.iter().map(line).collect())
}

fn pairs(name: &str, bytes: impl AsRef<[u8]>) -> Result<Vec<String>, String> {
    pairs_with(name, bytes, &Columns::Usual)
}

#[test]
fn every_format_is_detected_however_it_is_saved() {
    let files = [
        "{\"key\":\"db/port\",\"value\":1.10}\n\n{\"key_b64\":\"b24=\",\"value\":true}\n",
        "[{\"key\":\"db/port\",\"value\":\"1.10\"},\n{\"key\":\"on\",\"value\":\"true\"}]",
        "{\n \"db\": {\"port\": 1.10},\n \"on\": true\n}\n",
        "# settings\ndb:\n  port: 1.10\non: true\n",
        "# settings\nexport db/port = \"1.10\" # why\n\non=true # yes\n",
        "key,value\ndb/port,1.10\non,true",
        "sep=;\nSettings;;\n;;\nValue;Key;\n1.10;db/port;\n;;\n\"true\";on;\n",
        "name\tnote\tvalue\ndb/port \t\t1.10\n# comment\nName\tnote\tValue\non\t\ttrue\n",
        "key, value\ndb/port, \"1.10\"\non, true\n",
        r#"[{"key":"db/port","flags":0,"value":"MS4xMA=="},{"key":"on","flags":0,"value":"dHJ1ZQ=="}]"#,
        concat!(
            r#"{"header":{"revision":3},"kvs":[{"key":"ZGIvcG9ydA==","mod_revision":2,"value":"MS4xMA=="},"#,
            r#"{"key":"b24=","value":"dHJ1ZQ=="}],"count":2}"#
        ),
    ];
    for file in files {
        let windows = format!("\u{feff}{}", file.replace('\n', "\r\n"));
        let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let old_mac = file.replace('\n', "\r");
        let mixed = format!("{old_mac}\n");
        let converted_twice = file.replace('\n', "\r\r\n");
        let texts = [file, &windows, &old_mac, &mixed, &converted_twice];
        for bytes in texts.map(str::as_bytes).into_iter().chain([&utf16[..]]) {
            assert_eq!(
                pairs("-", bytes),
                Ok(vec!["db/port=1.10".to_owned(), "on=true".to_owned()]),
                "{file}"
            );
        }
    }
}

#[test]
fn values_keep_their_spelling() {
    let table: [(&str, &str, &[&str]); 12] = [
        (".env", "A=`we are #1 in \"town\"` # why\n", &["A=we are #1 in \"town\""]),
        (
            "a.toml",
            "a = 1.10\nb = [0xff, 'x', true]\n[db.main]\nsince = 2026-03-01\n\"x.y\" = \"\\t\"\n[[list]]\nn = 1\n",
            &[
                "a=1.10",
                "b=[\"0xff\",\"x\",true]",
                "db/main/since=2026-03-01",
                "db/main/x.y=\t",
                "list=[{\"n\":1}]",
            ],
        ),
        (
            "a.properties",
            "! note \\\na.b = \"x\" # y \n c:1,\\\n  2\nd\\ e\\=f \\u00e9\\ud83d\\ude00\\\\\nflag\n",
            &["a.b=\"x\" # y ", "c=1,2", "d e=f=é😀\\", "flag="],
        ),
        (
            "-",
            r#"[{"LockIndex":0,"Key":"a","Flags":0,"Value":"MQ==","CreateIndex":5,"ModifyIndex":5},{"Key":"b/","Value":null}]"#,
            &["a=1", "b/="],
        ),
        (
            "a.json",
            r#"{"a":123456789012345678901234567890,"b":1e3,"c":null}"#,
            &["a=123456789012345678901234567890", "b=1e3", "c="],
        ),
        ("a.json", r#"{"a":[1.0, {"b":"\ud83d\ude00"}],"c":{}}"#, &["a=[1.0,{\"b\":\"😀\"}]", "c={}"]),
        (
            "a.yml",
            "a: no\nb: 010\nc:\nd: [x, 1, '2']\nnull: |\n  l\n",
            &["a=no", "b=010", "c=", "d=[\"x\",1,\"2\"]", "null=l\n"],
        ),
        ("a.yml", "a: &a {x: 1, y: 2}\nb:\n  <<: *a\n  y: 3\n", &["a/x=1", "a/y=2", "b/x=1", "b/y=3"]),
        (".env", "A='x\\n#\ny'\nB=\"\\\"\\n\"\nC=a#b=$Z\nD=\n", &["A=x\\n#\ny", "B=\"\n", "C=a#b=$Z", "D="]),
        ("a.csv", "key,value\na,\"x,\"\"y\"\"\nz\"\nb, 5\" \nc,\n", &["a=x,\"y\"\nz", "b= 5\" ", "c="]),
        ("a.csv", "key,value\na,'=1\nb,'-x'\nc,'x\nd,-1\n", &["a==1", "b='-x'", "c='x", "d=-1"]),
        ("-", "{\"key\":\"a\",\"value\":\"b\"}\n", &["a=b"]),
    ];
    for (name, file, expected) in table {
        assert_eq!(pairs(name, file).unwrap(), expected, "{file}");
    }
    let named = Columns::Named { key: "Setting".to_owned(), value: "Wert".to_owned() };
    assert_eq!(pairs_with("-", "wert;setting\n1,5;a\n", &named).unwrap(), ["a=1,5"]);
    assert_eq!(pairs_with("-", "a\t1,5\nb\t2\n", &Columns::Unnamed).unwrap(), ["a=1,5", "b=2"]);
    for file in ["a;1,5\n", "a;1,5;\nb;2,5;\n"] {
        assert!(
            pairs_with("-", file, &Columns::Unnamed).unwrap_err().contains("several characters"),
            "{file}"
        );
    }
}

#[test]
fn a_mistake_names_its_line_and_cause() {
    let good = "{\"key\":\"a\",\"value\":\"1\"}\n";
    let second = |line: &str| format!("{good}{line}");
    let table = [
        ("-", second(r#"{"key":"b","value":"1","ttl":5}"#), "line 2: unknown field `ttl`"),
        ("-", second(r#"{"key":"b","value":"1","if_rev":5}"#), "line 2: unknown field `if_rev`"),
        ("-", second(r#"{"key":"b","value":"1","rev":5}"#), "line 2: `rev` looks like a condition"),
        ("-", second(r#"{"op":"delete","key":"b"}"#), "line 2: `import` only puts keys"),
        ("-", second(r#"{"key":"b"}"#), "line 2: `value` is missing"),
        ("-", second(r#"{"key":"b","value_b64":"?"}"#), "line 2: `value_b64` is not base 64"),
        ("-", second(r#"{"key":"a","value":"2"}"#), "line 2: the key `a` has another value in line 1"),
        ("-", second(r#"{"key":"b","value":"1""#), "line 2: expected `,` or `}`, but the file ends"),
        ("a.json", good.into(), "--format jsonl"),
        ("-", r#"[{"key":"a","value":"abcd"}]"#.into(), "--format consul"),
        ("-", r#"{"header":{"revision":1},"kvs":[{"key":"YQ=="}]}"#.into(), "--keys-only"),
        ("-", "{\"a/b\":1,\n\"a\":{\"b\":2}}".into(), "line 2: the key `a/b` has another value"),
        ("-", "{/*\n*/\"a\":1, //\n,}".into(), "line 3: expected a name"),
        ("-", "{\"a\":[,]}".into(), "line 1: expected a value"),
        ("-", "{\"a\":1}\n/*/".into(), "line 2: invalid JSON: Unterminated comment"),
        ("-", "{\"a\":01}".into(), "line 1: expected `,` or `}`"),
        ("-", "{\"a\":\"\\é\"}".into(), "line 1: invalid JSON: a string"),
        ("-", "{\"a\":".repeat(1_000), "more than 100 levels"),
        ("-", "a: 1\n---\nb: 2\n".into(), "line 3: a second document"),
        ("-", "a: 1\nb: !vault x\n".into(), "line 2: the tag is unknown"),
        ("-", "a: &a\n  b: *a\n".into(), "line 2: an alias is inside its own anchor"),
        ("a.yaml", "- ".repeat(1_000), "more than 100 levels"),
        ("-", "A='1\n2'\nB\n".into(), "line 3: expected NAME=value"),
        ("-", "A=\"1\nB=\"2\"\n".into(), "line 1: text follows the closing quote"),
        ("a.csv", "a,1\nb,2\n".into(), "--no-header"),
        ("-", "key,value\n\na,1,5\n".into(), "line 3: the row has more than 2 cells"),
        ("-", "key,value\na,\"1\nb,2\n".into(), "line 2: a quote is not closed"),
        ("-", "key,value\na,\"1\nb,\"2\"\n".into(), "line 2: text follows a closing quote"),
        ("-", "key,value\na,\"1\n2\"\nTotal\n".into(), "line 4: the value: its cell is missing"),
        ("-", "key, value, note\na, \"x,y\"\n".into(), "line 2: remove the space before the quote"),
        ("-", "key, value\na, \"x\nb, 2\n".into(), "line 2: remove the space before the quote"),
        ("-", "key,value,\"a\n(b, c)\"\nd,1,x\n".into(), "line 1: the header must fit on one line"),
        ("-", "key,value,ttl\n".into(), "the column `ttl`"),
        ("-", "Date: today\nkey,value\n".into(), "--format yaml or --format csv"),
        ("a.ini", "a = 1\n".into(), "does not read .ini"),
        ("a.toml", "a = 1\nb = \n".into(), "line 2: invalid TOML"),
        ("a.toml", format!("a = {}", "[".repeat(10_000)), "invalid TOML"),
        ("a.toml", format!("{}a = 1", "a.".repeat(10_000)), "invalid TOML"),
        ("a.properties", "a=1\npath=C:\\users\n".into(), "line 2: `\\u` needs four hex digits"),
        ("a.properties", "a=\\ud83d\n".into(), "only half of a character"),
        ("-", "hello\n".into(), "its format is unknown"),
    ];
    for (name, file, expected) in table {
        let error = pairs(name, &file).unwrap_err();
        assert!(error.contains(expected), "{file}: {error}");
    }
}

#[test]
fn no_error_shows_a_value() {
    for (name, file) in [
        ("a.env", "A='x'SECRET'"),
        ("a.env", "A=\"x\nB=\"SECRET\""),
        ("a.env", "A=x${SECRET}"),
        ("a.env", "A=${B:-SECRET}"),
        ("a.env", "SECRET"),
        ("a.yaml", "a: !SECRET"),
        ("a.yaml", "a: !!SECRET"),
        ("a.yaml", "a: *SECRET"),
        ("a.yaml", "a: @SECRET"),
        ("a.yaml", "a: [!SECRET, b]"),
        ("a.yaml", "a: \"SECRET\\"),
        ("a.yaml", "a: !!binary SECRET?"),
        ("a.toml", "a = SECRET"),
        ("a.toml", "a = \"\\SECRET\""),
        ("a.json", "{\"a\": SECRET}"),
        ("a.json", "{\"a\": \"x\"SECRET\"}"),
        ("a.json", "{\"a\": \"\\SECRET\"}"),
        ("a.json", "{\"a\": \"\\uD800\"}"),
        ("a.properties", "a=\\uSECRET"),
    ] {
        let error = pairs(name, file).unwrap_err();
        assert!(error.starts_with("line 1: "), "{file}: {error}");
        assert!(!["SECRET", "@", "D800"].iter().any(|part| error.contains(part)), "{file}: {error}");
    }
}

#[test]
fn yaml_is_read_as_etcd_and_pyyaml_read_it() {
    for (file, expected) in [
        ("a: [\n  \"x\",\n  \"y\"\n]\n", "a=[\"x\",\"y\"]"),
        ("a:\n  b: {\nc: 'x'\n}\n", "a/b/c=x"),
        ("a:\n  b: \"x\ny\"\n", "a/b=x y"),
        ("a: |\n  x", "a=x"),
        ("a: !!str\n", "a="),
        ("a: ! 'x'\n", "a=x"),
        ("a: !!timestamp 2026-03-01\n", "a=2026-03-01"),
    ] {
        assert_eq!(pairs("a.yaml", file).unwrap(), [expected], "{file}");
    }
}

#[test]
fn the_last_value_of_a_name_counts_in_env_and_properties() {
    for name in ["a.env", "a.properties"] {
        assert_eq!(pairs(name, "A=2\nB=1\nA=3\nA=1\n").unwrap(), ["A=1", "B=1"]);
    }
}

#[test]
fn a_later_document_replaces_a_list() {
    let merged = |name: &str, file: &str| {
        let options = Options { documents: vec![1, 2], splits_lists: name == "a.yaml", ..Options::default() };
        pairs_by(name, file, &options).unwrap().join(" ")
    };
    for (file, expected) in [
        ("a: [x, y]\nab: [z]\n---\na: [w]\n", "a/0=w ab/0=z"),
        ("a: [x, y]\n---\na: []\n", "a=[]"),
        ("a: []\n---\na: [x]\n", "a/0=x"),
        ("a: [x, y]\n---\na: v,w\n", "a=v,w"),
        ("a: {b: [{c: 1, d: [2]}], e: 3}\n---\na: {b: [{c: 4}]}\n", "a/b/0/c=4 a/e=3"),
        ("a: {0: x, 1: y}\n---\na: {0: z}\n", "a/0=z a/1=y"),
    ] {
        assert_eq!(merged("a.yaml", file), expected, "{file}");
    }
    for (file, expected) in [
        ("a[0]=x\na[1]=y\nab[0]=z\n#---\na[0]=w\n", "a[0]=w ab[0]=z"),
        ("a[0].b=1\na[0].c=2\n#---\na[0].b=3\n", "a[0].b=3"),
        ("a[0]=x\n#---\na=\n", "a="),
        ("a=x,y\n#---\na[0]=z\n", "a[0]=z"),
        ("a[404]=x\n#---\na[500]=y\n", "a[404]=x a[500]=y"),
    ] {
        assert_eq!(merged("a.properties", file), expected, "{file}");
    }
}

#[test]
fn chosen_yaml_documents_override_each_other() {
    let file = "---\na: 1\nb: 1\n---\n---\nb: 2\n---\nb: 3\nc: 3\n";
    let chosen = |documents: &[usize]| {
        pairs_by("-", file, &Options { documents: documents.to_vec(), ..Options::default() })
    };
    assert_eq!(chosen(&[2]).unwrap(), ["b=2"]);
    assert_eq!(chosen(&[1, 3]).unwrap(), ["a=1", "b=3", "c=3"]);
    assert!(chosen(&[]).unwrap_err().contains("among the 3 with --document"));
    assert!(chosen(&[0]).is_err() && chosen(&[4]).unwrap_err().contains("no document 4"));
}

#[test]
fn the_profiles_of_a_properties_file_are_documents() {
    let file = "#---\na=1\nb=1\n#---\nb=2\nc=x\\\n#---\n#----\n";
    let chosen = |documents: &[usize]| {
        pairs_by("a.properties", file, &Options { documents: documents.to_vec(), ..Options::default() })
    };
    assert_eq!(chosen(&[1, 2]).unwrap(), ["a=1", "b=2", "c=x#---"]);
    assert!(chosen(&[]).unwrap_err().starts_with("line 5: a second document begins; choose among the 2"));
    assert!(pairs("a.yml", "a: @b@\n").unwrap_err().ends_with("put the value in quotes"));
}

#[test]
fn a_banner_in_a_properties_file_is_a_comment() {
    for banner in ["#---\n# Database\n#---", "# Database\n#---", "!---\n  ! Database"] {
        assert_eq!(pairs("a.properties", format!("a=1\n{banner}\nb=2")).unwrap(), ["a=1", "b=2"]);
    }
    for separator in ["# Database\n!---", "#---\n#---", "c=\\\n#x\n#---"] {
        let error = pairs("a.properties", format!("a=1\n{separator}\nb=2")).unwrap_err();
        assert!(error.contains("a second document"), "{error}");
    }
}

#[test]
fn json_may_have_comments_and_trailing_commas() {
    let file = "// note: x\n/* \"b\": 1 */{\"a\" /**/: {\"url\": \"http://x/*y*/\", // old\n}, \"l\": [1/**/,],} // end";
    for name in ["-", "appsettings.json", "a.jsonc"] {
        assert_eq!(pairs(name, file).unwrap(), ["a/url=http://x/*y*/", "l=[1]"]);
    }
}

#[test]
fn traces_of_pasting_are_named_in_every_format() {
    let said = |name: &str, file: String| match read(Path::new(name), file.into(), &Options::default()) {
        Ok((_, content)) => content.notes.concat(),
        Err(error) => format!("{error:#}"),
    };
    for (name, file) in [
        ("a.json", "{\"a\": \"x\"}"),
        ("a.jsonl", "{\"key\": \"a\",\"value\":\"x\"}"),
        ("a.yaml", "a: \"x\""),
        ("a.toml", "a = \"x\""),
        ("a.properties", "a = \"x\""),
        ("a.env", "A= \"x\""),
        ("a.csv", "key,value\na b,\"x\""),
    ] {
        assert_eq!(said(name, file.to_owned()), "");
        for (pasted, expected) in [
            (file.replace(' ', "\u{a0}"), "a no-break space (U+00A0)"),
            (format!("\u{200b}{file}"), "zero-width space (U+200B)"),
            (file.replace("\"x\"", "“x”"), "a typographic quote (U+201C)"),
        ] {
            // Between the tokens of JSON, any Unicode space is white space.
            if name.contains(".json") && pasted.contains('\u{a0}') {
                assert_eq!(pairs(name, pasted).unwrap(), ["a=x"]);
                continue;
            }
            let said = said(name, pasted);
            assert!(said.contains(expected), "{name}: {expected}: {said}");
        }
        for name in [name, "-"] {
            let error = pairs(name, format!("```text\n{file}\n```\n")).unwrap_err();
            assert!(error.contains("line 1 has a Markdown code fence"), "{name}: {error}");
        }
    }
    assert!(pairs("a.yaml", "a:\n\u{a0} b: 1").unwrap_err().contains("line 2 has a no-break space"));

    // Inside a value, all of them are data.
    assert_eq!(said("a.yaml", "a: |\n  ```\n  “5\u{a0}km”\n  ```\n".to_owned()), "");
    assert!(!said("a.json", "{\"a\":\"“5\u{a0}km”\" 1}".to_owned()).contains("U+"));
}

#[test]
fn any_encoding_is_read_on_request() {
    for (label, bytes, expected) in [
        ("windows-1252", &b"key;value\r\ncaf\xe9;5 \x80\x9f\r\n"[..], "café=5 €Ÿ"),
        ("shift_jis", b"A=\"\x95\x5c\"\n", "A=表"),
        ("utf-16le", b"A\0=\0b\0\n\0", "A=b"),
    ] {
        let options = Options { encoding: Some(label.parse().unwrap()), ..Options::default() };
        assert_eq!(pairs_by("-", bytes, &options).unwrap(), [expected]);
        assert!(pairs("a.properties", bytes).unwrap_err().contains("--encoding"), "{label}");
    }
}

#[test]
fn a_byte_order_mark_never_becomes_part_of_a_key() {
    let error = pairs("a.properties", "\u{feff}a=1\n\u{feff}b=2\n").unwrap_err();
    assert!(error.starts_with("line 2 begins with an invisible character"), "{error}");
}

#[test]
fn toml_and_properties_hold_any_text() {
    let texts = [" a b ", "#!=:", "\\u", "\"'", "a", "a/b", "\r\n\t\0\u{7f}\u{feff}", "é😀", "x\\"];
    let mut written: Vec<Pair> = texts.iter().map(|text| Pair::new(0, *text, *text)).collect();
    written.sort_by(|a, b| a.key.cmp(&b.key));
    for (format, name) in [(FileFormat::Toml, "a.toml"), (FileFormat::Properties, "a.properties")] {
        let (_, mut content) =
            read(Path::new(name), write(format, &written, 1).unwrap(), &Options::default()).unwrap();
        content.sort().unwrap();
        let back: Vec<Pair> = content.pairs.into_iter().map(|pair| Pair { line: 0, ..pair }).collect();
        assert_eq!(back, written, "{format}");
    }
}

#[test]
fn long_paths_cannot_fill_the_memory() {
    let members: Vec<String> = (0..40_000).map(|number| format!("\"{number}\":1")).collect();
    let file = format!("{{\"{}\":{{{}}}}}", "p".repeat(4_000), members.join(","));
    assert!(pairs("a.json", file).unwrap_err().contains("larger than 128"));
}

#[test]
fn a_file_that_needs_more_memory_than_there_is_is_refused() {
    let lines = |line: fn(usize) -> String| (0..5_000).map(line).collect::<String>();
    for (name, file) in [
        ("a.env", lines(|number| format!("K{number}=1\n"))),
        ("a.json", format!("{{\"a\":{{{}\"z\":1}}}}", lines(|number| format!("\"{number}\":1,")))),
        // These two make one short value, but their parsers need memory for each item.
        ("a.yaml", format!("a:\n{}", lines(|_| "- 1\n".to_owned()))),
        ("a.toml", format!("a = [{}]", lines(|_| "1,".to_owned()))),
    ] {
        let with = |size| pairs_by(name, &file, &Options { budget: Budget::new(size), ..Options::default() });
        assert!(with(512 << 10).unwrap_err().contains("more than the 512.00 KiB of memory"), "{name}");
        assert!(with(4 << 20).is_ok(), "{name}");
    }
}

#[test]
fn a_list_is_refused_as_soon_as_it_cannot_be_a_value() {
    let endless = format!("{{\"a\":[{}", "1,".repeat(1_100_000));
    let options = Options { format: Some(FileFormat::Json), ..Options::default() };
    assert_eq!(
        pairs_by("-", endless, &options).unwrap_err(),
        "line 1: a list or object is too large for one value"
    );
}

#[test]
fn aliases_cannot_fill_the_memory() {
    let mut bomb = "a0: &a0 [x]\n".to_owned();
    let mut chain = bomb.clone();
    for level in 1..200 {
        let alias = format!("*a{}", level - 1);
        bomb.push_str(&format!("a{level}: &a{level} [{}]\n", [alias.as_str(); 9].join(",")));
        chain.push_str(&format!("a{level}: &a{level} [{alias}]\n"));
    }
    assert!(pairs("-", bomb).unwrap_err().contains("the aliases expand to more than"));
    assert!(pairs("-", chain).unwrap_err().contains("more than 100 levels"));
}

/// Returns up to `parts_max` pieces that mean something in one of the formats.
fn tricky(random: &mut SeededRandom, parts_max: u64) -> Vec<u8> {
    let texts = "a,b,A_1,a,b,/,/,/,key,value,KEY,null,no,1.0,-,=,+,@,',\",\\,#, ,\t,\n,\r,;,|,$a,`,:,<<,~,.,..,{,[,é,\0,\
                 \u{85},\u{a0},```,\u{feff},\u{2028},---,!,&,*,%,?";
    let mut pieces: Vec<&[u8]> = texts.split(',').map(str::as_bytes).collect();
    pieces.extend([&b","[..], b"\xff", b"\xf8"]);
    let count = random.below(parts_max + 1);
    (0..count).flat_map(|_| pieces[random.below(pieces.len() as u64) as usize]).copied().collect()
}

#[test]
fn what_is_written_is_read_back_exactly_or_refused() {
    use FileFormat::{Consul, Csv, Env, Etcd, Json, Jsonl, Yaml};
    let mut random = SeededRandom::new(1);
    for format in [Jsonl, Json, Yaml, Env, Csv, Consul, Etcd] {
        let mut written = 0;
        let rounds = sweep::pick(300, 1_500);
        for round in 0..rounds {
            let mut pairs = Vec::new();
            for index in 0..random.below(4) {
                let key = match format {
                    Env if round % 2 == 0 => format!("K{index}").into_bytes(),
                    _ if round == 1 => ["\"".repeat(2_000), "/k".repeat(500)].concat().into_bytes(),
                    _ => tricky(&mut random, 4),
                };
                pairs.push(Pair::new(0, key, tricky(&mut random, 5)));
            }
            pairs.retain(|pair| !pair.key.is_empty());
            pairs.sort_by(|a, b| a.key.cmp(&b.key));
            pairs.dedup_by(|a, b| a.key == b.key);
            let Ok(bytes) = write(format, &pairs, 7) else {
                assert!(!matches!(format, Jsonl | Csv | Etcd), "{format} holds any bytes: {pairs:?}");
                continue;
            };
            let text = String::from_utf8(bytes.clone()).unwrap();
            let mut back = match read(Path::new("-"), bytes, &Options::default()) {
                Ok((_, content)) => content.pairs,
                Err(error) => panic!("{format}: {error:#}\n{text}"),
            };
            for pair in &mut back {
                pair.line = 0;
            }
            assert_eq!(back, pairs, "{format}:\n{text}");
            if format == Csv {
                let cells =
                    text.split([',', ';', '\t', '\n']).map(|cell| cell.trim_start_matches(['"', ' ']));
                assert!(cells.filter(|cell| cell.starts_with(['=', '+', '-', '@'])).count() == 0, "{text}");
            }
            written += 1;
        }
        assert!(written > rounds / 3, "{format}: {written}");
    }
}

#[test]
fn no_key_leads_out_of_a_folder() {
    let check = |keys: &[&'static str]| {
        folder::check(&keys.iter().map(|key| Pair::new(0, *key, "")).collect::<Vec<_>>())
    };
    check(&[".env", "a-b", "a/b/c", "a/d"]).unwrap();
    for key in ["/etc/x", "../x", "a/../../x", "a/./b", "a//b", "a/", "a\0", ".git/config", "a/.GIT/hooks/x"]
    {
        assert!(check(&[key]).is_err(), "{key}");
    }
    assert!(check(&["a", "a-b", "a/b"]).unwrap_err().to_string().contains("both a file and the directory"));
}

#[test]
fn links_are_followed_only_inside_the_folder() {
    let outer = tempfile::tempdir().unwrap();
    let root = outer.path().join("volume");
    fs::create_dir_all(root.join("..data")).unwrap();
    fs::write(root.join("..data/a"), "1\r\n").unwrap();
    fs::write(outer.path().join("other"), "2").unwrap();
    symlink("..data/a", root.join("a")).unwrap();
    assert_eq!(folder::read(&root, Budget::default()).unwrap().pairs, [Pair::new(0, "a", "1\r\n")]);
    for (target, expected) in [("../other", "leads out of the directory"), (".", "leads in a circle")] {
        symlink(target, root.join("link")).unwrap();
        assert!(
            folder::read(&root, Budget::default()).unwrap_err().to_string().contains(expected),
            "{target}"
        );
        fs::remove_file(root.join("link")).unwrap();
    }
}

#[test]
fn lists_become_keys_on_request() {
    let options = Options { splits_lists: true, ..Options::default() };
    for (name, text) in [
        ("a.json", r#"{"a": [{"url": "x"}, [1, 2]], "b": []}"#),
        ("a.yaml", "a:\n  - url: x\n  - [1, 2]\nb: []\n"),
        ("a.toml", "a = [{url = 'x'}, [1, 2]]\nb = []\n"),
    ] {
        assert_eq!(pairs_by(name, text, &options).unwrap(), ["a/0/url=x", "a/1/0=1", "a/1/1=2", "b=[]"]);
        assert_eq!(pairs(name, text).unwrap().len(), 2);
    }
    assert!(pairs_by("a.env", "a=1", &options).unwrap_err().contains("--split-lists"));
}
