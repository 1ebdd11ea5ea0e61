//! Trial restores. Each must give a state that the cluster really had, or be refused.

use std::time::Duration;

use kv_backup::{Archive, Catalogue, Error, Reader, Until, histories, holding, prove};
use kv_client::api::{AuthAnswer, AuthQuestion, Consistency, LeasesRequest};
use kv_server::offline;

use super::outpost::Outpost;
use super::scribe::{ADDED, ANNOUNCED};
use super::staff::Operator;
use super::state::{self, Keys};
use super::target;

/// State that a restore has made.
pub(super) struct Restored {
    pub(super) revision: u64,
    pub(super) keys: Keys,
}

/// Sentence with which a restore is refused.
pub(super) type Refusal = String;

/// Checks the backups of a healthy cluster: they become current, and their latest state is one of this cluster.
pub(super) async fn audit(operator: &mut Operator) -> Result<(), String> {
    let revision = await_upload(operator).await?;
    let archive = shared(operator);
    // With a slow link, the retention runs between the two readings.
    let is_slow = operator.random.below(6) == 0;
    let link = target::archive(
        &operator.machines.clock(),
        &operator.machines.bucket.shared,
        if is_slow { 1_500 } else { 0 },
    );
    let restored = holding(&link, async {
        let all = list(&archive).await?;
        // The operator names the history. The present leader may not have uploaded yet, so its cluster breaks a tie.
        let cluster = operator.await_leader().await?.1.node().cluster();
        let rank = |it: &&Catalogue| (newest_upload(operator, it), Some(it.series.cluster) == cluster);
        let history = all.iter().max_by_key(rank).ok_or("the target has no backups")?;
        restore(operator, &link, history, Until::Latest).await
    });
    let restored =
        restored.await?.map_err(|refusal| format!("current backups cannot be restored: {refusal}"))?;
    if restored.revision < revision {
        return Err(format!(
            "the status shows revision {revision}, but the restore has {}",
            restored.revision
        ));
    }
    require_real(operator, &restored).await
}

/// Returns a measure of how recently the leader's own history has uploaded to a catalogue.
fn newest_upload(operator: &Operator, history: &Catalogue) -> Option<u64> {
    let node = operator.leader()?.1.node().clone();
    let own_branch = node.lineage().tip()?.digest;
    let is_own = history.series.cluster == node.cluster()?;
    let own = history
        .artifacts()
        .filter(|artifact| is_own && artifact.tip.is_some_and(|tip| tip.digest == own_branch));
    own.map(|artifact| artifact.end.index).max()
}

/// Waits until the leader says that the backups have a revision which is written now, and returns that.
pub(super) async fn await_upload(operator: &Operator) -> Result<u64, String> {
    let written = operator.machines.cluster_client(operator.count).put("uploaded", "").await.committed();
    let revision = written.map_err(|error| format!("a healthy cluster takes no write: {error}"))?.revision;
    let is_uploaded = || async {
        let status = operator.leader()?.1.backups()?.status();
        (status.revision >= Some(revision)).then_some(revision)
    };
    operator.eventually("current backups", UPLOAD_TIME_MAX, is_uploaded).await
}

/// Returns the shared target, as the operator reaches it.
pub(super) fn shared(operator: &Operator) -> Archive {
    target::archive(&operator.machines.clock(), &operator.machines.bucket.shared, 0)
}

/// Does what `kv-server backup list` does.
pub(super) async fn list(archive: &Archive) -> Result<Vec<Catalogue>, String> {
    let listed = async {
        let mut all = Vec::new();
        for series in archive.series().await? {
            all.extend(histories(archive, Catalogue::load(archive, series).await?).await?);
        }
        Ok::<_, Error>(all)
    };
    listed.await.map_err(|error| format!("the backups cannot be listed: {error}"))
}

/// Returns the history to which the leader uploads. Call this after [`await_upload`].
pub(super) async fn own_history(operator: &Operator, archive: &Archive) -> Result<Catalogue, String> {
    let all = list(archive)
        .await?
        .into_iter()
        .filter_map(|history| Some((newest_upload(operator, &history)?, history)));
    let own = all.max_by_key(|(index, _)| *index).map(|(_, history)| history);
    own.ok_or_else(|| "no history in the target has the leader's uploads".to_owned())
}

/// Does what `kv-server restore --until` does, starts the node, and checks that its users and leases fit its keys.
pub(super) async fn restore(
    operator: &Operator,
    archive: &Archive,
    history: &Catalogue,
    until: Until,
) -> Result<Result<Restored, Refusal>, String> {
    let proof = match prove(archive, history.clone(), until).await {
        Ok(proof) => proof,
        Err(refusal) => {
            operator
                .machines
                .note("operator", format!("{until:?} of {} is refused: {refusal}", history.name()));
            return Ok(Err(refusal.to_string()));
        }
    };
    let revision = proof.reached.revision;
    operator
        .machines
        .note("operator", format!("restores {until:?} of {}, which is revision {revision}", history.name()));

    let clock = operator.machines.clock();
    let outpost = Outpost::new(&operator.machines);
    let reader = Reader::new(archive, &proof.chain, until).map_err(|error| error.to_string())?;
    let loaded =
        offline::restore_backup(&clock, reader, &outpost.disk.open(&clock), &Outpost::founder(), &[]).await;
    loaded.map_err(|error| format!("a restore has failed after its check: {error}"))?;
    let keys = Keys::newest(&outpost.start().await?)?;

    let client = outpost.client();
    let Ok(AuthAnswer::Names(users)) = client.auth(AuthQuestion::Users).await else {
        return Err("a restored node lists no users".to_owned());
    };
    let announced = keys.below(ANNOUNCED);
    let lost = keys.below(ADDED).into_iter().find(|name| !users.contains(name));
    if let Some(name) = lost.or_else(|| users.into_iter().find(|name| !announced.contains(name))) {
        return Err(format!("the user {name} does not fit the keys of the restored revision {revision}"));
    }
    let request =
        LeasesRequest { from: 0, limit: 1_000, keys: false, consistency: Consistency::Linearizable };
    let leases = client.leases(request).await.map_err(|refusal| refusal.to_string())?.leases;
    if let Some(lease) = keys.leases().find(|lease| leases.iter().all(|it| it.lease != *lease)) {
        return Err(format!("the restored revision {revision} lacks the lease {lease} of a key"));
    }
    Ok(Ok(Restored { revision, keys }))
}

/// Fails unless the running cluster has had a restored state.
pub(super) async fn require_real(operator: &Operator, restored: &Restored) -> Result<(), String> {
    let Restored { revision, keys } = restored;
    let (_, leader) = operator.await_leader().await?;
    match Keys::at(&leader, *revision) {
        Some(real) if real == *keys => Ok(()),
        Some(real) => Err(format!("the restore of revision {revision} differs in {}", real.difference(keys))),
        None => Err(format!(
            "the cluster is at {}, and never had the restored revision {revision}",
            state::revision(&leader)
        )),
    }
}

/// Time in which the backups become current. It includes an operation that hangs, and the longest pause after failures.
const UPLOAD_TIME_MAX: Duration = Duration::from_secs(100);
