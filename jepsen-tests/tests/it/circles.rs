//! No two files of a crate need each other, directly or through others. A module and the files below it are one
//! exception: the upper one declares what they share.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use crate::source::collect;

/// Module, as the names on its path. The crate itself has none.
type Module = Vec<String>;

/// Folders with the source of one program or library each.
const CRATES: [&str; 19] = [
    "rpc-core/runtime/src",
    "rpc-core/transport/src",
    "rpc-core/messages/src",
    "rpc-core/calls/src",
    "rpc-core/extras/src",
    "rpc-core/benches/peers/src",
    "raft-node/types/src",
    "raft-node/disk/src",
    "raft-node/src",
    "kv-client/src",
    "kv-client/benches/peers/src",
    "kv-server/node/src",
    "kv-server/src/bin/kv-server",
    "kv-server/backup/src",
    "kv-server/etcd-file/src",
    "kv-server/http/src",
    "kv-server/port/src",
    "kv-server/s3/src",
    "jepsen-tests/src",
];

/// The attributes of the generated messages name functions for their fields, some of which name messages.
const EXCEPTIONS: [(&str, &str); 1] = [("etcd::message", "etcd::json")];

/// Returns the modules of a crate with the modules that each one uses.
fn uses_in(folder: &Path) -> BTreeMap<Module, BTreeSet<Module>> {
    let mut files = Vec::new();
    collect(folder, &mut files);
    let is_program = |path: &Path| path.starts_with("bin") && !folder.ends_with("bin/kv-server");
    let modules: BTreeMap<Module, String> = files
        .into_iter()
        .filter_map(|(path, text)| {
            let path = path.strip_prefix(folder).ok()?.with_extension("");
            let names: Module = path.iter().map(|name| name.to_string_lossy().into_owned()).collect();
            let is_test = names.iter().any(|name| name == "tests");
            let is_root = matches!(names.join("/").as_str(), "lib" | "main");
            (!is_test && !is_program(&path)).then(|| (if is_root { Vec::new() } else { names }, text))
        })
        .collect();
    let uses_of = |(module, text): (&Module, &String)| {
        let paths = text.split("#[cfg(test)]\nmod tests").next().map(paths_in).unwrap_or_default();
        let used = paths.into_iter().map(|path| named(&modules, module, path));
        (module.clone(), used.filter(|used| !module.starts_with(used)).collect())
    };
    modules.iter().map(uses_of).collect()
}

/// Returns the module of an item by its path, as it stands in `from`.
fn named(modules: &BTreeMap<Module, String>, from: &Module, path: Vec<String>) -> Module {
    let mut module = if path[0] == "crate" { Vec::new() } else { from.clone() };
    for name in path {
        match name.as_str() {
            "crate" | "self" => {}
            "super" => {
                module.pop();
            }
            _ => {
                module.push(name);
                if !modules.contains_key(&module) {
                    module.pop();
                    break;
                }
            }
        }
    }
    module
}

/// Returns all paths in a source text that begin with `crate`, `super` or `self`, one for each item of a list.
fn paths_in(text: &str) -> Vec<Vec<String>> {
    let code: Vec<&str> = text.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
    let (code, mut paths) = (code.join("\n"), Vec::new());
    for begin in ["crate::", "super::", "self::"] {
        for (index, _) in code.match_indices(begin) {
            let is_whole = !code[..index].ends_with(|letter: char| letter == ':' || letter.is_alphanumeric());
            if is_whole {
                take_path(&code[index..], &mut Vec::new(), &mut paths);
            }
        }
    }
    paths
}

/// Adds the paths at the beginning of `text`, each after `before`. Returns the rest of the text.
fn take_path<'a>(mut text: &'a str, before: &mut Vec<String>, paths: &mut Vec<Vec<String>>) -> &'a str {
    let length = before.len();
    loop {
        text = text.trim_start();
        if let Some(list) = text.strip_prefix('{') {
            text = list;
            while !text.trim_start().starts_with('}') && !text.is_empty() {
                text = take_path(text, before, paths);
                text = text.find([',', '}']).map_or("", |end| text[end..].trim_start_matches(','));
            }
            text = text.trim_start().strip_prefix('}').unwrap_or(text);
            break;
        }
        let end = text.find(|letter: char| letter != '_' && !letter.is_alphanumeric()).unwrap_or(text.len());
        before.push(text[..end].to_owned());
        match text[end..].strip_prefix("::") {
            Some(remaining) => text = remaining,
            None => {
                text = &text[end..];
                paths.push(before.clone());
                break;
            }
        }
    }
    before.truncate(length);
    text
}

#[test]
fn no_two_files_need_each_other() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the crate lies in the workspace");
    for folder in CRATES {
        let mut uses = uses_in(&root.join(folder));
        assert!(!uses.is_empty(), "{folder} has no source files");
        for (from, to) in EXCEPTIONS {
            let module = |path: &str| -> Module { path.split("::").map(str::to_owned).collect() };
            if let Some(used) = uses.get_mut(&module(from)) {
                used.remove(&module(to));
            }
        }
        // Removes the files that use no others that are left, and those that no others use.
        while let Some(outer) = uses
            .keys()
            .find(|file| {
                let is_used = uses.values().any(|used| used.contains(*file));
                !is_used || !uses[*file].iter().any(|used| uses.contains_key(used))
            })
            .cloned()
        {
            uses.remove(&outer);
        }
        let files: Vec<String> = uses.keys().map(|file| file.join("::")).collect();
        assert!(files.is_empty(), "{folder}: these files need each other: {}", files.join(", "));
    }
}

#[test]
fn paths_are_found_in_lists_too() {
    let code = "use crate::a::{self, b::{C, d::e}, F};\n// crate::no\nlet x = super::g::h(self::i::J);";
    let found: Vec<String> = paths_in(code).iter().map(|path| path.join("::")).collect();
    let expected = ["crate::a::self", "crate::a::b::C", "crate::a::b::d::e", "crate::a::F", "super::g::h"];
    assert_eq!(found[..5], expected);
    assert_eq!(found[5..], ["self::i::J"]);
}
