//! The backups in the command `status`.

use std::sync::{Arc, Mutex};

use kv_client::api::{BackupStatus, KvBackup, KvError, PastReply, PastRequest, kv_backup_services};
use rpc_core::rpc::Ctx;
use rpc_core::security::Security;
use serde_json::json;

use crate::support::command::Real;
use crate::support::played;

#[derive(Default)]
struct Backups(Mutex<Option<BackupStatus>>);

impl KvBackup for Backups {
    async fn backup_status(&self, _: Ctx) -> Result<Option<BackupStatus>, KvError> {
        Ok(self.0.lock().unwrap().clone())
    }

    async fn past_keys(&self, _: Ctx, _: PastRequest) -> Result<PastReply, KvError> {
        Ok(PastReply::Reading)
    }
}

#[tokio::test]
async fn status_shows_the_backups_and_warns_if_they_fail_or_are_old() {
    let backups = Arc::new(Backups::default());
    let real = Real::start_serving(Security::insecure(), |table| {
        played::services(table, 1).merge(kv_backup_services(backups.clone()))
    });
    for without in [&real, &Real::start()] {
        let ran = without.run(&["status"]).await;
        assert!(ran.code == Some(0) && !ran.text().contains("backup"), "{ran:?}");
        assert_eq!(without.run(&["status", "--output", "json"]).await.json().get("backup"), None);
    }

    for (revision, age_ms, error, expected) in [
        (None, 3_000, None, "\n backups: none yet after 3 s\n   in /backups"),
        (Some(7), 1_500, None, "\n backups: revision 7 can be restored, 1 s old\n"),
        (Some(7), 600_000, None, "\n WARNING: backups: revision 7 can be restored, 10 min old\n"),
        (
            Some(7),
            4_000,
            Some("no space"),
            "WARNING: backups: revision 7 can be restored, 4 s old\n   in /backups\n   the last attempt failed: no space",
        ),
    ] {
        let mut status = BackupStatus::default();
        status.target = "/backups".to_owned();
        status.is_uploading = true;
        status.revision = revision;
        status.age_ms = age_ms;
        status.error = error.map(str::to_owned);
        *backups.0.lock().unwrap() = Some(status);
        let ran = real.run(&["status"]).await;
        assert!(ran.text().contains(expected), "{ran:?}");
    }
    let checked = real.run(&["status", "--check"]).await;
    assert!(checked.code == Some(4) && checked.text().contains("node 1: no space"), "{checked:?}");
    let members = real.run(&["status", "--check", "--members"]).await;
    assert!(!members.text().contains("backups"), "{members:?}");
    assert_eq!(
        real.run(&["status", "--output", "json"]).await.json()["backup"],
        json!({"target": "/backups", "uploading": true, "rev": 7, "age_ms": 4_000, "error": "no space", "verified": null,
            "problems": ["the backups fail at node 1: no space"]})
    );
}
