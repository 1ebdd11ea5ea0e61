//! Monitor of a simulated cluster. It reads every signal of health as an operator's tools do, and hands each to the
//! [checker](crate::checker::claims) together with the faults that are in effect.

use std::collections::BTreeSet;
use std::io;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{join, join_all};
use kv_client::api::{KvNodeClient, Role};
use kv_client::survey::{Health, Survey};
use kv_server::server::Server;
use rpc_core::peer::Peer;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{SimCluster, address};
use crate::checker::claims::{Claim, ClaimChecker, Fact, Truth};
use crate::cluster::{Cluster, ClusterError, status};

/// Number of the monitor's client.
const MONITOR: u64 = 401;
/// Time by which a new cluster serves.
const START_TIME: Duration = Duration::from_secs(2);
/// Pause between two rounds of requests.
const ROUND_PAUSE: Duration = Duration::from_millis(500);
/// Interval at which the truth is recorded. No state that a plan brings about is shorter.
const TRUTH_INTERVAL: Duration = Duration::from_millis(50);
/// Time limit of a probe, as Kubernetes has it by default. A probe without an answer fails.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Mean duration of syncs up to which no signal may flap.
const SYNC_TIME_CALM: Duration = Duration::from_millis(400);

impl SimCluster {
    /// Starts the monitor. Its first finding becomes a violation. The nodes need ports.
    pub(crate) fn check_claims(&self) -> Result<(), ClusterError> {
        let (_, peer) = self.client(MONITOR)?;
        let cluster = self.clone();
        self.clock().spawn("monitor", async move {
            cluster.end_first_sessions().await;
            let violation = cluster.find_false_claim(&peer).await;
            cluster.clock().trace(|| violation.clone());
            cluster.state().violations.push(violation);
        });
        Ok(())
    }

    /// Ends the sessions with which the run has waited for the cluster. While there is one, the leader writes an entry
    /// every second, and no disk is idle.
    async fn end_first_sessions(&self) {
        self.clock().sleep(START_TIME).await;
        let node = self.nodes[0];
        let Some(server) = self.running_server(node) else { return };
        let runtime = self.world.runtime(node);
        let deadline = runtime.now() + PROBE_TIMEOUT;
        // If an early fault prevents it, this seed has no idle time.
        runtime.spawn("end sessions", async move {
            server.node().end_unused_sessions(Duration::ZERO, deadline).await
        });
    }

    async fn find_false_claim(&self, peer: &Peer) -> String {
        let clock = self.clock();
        let mut checker = ClaimChecker::default();
        loop {
            let asked = clock.now() + ROUND_PAUSE;
            let mut round = pin!(async {
                clock.sleep_until(asked).await;
                let of_nodes = join_all(self.nodes.iter().map(|node| self.claims_of(peer, *node)));
                join(self.claims_of_status(peer), of_nodes).await
            });
            let (of_status, of_nodes) = loop {
                let answers = clock.timeout(TRUTH_INTERVAL, round.as_mut()).await;
                checker.record(clock.now(), self.truth());
                if let Ok(answers) = answers {
                    break answers;
                }
            };

            for claim in of_status.iter().chain(of_nodes.iter().flatten()) {
                if let Err(violation) = checker.check(asked, claim) {
                    return violation;
                }
            }
        }
    }

    /// Returns the claims of `kv-client status`, with and without `--check`.
    async fn claims_of_status(&self, peer: &Peer) -> Vec<Claim> {
        let answers = join_all(self.nodes.iter().map(|node| status(self, peer, *node))).await;
        let survey = Survey::new(answers.iter().flatten());
        let leader = survey.leader().filter(|leader| leader.ready);
        let health = leader.map_or(Health::NoQuorum, |leader| {
            survey.judge(leader, &leader.roster(), &[], &|id| id.to_string()).health
        });
        let mut claims = vec![
            claim("status --check", Fact::SurvivesLosses, health == Health::Healthy),
            claim("status --check", Fact::HasQuorum, health != Health::NoQuorum),
        ];

        for (node, answer) in self.nodes.iter().zip(&answers) {
            let Ok(status) = answer else { continue };
            claims.push(claim("status: ready", Fact::CanServe(*node), status.ready));
            claims.push(claim("status: leader", Fact::CanServe(*node), status.leader.is_some()));
            if status.role == Role::Leader {
                claims.push(claim("status: role", Fact::CanLead(*node), true));
            }
        }
        claims
    }

    /// Returns the claims of a node's metrics and probes.
    async fn claims_of(&self, peer: &Peer, node: u64) -> Vec<Claim> {
        let Some(server) = self.running_server(node) else { return Vec::new() };
        let measures = server.measure();
        drop(server);
        let mut claims = vec![
            claim("kv_ready", Fact::CanServe(node), measures.is_ready),
            claim("etcd_server_has_leader", Fact::CanServe(node), measures.status.is_ready()),
            claim("kv_disk_stalled", Fact::Stores(node), measures.stalled_for.is_none()),
        ];
        if measures.status.role == Role::Leader {
            claims.push(claim("kv_raft_leader", Fact::CanLead(node), true));
        }

        // A real probe runs on the node's machine, where no firewall is in its way.
        if !self.state().failing_sends.contains(&node) {
            let health =
                KvNodeClient::new(peer.remote(address(node))).health_local().timeout(PROBE_TIMEOUT).await;
            claims.push(claim("health", Fact::Stores(node), health.is_ok_and(|health| health.healthy)));
        }

        let routes = [
            ("/livez", Fact::Runs(node)),
            ("/readyz", Fact::CanServe(node)),
            ("/health", Fact::CanServe(node)),
        ];
        let probes = routes.map(|(path, fact)| async move {
            let passes = self.clock().timeout(PROBE_TIMEOUT, self.probe(node, path)).await;
            claim(path, fact, matches!(passes, Ok(Ok(true))))
        });
        claims.extend(join_all(probes).await);
        claims
    }

    async fn probe(&self, node: u64, path: &str) -> io::Result<bool> {
        const SUCCESS: &[u8] = b"HTTP/1.1 200";
        let mut connection = self.connect(node).await?;
        let request = format!("GET {path} HTTP/1.1\r\nhost: {}\r\nconnection: close\r\n\r\n", address(node));
        connection.write_all(request.as_bytes()).await?;
        let mut start = [0; SUCCESS.len()];
        connection.read_exact(&mut start).await?;
        Ok(start == SUCCESS)
    }

    fn running_server(&self, node: u64) -> Option<Server> {
        let state = self.state();
        let is_halted =
            [&state.paused, &state.suspended, &state.failed].iter().any(|nodes| nodes.contains(&node));
        state.servers.get(&node).filter(|_| !is_halted && !self.disks[&node].is_broken()).cloned()
    }

    fn truth(&self) -> Truth {
        let status_of = |node: &u64| Some((*node, self.running_server(*node)?.node().status()));
        let running: Vec<_> = self.nodes.iter().filter_map(status_of).collect();
        // Only the log knows the members.
        let newest = running.iter().map(|(_, status)| status).max_by_key(|status| status.applied);
        let listed = newest.map_or(&[][..], |status| &status.members);
        let mut members = BTreeSet::new();
        let mut voters = BTreeSet::new();
        for (node, status) in &running {
            if let Some(member) = listed.iter().find(|member| member.incarnation == status.incarnation) {
                members.insert(*node);
                voters.extend(member.voter.then_some(*node));
            }
        }

        let state = self.state();
        let links = &state.links;
        let disks = &state.disk_faults;
        let has_link_faults = state.are_links_narrow
            || !state.failing_sends.is_empty()
            || !links.cut.is_empty()
            || links.policy.is_some()
            || !links.policies.is_empty();
        let has_weak_disks = disks.sync_time > SYNC_TIME_CALM || !disks.full.is_empty();
        let from = |node: u64| self.nodes.iter().filter(move |to| **to != node).map(move |to| (node, *to));
        let muted = state.failing_sends.iter().flat_map(|node| from(*node));
        Truth {
            running: running.iter().map(|(node, _)| (*node, state.generations[node])).collect(),
            members,
            voters,
            voter_count: listed.iter().filter(|member| member.voter).count(),
            stalled: disks.stalled.clone(),
            full: disks.full.clone(),
            cut: links.cut.iter().copied().chain(muted).collect(),
            // A node whose clock gains for seconds refuses heartbeats as late, and is then rightly reported.
            is_doubtful: has_link_faults
                || state.are_clocks_drifting
                || has_weak_disks
                || !state.away.is_empty(),
            step_count: state.step_count,
        }
    }
}

fn claim(signal: &'static str, fact: Fact, is_affirmed: bool) -> Claim {
    Claim { signal, fact, is_affirmed }
}
