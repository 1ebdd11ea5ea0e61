//! The command `list --depth`, over real UDP on loopback.

use crate::support::command::Real;
use crate::support::import_commands::set;

async fn listed(real: &Real, arguments: &[&str]) -> String {
    real.run(&[&["list"], arguments].concat()).await.text().to_owned()
}

#[tokio::test]
async fn deeper_keys_appear_once_as_their_folder() {
    let real = Real::start();
    for key in ["c/a", "c/a.b", "c/a/", "c/a/x", "c/a/y/1", "c/a/y/2", "c/a0", "c/b:1", "c/b:2", "d/z"] {
        set(&real, key, Some(b"v"), None);
    }
    assert_eq!(listed(&real, &["--depth", "1"]).await, "c/\nd/\n");
    assert_eq!(
        listed(&real, &["c/a", "--depth", "1", "--values"]).await,
        "c/a\tv\nc/a.b\tv\nc/a/\nc/a0\tv\n"
    );
    assert_eq!(listed(&real, &["c/a/", "--depth", "1"]).await, "c/a/\nc/a/x\nc/a/y/\n");
    assert_eq!(listed(&real, &["--depth", "2", "--limit", "4"]).await, "c/a\nc/a.b\nc/a/\nc/a0\n");
    assert_eq!(listed(&real, &["c/b", "--depth", "1", "--separator", ":"]).await, "c/b:\n");
    assert_eq!(listed(&real, &["c/", "--depth", "1", "--count"]).await, "6\n");
    assert_eq!(
        listed(&real, &["d", "--depth", "1", "--output", "json"]).await,
        "{\"key\":\"d/\",\"folder\":true}\n"
    );
}

#[tokio::test]
async fn the_keys_of_a_folder_are_not_read() {
    let real = Real::start();
    for folder in ["a", "b", "c"] {
        for number in 0..2_500 {
            set(&real, &format!("{folder}/{number}"), Some(b""), None);
        }
    }
    assert_eq!(listed(&real, &["--depth", "1"]).await, "a/\nb/\nc/\n");
    // The last read finds that nothing follows `c/`.
    assert_eq!(real.table.calls(1, "read"), 4);
}
