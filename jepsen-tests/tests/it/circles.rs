//! The direction between modules.
//!
//! No two files of a crate need each other, directly or through others. A module and the files below it
//! are one exception: the upper one declares what they share. A module that lists its submodules in its first lines is held to that
//! order.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use crate::source::collect;

/// Module, as the names on its path. The crate itself has none.
type Module = Vec<String>;

/// Folders with the source of one program or library each.
const CRATES: [&str; 26] = [
    "rpc-core/runtime/src",
    "rpc-core/transport/src",
    "rpc-core/messages/src",
    "rpc-core/calls/src",
    "rpc-core/extras/src",
    "rpc-core/benches/peers/src",
    "raft-node/types/src",
    "raft-node/disk/src",
    "raft-node/type-config/src",
    "raft-node/src",
    "kv-client/protocol/src",
    "kv-client/requests/src",
    "kv-client/src",
    "kv-client/benches/peers/src",
    "kv-client/benches/peers/src/bin/cost",
    "kv-client/benches/peers/src/bin/grpc",
    "kv-server/machine/src",
    "kv-server/node/src",
    "kv-server/cluster/src",
    "kv-server/src/bin/kv-server",
    "kv-server/backup/src",
    "kv-server/etcd-file/src",
    "kv-server/http/src",
    "kv-server/s3/src",
    "jepsen-tests/src",
    "jepsen-tests/sim/src",
];

/// The attributes of the generated messages name functions for their fields, some of which name messages.
const EXCEPTIONS: [(&str, &str); 1] = [("etcd::message", "etcd::json")];

/// First line of a list of modules.
const SUBMODULES: &str = "//! Modules, each of which uses only earlier ones:\n";
/// Number of modules side by side above which a folder must be sorted into modules. About 15 is a good size.
const MODULES_MAX: usize = 20;

/// Returns the modules of a crate with their source, without those of tests.
fn modules_in(folder: &str) -> BTreeMap<Module, String> {
    let folder = &Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(folder);
    let mut files = Vec::new();
    collect(folder, &mut files);
    // The program of a crate with a library only calls one of its modules.
    let root = if folder.join("lib.rs").exists() { "lib" } else { "main" };
    files
        .into_iter()
        .filter_map(|(path, text)| {
            let path = path.strip_prefix(folder).ok()?.with_extension("");
            let names: Module = path.iter().map(|name| name.to_string_lossy().into_owned()).collect();
            let is_test = names.iter().any(|name| name == "tests");
            let is_root = names == [root];
            let is_program = path.starts_with("bin") || !is_root && names == ["main"];
            (!is_test && !is_program).then(|| (if is_root { Vec::new() } else { names }, text))
        })
        .collect()
}

/// Returns the modules of a crate with the modules that each one uses.
fn uses_in(folder: &str) -> BTreeMap<Module, BTreeSet<Module>> {
    let modules = modules_in(folder);
    let uses_of = |(module, text): (&Module, &String)| {
        let paths = text.split("#[cfg(test)]\nmod tests").next().map(paths_in).unwrap_or_default();
        let used = paths.into_iter().map(|path| named(&modules, module, path));
        let used = used.filter(|used| !module.starts_with(used) && !is_excepted(module, used));
        (module.clone(), used.collect())
    };
    modules.iter().map(uses_of).collect()
}

fn is_excepted(user: &Module, used: &Module) -> bool {
    let is_between =
        |from: &str, to: &str| user.join("::").starts_with(from) && used.join("::").starts_with(to);
    EXCEPTIONS.iter().any(|(from, to)| is_between(from, to))
}

/// Returns the name of the module of `parent` in which a module lies.
fn submodule_of<'a>(module: &'a Module, parent: &Module) -> Option<&'a str> {
    module.strip_prefix(parent.as_slice())?.first().map(String::as_str)
}

/// Returns the modules that a module lists, in their order: the names before the colon of each item.
fn listed_submodules(text: &str) -> Option<Vec<&str>> {
    let (_, list) = text.split_once(SUBMODULES)?;
    let items = list.lines().map_while(|line| line.strip_prefix("//! - ")?.split_once(": "));
    Some(items.flat_map(|(names, _)| names.split(", ")).map(|name| name.trim_matches('`')).collect())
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
    for folder in CRATES {
        let mut uses = uses_in(folder);
        assert!(!uses.is_empty(), "{folder} has no source files");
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
fn rooms_use_only_those_that_are_listed_before_them() {
    let mut list_count = 0;
    for folder in CRATES {
        let uses = uses_in(folder);
        for (parent, text) in &modules_in(folder) {
            let Some(listed) = listed_submodules(text) else { continue };
            list_count += 1;
            let present: BTreeSet<&str> =
                uses.keys().filter_map(|module| submodule_of(module, parent)).collect();
            assert_eq!(
                present,
                listed.iter().copied().collect(),
                "{folder} {parent:?}: its modules, and its list"
            );

            let position =
                |module| listed.iter().position(|submodule| Some(*submodule) == submodule_of(module, parent));
            for (user, used) in uses.iter().filter(|(user, _)| position(user).is_some()) {
                let later = used.iter().find(|used| position(used) > position(user));
                assert_eq!(later, None, "{folder}: {user:?} uses a later module");
            }
        }
    }
    assert!(list_count >= 11, "only {list_count} lists of modules were found");
}

#[test]
fn no_folder_of_the_store_is_a_long_list() {
    // The modules of rpc-core are its crates.
    for folder in CRATES.into_iter().filter(|folder| !folder.starts_with("rpc-core")) {
        let modules = modules_in(folder);
        for parent in modules.keys() {
            let submodules: BTreeSet<&str> =
                modules.keys().filter_map(|module| submodule_of(module, parent)).collect();
            assert!(submodules.len() <= MODULES_MAX, "{folder} {parent:?} has {} modules", submodules.len());
        }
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
