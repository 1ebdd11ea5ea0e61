//! Checks the documentation: files and tests named on the pages must exist, and links must lead somewhere.

#![allow(clippy::unwrap_used, reason = "also in functions that tests call")]

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

#[test]
fn the_reading_order_leads_through_files_that_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    for (page, folder) in [("docs/internals/architecture.md", ""), ("rpc-core/DEVELOPING.md", "rpc-core")] {
        let text = std::fs::read_to_string(root.join(page)).unwrap();
        let is_file = |part: &&str| part.contains('/') && part.ends_with(".rs");
        let files: Vec<&str> = text.split('`').filter(is_file).collect();
        assert!(files.len() > 10, "{page} names {} files", files.len());
        let missing: Vec<_> = files.iter().filter(|file| !root.join(folder).join(file).exists()).collect();
        assert!(missing.is_empty(), "{page}: {missing:?}");
    }
}

/// An excerpt is a block of code after a link and a colon. A line of dots in it stands for omitted lines.
#[test]
fn the_excerpts_of_the_tour_match_their_files() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/internals");
    let tour = std::fs::read_to_string(folder.join("tour.md")).unwrap();
    let unindented =
        |text: &str| text.lines().map(|line| format!("\n{}", line.trim())).collect::<String>() + "\n";

    let parts: Vec<&str> = tour.split("```").collect();
    let mut count = 0;
    for pair in parts.as_chunks::<2>().0 {
        let (language, block) = pair[1].split_once('\n').unwrap();
        let Some(prose) = pair[0].strip_suffix(")):\n\n") else {
            assert_ne!(language, "rust", "this code names no file:\n{block}");
            continue;
        };
        let path = prose.rsplit_once("](").unwrap().1;
        let source = unindented(&std::fs::read_to_string(folder.join(path)).unwrap());
        let mut rest = source.as_str();
        for piece in block.split("// ...\n").map(unindented) {
            let start = rest.find(&piece).unwrap_or_else(|| {
                panic!("docs/internals/tour.md quotes lines that {path} does not have. Correct it:{piece}")
            });
            rest = &rest[start + piece.len() - 1..];
        }
        count += 1;
    }
    assert!(count >= 15, "{count} excerpts");
    assert!(tour.split_whitespace().count() <= 2_500, "the tour is too long");
}

#[test]
fn links_lead_to_pages_and_headings() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").canonicalize().unwrap();
    let pages: BTreeMap<_, _> =
        files(&root, "md").into_iter().filter(|(path, _)| !path.is_symlink()).collect();
    let has_heading =
        |page: &Path, name: &str| pages.get(page).is_some_and(|text| anchors(text).contains(name));
    let mut missing = Vec::new();
    for (page, text) in &pages {
        let prose = text.split("```").step_by(2).flat_map(|part| part.split("](").skip(1));
        for link in prose.filter_map(|remaining| Some(remaining.split_once(')')?.0)) {
            let (path, heading) = link.split_once('#').unwrap_or((link, ""));
            let Ok(target) = page.parent().unwrap().join(path).canonicalize() else {
                let is_page = path.ends_with(".md") && !path.starts_with("http");
                missing.extend(is_page.then(|| format!("{}: {link}", page.display())));
                continue;
            };
            let target = if path.is_empty() { page } else { &target };
            if !heading.is_empty()
                && target.extension().is_some_and(|it| it == "md")
                && !has_heading(target, heading)
            {
                missing.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(missing.is_empty(), "{missing:#?}");
}

/// Returns the names by which links reach the headings of a page, as GitHub makes them.
fn anchors(page: &str) -> BTreeSet<String> {
    let prose: Vec<&str> = page.split("```").step_by(2).collect();
    let headings = prose.iter().flat_map(|part| part.lines()).filter(|line| line.starts_with('#'));
    let kept = |letter: char| match letter {
        ' ' => Some('-'),
        _ => (letter.is_alphanumeric() || letter == '-' || letter == '_').then_some(letter),
    };
    headings
        .map(|line| line.trim_start_matches('#').trim().to_lowercase().chars().filter_map(kept).collect())
        .collect()
}

/// Returns all `.rs` files below `folder` with their contents, except for build output.
fn sources(folder: &Path) -> Vec<(PathBuf, String)> {
    files(folder, "rs")
}

/// Returns all files below `folder` with this extension, except for build output.
fn files(folder: &Path, kind: &str) -> Vec<(PathBuf, String)> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() && !path.ends_with("target") {
            found.extend(files(&path, kind));
        } else if path.extension().is_some_and(|extension| extension == kind) {
            let text = std::fs::read_to_string(&path).unwrap();
            found.push((path, text));
        }
    }
    found
}

#[test]
fn the_table_of_features_names_tests_that_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let page = std::fs::read_to_string(root.join("rpc-core/tests/features.md")).unwrap();
    let crates = ["rpc-core", "raft-node", "kv-client", "kv-server", "jepsen-tests"];
    let sources: Vec<_> = crates.iter().flat_map(|name| sources(&root.join(name))).collect();
    let names: Vec<_> = sources.iter().map(|(path, text)| names_in(path, text)).collect();
    let exists = |link: &str| {
        if !link.contains("::") {
            // A command of this workspace, or a file by its path from a crate or from the root. A folder has too
            // many tests to show one feature.
            let program = link.split(' ').next().unwrap_or_default();
            return (link.contains(' ') && ["cargo", "jepsen-tests"].contains(&program))
                || root.join(link).is_file()
                || crates.iter().any(|name| root.join(name).join(link).is_file());
        }
        // The scenarios of endpoints run in two modes.
        let is_mode = |segment: &str| segment == "sealed" && link.starts_with("endpoint::");
        let segments: Vec<&str> = link.split("::").filter(|segment| !is_mode(segment)).collect();
        names.iter().any(|names| segments.iter().all(|segment| names.contains(segment)))
    };
    let mut links = 0;
    let mut missing = Vec::new();
    for row in page.lines().filter(|line| line.starts_with("| ")) {
        let shown_by = row.split(" | ").last().unwrap();
        for link in shown_by.split('`').skip(1).step_by(2) {
            links += 1;
            if !exists(link) {
                missing.push(link);
            }
        }
    }
    assert!(links > 100, "{links} links");
    assert!(missing.is_empty(), "{missing:#?}");
}

/// Returns the parts of a file's path, and the functions and modules that it declares.
fn names_in<'a>(path: &'a Path, text: &'a str) -> BTreeSet<&'a str> {
    let parts = path.to_str().unwrap().trim_end_matches(".rs").split('/');
    let after_keywords = ["fn ", "mod "].into_iter().flat_map(|keyword| text.split(keyword).skip(1));
    parts.chain(after_keywords.filter_map(|rest| rest.split(['(', ' ', ';']).next())).collect()
}
