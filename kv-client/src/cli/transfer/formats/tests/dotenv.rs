//! `.env` files: quotes, references, and what an export can hold.

use std::path::Path;

use super::{Budget, FileFormat, Options, Pair, pairs, pairs_by, read, write};

#[test]
fn quotes_are_read_as_programs_write_them() {
    for (written, value) in [
        (r"'it'\''s'", "it's"),
        (r#"'it'"'"'s'"#, "it's"),
        (r"\''a'\'", "'a'"),
        (r#"''"'"''"'"''"#, "''"),
        (r"'a\'\''b'", r"a\'b"),
        (r"'it\'s' # why", "it's"),
        (r"'\'a\''", "'a'"),
        ("'it\\'s\nC:\\\\x'", "it's\nC:\\x"),
        (r"'C:\temp\'", r"C:\temp\"),
        (r"'\\server'", r"\\server"),
        (r#""pa\$word""#, "pa$word"),
        (r"C:\temp", r"C:\temp"),
        ("it's", "it's"),
        ("$2y$10$x$$", "$2y$10$x$$"),
    ] {
        let file = format!("A={written}\nB='b'\n");
        assert_eq!(pairs(".env", file).unwrap(), [format!("A={value}"), "B=b".to_owned()], "{written}");
    }
    for written in ["'it''s'", r"'a\' #b'", r"it\'s", r"$'a\nb'", "'a'b"] {
        assert!(pairs(".env", format!("A={written}\n")).unwrap_err().starts_with("line 1: "), "{written}");
    }
}

#[test]
fn a_reference_takes_the_earlier_value() {
    for (written, value) in [
        ("${A}/${A}", "${x}/${x}"),
        (r#""${A}""#, "${x}"),
        (r#""\\${A}""#, r"\${x}"),
        (r#"'${A}'"${A}""#, "${A}${x}"),
        (r#""\${A}""#, "${A}"),
        (r"\${A}\$A", "${A}$A"),
        ("${B}2", "12"),
    ] {
        let file = format!("A='${{x}}'\nB=1\nB={written}\nA=later\n");
        assert_eq!(pairs(".env", file).unwrap(), ["A=later".to_owned(), format!("B={value}")], "{written}");
    }
    for written in ["${PATH}", "${C}", "${B}", "${A:-x}", "${A-x}", "${#A}", "${A", "${}", "$A", "$${A}"] {
        let error = pairs(".env", format!("A=1\nB={written}\nC=1\n")).unwrap_err();
        assert!(error.starts_with("line 2: "), "{written}: {error}");
    }
    assert_eq!(pairs("a.properties", "A=1\nB=${A}\n").unwrap(), ["A=1", "B=${A}"]);
}

#[test]
fn references_cannot_fill_the_memory() {
    let file = format!("A=x\n{}", "A=${A}${A}\n".repeat(64));
    assert!(pairs(".env", &file).unwrap_err().contains("the value expands to more than"));
    let options = Options { budget: Budget::new(64 << 10), ..Options::default() };
    assert!(pairs_by(".env", &file, &options).unwrap_err().contains("of memory"));
}

#[test]
fn an_export_has_the_quotes_that_all_readers_share() {
    for (value, written) in [
        ("db:1", "db:1"),
        ("${A} `x` 中文", "'${A} `x` 中文'"),
        ("it's \"${A}\" é", r#""it's \"\${A}\" é""#),
        (r"C:\backup\", r#""C:\\backup\\""#),
    ] {
        let bytes = write(FileFormat::Env, &[Pair::new(0, "A", value)], 1).unwrap();
        assert!(
            str::from_utf8(&bytes).unwrap().lines().any(|line| line == format!("A={written}")),
            "{value}"
        );
        let (_, content) = read(Path::new(".env"), bytes, &Options::default()).unwrap();
        assert_eq!(content.pairs[0].value, value);
    }
}

#[test]
fn an_export_refuses_what_one_reader_would_misread_or_run() {
    let values = ["it's `x`", "`x`\\", "it's 中\"", "it's 中$x", "中1", "中厨", "a\r\nb", "a\0"];
    let names = ["RANDOM", "LINES", "USERNAME", "UID", "PS1", "BASH_ENV", "path", "status"];
    let refused = values.map(|value| ("A", value)).into_iter().chain(names.map(|name| (name, "42")));
    for (name, value) in refused.chain([("ENV", "$(x)")]) {
        let error = write(FileFormat::Env, &[Pair::new(0, name, value)], 1).unwrap_err().to_string();
        assert!(error.contains(&format!("`{name}`")) && !error.contains(value), "{error}");
    }
    assert!(write(FileFormat::Env, &[Pair::new(0, "ENV", "production")], 1).is_ok());
}
