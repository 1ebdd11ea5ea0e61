//! Tests of the settings file of the command.

use std::fs;

use rpc_core::driver::key_file;
use rpc_core::security::{Security, SharedKey};
use tempfile::TempDir;

use crate::support::command::{Ended, Real, ended};

/// Home folder with a settings file, and a key beside it.
struct Home(TempDir);

impl Home {
    fn with(settings: &str) -> Self {
        let home = Self(tempfile::tempdir().unwrap());
        fs::create_dir_all(home.0.path().join(".config/kv")).unwrap();
        fs::write(home.file(), settings).unwrap();
        key_file::write(&home.0.path().join(".config/kv/key"), &key()).unwrap();
        home
    }

    fn file(&self) -> String {
        format!("{}/.config/kv/client.toml", self.0.path().display())
    }

    /// Runs a command with this home folder, and only these other variables.
    async fn run(&self, real: &Real, arguments: &[&str], variables: &[(&str, &str)]) -> Ended {
        let mut command = real.command(arguments);
        command.env_clear().env("HOME", self.0.path()).envs(variables.iter().copied());
        ended(command.output().await.unwrap())
    }
}

fn key() -> SharedKey {
    SharedKey::new([7; 32])
}

#[tokio::test]
async fn the_file_replaces_flags_and_loses_to_them_and_to_the_environment() {
    let real = Real::start_with(Security::shared_key(key()));
    let text =
        format!("\u{feff}endpoints = [\"{}\"]\r\nkey_file = \"key\"\r\noutput = \"json\"", real.endpoint);
    let home = Home::with(&text);
    assert!(home.run(&real, &["put", "a", "1"], &[]).await.json().is_object());
    assert_eq!(home.run(&real, &["get", "a", "--output", "simple"], &[]).await.text(), "1\n");
    let simple = ("KV_OUTPUT", "simple");
    assert_eq!(home.run(&real, &["get", "a"], &[simple]).await.text(), "1\n");
    // One of its own endpoints still gets its key.
    assert_eq!(home.run(&real, &["get", "a", "--endpoints", &real.endpoint], &[simple]).await.text(), "1\n");
    home.run(&real, &["get", "a"], &[("KV_KEY_FILE", "missing")]).await.says(2, "key file missing");

    let other = Home::with("wrong");
    let file = home.file();
    let folder = file.strip_suffix("/kv/client.toml").unwrap();
    for variable in [("KV_CLIENT_CONFIG", file.as_str()), ("XDG_CONFIG_HOME", folder)] {
        assert_eq!(other.run(&real, &["get", "a"], &[variable, simple]).await.text(), "1\n", "{variable:?}");
    }
    let variables = [("KV_CLIENT_CONFIG", "missing"), simple];
    assert_eq!(other.run(&real, &["get", "a", "--config", &file], &variables).await.text(), "1\n");
}

#[tokio::test]
async fn the_key_is_used_for_other_endpoints_only_if_the_file_is_named() {
    let plain = Real::start();
    let encrypted = Real::start_with(Security::shared_key(key()));
    let home = Home::with("endpoints = \"127.0.0.1:1\"\nkey_file = \"~/.config/kv/key\"");
    let put = home.run(&plain, &["put", "a", "1", "--endpoints", &plain.endpoint], &[]).await;
    assert_eq!(put.code, Some(0), "{put:?}");

    let there = [("KV_ENDPOINTS", encrypted.endpoint.as_str())];
    let found = home.run(&encrypted, &["put", "a", "1", "--timeout", "100ms"], &there).await;
    found.says(5, &format!("client.toml is not used, because it does not list {}", encrypted.endpoint));
    let named = home.run(&encrypted, &["put", "a", "1", "--config", &home.file()], &there).await;
    assert_eq!(named.code, Some(0), "{named:?}");

    let home = Home::with(&format!("endpoints = \"{}\"\ntimeout = \"100ms\"", encrypted.endpoint));
    home.run(&encrypted, &["get", "a"], &[]).await.says(5, &format!("(settings from {};", home.file()));
}

#[tokio::test]
async fn a_wrong_file_gets_one_sentence_and_can_be_ignored() {
    let real = Real::start();
    let there = [("KV_ENDPOINTS", real.endpoint.as_str())];
    for (text, expected) in [
        ("# first\nendpoints = a:1", "is not TOML: line 2: "),
        ("key = \"secret\"", "has the unknown key `key`; known are "),
        ("endpoints = [\"a\"]", "has a wrong `endpoints`: "),
        ("endpoints = []", "has a wrong `endpoints`: must have at least one"),
        ("timeout = true", "has a wrong `timeout`: must be a text in quotes"),
        ("output = \"yaml\"", "has a wrong `output`: must be \"simple\" or \"json\""),
        ("key_file = \"\"", "has a wrong `key_file`: must not be empty"),
    ] {
        let refused = Home::with(text).run(&real, &["get", "a"], &there).await;
        refused.says(2, &format!("client.toml` {expected}"));
        assert_eq!(refused.stderr.lines().count(), 1, "{refused:?}");
    }
    let home = Home::with("wrong");
    home.run(&real, &["get", "a", "--config", "missing"], &there).await.says(2, "cannot read `missing`");
    assert_eq!(home.run(&real, &["get", "a", "--config", "/dev/null"], &there).await.code, Some(3));
    assert_eq!(home.run(&real, &["version"], &[]).await.code, Some(0));
}

#[tokio::test]
async fn no_error_repeats_the_value_of_a_setting() {
    const SECRET: &str = "Zq8example41";
    let real = Real::start();
    let mut ends = Vec::new();
    for text in [
        format!("endpoints = \"root:{SECRET}@node:7301\""),
        format!("endpoints = [\"etcd://root:{SECRET}@node\"]"),
        format!("password = {SECRET}"),
        format!("timeout = \"{SECRET}\""),
        format!("{SECRET}=="),
    ] {
        ends.push(Home::with(&text).run(&real, &["get", "a"], &[]).await);
    }
    let home = Home::with("");
    let url = format!("https://root:{SECRET}@node:2379");
    for name in ["KV_ENDPOINTS", "KV_TIMEOUT", "KV_OUTPUT"] {
        let ended = home.run(&real, &["get", "a"], &[(name, &url)]).await;
        ended.says(2, name);
        ends.push(ended);
    }
    ends.push(home.run(&real, &["get", "a", "--endpoints", &url], &[]).await);
    ends.push(home.run(&real, &["get", "a"], &[("KV_KEY_FILE", &key().to_text())]).await);
    for ended in ends {
        assert_eq!(ended.code, Some(2), "{ended:?}");
        assert!(!ended.stderr.contains(SECRET) && !ended.stderr.contains("0707"), "{ended:?}");
    }
}
