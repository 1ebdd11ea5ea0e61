//! What the operator does to a healthy cluster, and the faults that happen meanwhile.

use std::time::Duration;

use kv_client::Outcome;
use kv_client::api::MemberChange;

use super::layout::{self, SPARE, Style};
use super::machines::Settings;
use super::network::world_node;
use super::repair;
use super::staff::{FIRST_KEY, Operator};
use crate::plan::FaultKind;

/// Founds the cluster, and grows it to three members.
pub(super) async fn install(operator: &mut Operator) -> Result<(), String> {
    operator.machines.note("operator", format!("installs {:?}", operator.machines.layout));
    let founders = operator.shuffled();
    start_each(operator, &founders, 500).await;
    let client = operator.machines.client(0).with_timeout(Duration::from_secs(10));
    if !matches!(client.put(FIRST_KEY, "").await, Outcome::Committed { .. }) {
        return Err("the new cluster takes no write".to_owned());
    }
    repair::until_healthy(operator).await?;
    take_image(operator, 0);
    operator.machines.start(0, Settings::Usual);
    resize_to(operator, 3).await?;
    repair::until_healthy(operator).await
}

/// Does one act.
pub(super) async fn any(operator: &mut Operator) -> Result<(), String> {
    // The first member has the most outdated settings.
    let number = if operator.random.below(2) == 0 { 0 } else { operator.random.below(operator.count) };
    match operator.random.below(14) {
        0 | 1 => wipe(operator, number),
        2 | 3 => roll_back(operator),
        4 => clone(operator, number),
        5..=7 => restore(operator).await?,
        8 => restore_one(operator, number).await?,
        9 => lose_majority(operator).await,
        10 => resize_to(operator, if operator.count == 3 { 5 } else { 3 }).await?,
        11 => pass_address(operator).await?,
        12 => roll_back_majority(operator).await?,
        _ => restart_all(operator, number).await,
    }
    if operator.machines.network.is_disturbed() {
        operator.dawdle(5_000).await;
    }
    Ok(())
}

fn wipe(operator: &mut Operator, number: u64) {
    operator.does(FaultKind::Members, format!("wipes {number}"));
    take_image(operator, number);
    operator.machines.wipe(number);
    if disturb(operator) {
        operator.ledger.excuse_others();
    }
    operator.machines.start(number, Settings::Usual);
}

/// Puts an earlier copy of a folder back. The other members stay in touch, as the manual demands.
fn roll_back(operator: &mut Operator) {
    operator.images.retain(|(number, _)| *number < operator.count);
    let index = operator.random.below(operator.images.len() as u64) as usize;
    let (number, image) = operator.images[index].clone();
    operator.does(FaultKind::Members, format!("puts image {index} back on {number}"));
    operator.machines.put_folder(number, image.copy());
    operator.forked = vec![number];
    // The only voter of an earlier time has no reason to ask anybody.
    operator.ledger.excuse_others();
    perhaps_isolate(operator, number);
    operator.machines.start(number, Settings::Usual);
}

/// Puts copies back on a majority, which serves before the other members start with all that was written since.
async fn roll_back_majority(operator: &mut Operator) -> Result<(), String> {
    let machines = operator.machines.clone();
    let members = operator.shuffled();
    let (majority, rest) = members.split_at(members.len() / 2 + 1);
    let stop_all = || members.iter().for_each(|number| machines.stop(*number));
    stop_all();
    let kept = operator.ledger.writes();
    let images: Vec<_> = majority.iter().map(|number| machines.get(*number).volume.copy()).collect();
    start_each(operator, &members, 20).await;
    repair::until_healthy(operator).await?;
    operator.dawdle(3_000).await;

    operator.does(FaultKind::Members, format!("puts images back on {majority:?}"));
    stop_all();
    operator.ledger.give_up(|write| kept.iter().all(|it| it.key != write.key));
    operator.forked = rest.to_vec();
    for (number, image) in majority.iter().zip(images) {
        machines.put_folder(*number, image);
    }
    start_each(operator, majority, 500).await;
    let client = machines.client(majority[0]).with_timeout(Duration::from_secs(10));
    let outcome = client.put("fork", "").await;
    if !matches!(outcome, Outcome::Committed { .. }) {
        return Err(format!("a majority of images takes no write: {outcome:?}"));
    }
    machines.clock().sleep(Duration::from_millis(500 + operator.random.below(5_000))).await;
    start_each(operator, rest, 1_000).await;
    Ok(())
}

fn clone(operator: &mut Operator, of: u64) {
    let settings = Settings::Cloned { of, has_own_address: operator.random.below(2) == 0 };
    operator.does(FaultKind::Members, format!("starts {settings:?}"));
    let machines = &operator.machines;
    machines.stop(of);
    machines.put_folder(SPARE, machines.get(of).volume.copy());
    machines.start(of, Settings::Usual);
    machines.start(SPARE, settings);
}

/// Restores a snapshot on some or all members. The others are wiped, get a later snapshot, or are forgotten.
async fn restore(operator: &mut Operator) -> Result<(), String> {
    let snapshot = operator.snapshot().await?;
    let later = operator.machines.client(0).put("later", "").await;
    let later = if matches!(later, Outcome::Committed { .. }) {
        operator.snapshot().await?
    } else {
        snapshot.clone()
    };
    let members = operator.shuffled();
    take_image(operator, members[0]);
    for number in &members {
        operator.machines.stop(*number);
    }

    let kinds = [1, 2, 4][operator.random.below(3) as usize];
    let mut has_rival = false;
    for (position, number) in members.into_iter().enumerate() {
        match if position == 0 { 0 } else { operator.random.below(kinds) } {
            0 => {
                operator.does(FaultKind::Members, format!("restores {number}"));
                operator.ledger.restore(operator.restore(number, &snapshot).await?);
            }
            1 => {
                operator.machines.note("operator", format!("wipes {number}"));
                operator.machines.wipe(number);
                has_rival |= number < operator.machines.layout.founder_count();
            }
            2 => {
                operator.machines.note("operator", format!("restores another state on {number}"));
                operator.restore(number, &later).await?;
                has_rival = true;
            }
            _ => has_rival = true,
        }
    }

    // Of two histories that have both served in a partition, the nodes cannot know which one the operator prefers.
    if has_rival {
        operator.ledger.excuse_others();
    } else {
        disturb(operator);
    }
    let members = operator.shuffled();
    start_each(operator, &members, 3_500).await;
    Ok(())
}

/// Restores a snapshot on one member while the others serve, which is a mistake.
async fn restore_one(operator: &mut Operator, number: u64) -> Result<(), String> {
    let snapshot = operator.snapshot().await?;
    operator.does(FaultKind::Members, format!("restores only {number}"));
    operator.restore(number, &snapshot).await?;
    if perhaps_isolate(operator, number) {
        operator.ledger.excuse_others();
    }
    operator.machines.start(number, Settings::Usual);
    Ok(())
}

pub(super) async fn lose_majority(operator: &mut Operator) {
    let members = operator.shuffled();
    let (lost, left) = members.split_at(members.len() / 2 + 1);
    operator.does(FaultKind::Members, format!("loses the folders of {lost:?}"));
    operator.survivor = Some(left[0]);
    for number in lost {
        operator.machines.wipe(*number);
    }
    start_each(operator, lost, 2_000).await;
}

/// Grows or shrinks the cluster. A new machine of a cluster without a size asks to be added.
async fn resize_to(operator: &mut Operator, count: u64) -> Result<(), String> {
    let before = std::mem::replace(&mut operator.count, count);
    operator.does(FaultKind::Members, format!("resizes from {before} to {count}"));
    let machines = operator.machines.clone();
    let names: Vec<String> = (0..count).map(layout::name).collect();
    for attempt in 0.. {
        let members = operator.leader().map(|(_, leader)| leader.node().status().members);
        let surplus = members.iter().flatten().find(|member| !names.contains(&member.address));
        match (machines.layout.style, surplus) {
            _ if attempt == RESIZE_ATTEMPTS_MAX => {
                return Err("a healthy cluster cannot be resized".to_owned());
            }
            (Style::Sized(_), _) => {
                if operator.resize().await {
                    break;
                }
            }
            (_, Some(member)) => operator.change(&names, MemberChange::Remove { id: member.id }).await,
            (_, None) if members.is_some() => break,
            (_, None) => {}
        }
        machines.clock().sleep(Duration::from_millis(300)).await;
    }

    for number in count..before {
        machines.stop(number);
    }
    for number in before..count {
        machines.start(number, Settings::Usual);
    }
    Ok(())
}

/// Restarts two members, of which one gets the IP address of the other, while the name server lags.
async fn pass_address(operator: &mut Operator) -> Result<(), String> {
    let members = operator.shuffled();
    let machines = operator.machines.clone();
    operator.does(FaultKind::Members, format!("gives the address of {} to {}", members[0], members[1]));
    machines.stop(members[0]);
    machines.stop(members[1]);
    if members[1] != 0 && operator.random.below(3) == 0 {
        machines.note("operator", format!("wipes {}", members[1]));
        machines.wipe(members[1]);
    }
    machines.network.pass_address(members[0], members[1], operator.random.below(2) == 0);
    start_each(operator, &members[..2], 1_000).await;
    for _ in 0..5 {
        machines.clock().sleep(Duration::from_secs(1)).await;
        repair::check_addresses(&machines)?;
    }
    Ok(())
}

/// Cuts the power of all members, and starts them in any order, some without the flags of their first start.
async fn restart_all(operator: &mut Operator, imaged: u64) {
    operator.does(FaultKind::Kill, "restarts all".to_owned());
    take_image(operator, imaged);
    for number in 0..operator.count {
        operator.machines.stop(number);
    }
    disturb(operator);
    for number in operator.shuffled() {
        let is_bare = operator.machines.layout.size(number).is_none() && operator.random.below(2) == 0;
        operator.machines.start(number, if is_bare { Settings::Bare } else { Settings::Usual });
        operator.dawdle(1_000).await;
    }
}

pub(super) async fn start_each(operator: &mut Operator, numbers: &[u64], gap_ms_max: u64) {
    for number in numbers {
        operator.machines.note("operator", format!("starts {number}"));
        operator.machines.start(*number, Settings::Usual);
        operator.dawdle(gap_ms_max).await;
    }
}

/// Stops a machine, and keeps a copy of its folder.
fn take_image(operator: &mut Operator, number: u64) {
    operator.machines.stop(number);
    operator.images.push((number, operator.machines.get(number).volume.copy()));
}

fn perhaps_isolate(operator: &mut Operator, number: u64) -> bool {
    let isolates = operator.random.below(2) == 0;
    if isolates {
        operator.does(FaultKind::Isolate, format!("isolates {number}"));
        operator.machines.network.partition(&[number]);
    }
    isolates
}

/// Begins a fault, or none. Returns whether it has begun one.
fn disturb(operator: &mut Operator) -> bool {
    let members = operator.shuffled();
    match operator.random.below(6) {
        0 | 1 => {
            let side = &members[..1 + operator.random.below(operator.count / 2) as usize];
            operator.does(FaultKind::Partition, format!("cuts {side:?} off"));
            operator.machines.network.partition(side);
        }
        2 => {
            operator.does(FaultKind::Loss, "links lose datagrams".to_owned());
            operator.machines.network.degrade();
        }
        3 => strike_soon(operator, members[0]),
        _ => return false,
    }
    true
}

/// Cuts the power of a machine within the next second, or pauses it for a moment.
fn strike_soon(operator: &mut Operator, number: u64) {
    let kind = if operator.random.below(3) == 0 { FaultKind::Pause } else { FaultKind::Kill };
    let delay = Duration::from_millis(operator.random.below(1_000));
    operator.does(kind, format!("{kind} of {number} in {delay:?}"));
    let machines = operator.machines.clone();
    operator.machines.clock().spawn("fault", async move {
        machines.clock().sleep(delay).await;
        let machine = machines.get(number);
        let Some(settings) = machine.settings.filter(|_| machine.server.is_some()) else { return };
        if kind == FaultKind::Kill {
            return machines.start(number, settings);
        }
        machines.world.pause(world_node(number));
        machines.clock().sleep(PAUSE_TIME).await;
        machines.world.resume(world_node(number));
    });
}

/// Duration of a pause. It is long enough for an election.
const PAUSE_TIME: Duration = Duration::from_millis(600);
const RESIZE_ATTEMPTS_MAX: u32 = 20;
