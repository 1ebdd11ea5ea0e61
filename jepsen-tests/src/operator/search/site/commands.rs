//! Commands and scripts for the folder of a stopped node, and the orders that they stand for.

use std::io::Cursor;

use kv_server::offline;
use kv_server_cluster::data_dir::names::MEMBER;
use kv_server_cluster::data_dir::{DataDirError, Volume, names};
use raft_node::offline::{SnapshotStream, describe_restore};

use super::Site;
use crate::operator::layout::{self, founder};
use crate::operator::search::oracle::{Keys, Past, is_older};
use crate::operator::search::step::Act;

impl Site {
    /// As in a pasted recipe, a command that fails does not keep the next one from running.
    pub(in crate::operator::search) async fn change_folder(
        &mut self,
        act: Act,
        number: u64,
    ) -> Result<(), String> {
        self.machines.stop(number);
        let volume = self.machines.get(number).volume;
        let image = self.image_of(number);
        match act {
            Act::Kill => {}
            Act::Wipe | Act::Lose => {
                self.machines.wipe(number);
                self.host_mut(number).past = Past::default();
                self.host_mut(number).is_lost = act == Act::Lose;
            }
            Act::SetAside => _ = self.set_aside(number),
            Act::Restore | Act::RestoreFails => _ = self.restore(act, number).await,
            Act::Recover => self.recover(number, names::aside(1)).await?,
            Act::TakeImage => self.host_mut(number).image = Some(image),
            Act::PutImage => {
                let image = self.host(number).image.clone().ok_or("the installation has left no image")?;
                self.machines.put_folder(number, image.volume.copy());
                let host = self.host_mut(number);
                if let Some(saved) = &mut host.saved_member {
                    // A mark does not change with each write, so an image from the same run has the same one.
                    saved.past.ordered.extend(image.past.allowed());
                }
                host.past = image.past;
            }
            Act::CopyMember => self.host_mut(number).saved_member = Some(image),
            Act::RestoreMember => {
                if volume.modified(MEMBER).is_some() {
                    self.host_mut(number).saved_member = Some(image);
                }
                volume.delete(MEMBER);
                volume.put_etcd(&self.backup.member);
                self.order(number, self.backup.keys.clone());
            }
            Act::PutMemberBack => {
                let host = self.host_mut(number);
                let saved = host.saved_member.take().ok_or("no member/ was saved")?;
                volume.put_member_of(&saved.volume);
                host.past.ordered.extend(saved.past.allowed());
                host.past.named = Some(saved.past.allowed());
            }
            Act::TouchMember => volume.defragment_etcd(),
            Act::DeleteMember => {
                volume.delete(MEMBER);
                self.host_mut(number).past.named = None;
            }
            _ => unreachable!("{act:?} changes no folder"),
        }
        Ok(())
    }

    /// Lets a node go back to `keys`. That also releases the nodes that have seen its former state.
    fn order(&mut self, number: u64, keys: Keys) {
        self.host_mut(number).past.order(keys);
        for host in &mut self.hosts {
            host.past.seen.take_if(|(at, _)| *at == number);
        }
    }

    fn set_aside(&mut self, number: u64) -> Result<(), DataDirError> {
        self.order(number, Keys::new());
        self.machines.get(number).volume.folder().set_aside().map(drop)
    }

    async fn restore(&mut self, act: Act, number: u64) -> Result<(), DataDirError> {
        let volume = self.machines.get(number).volume;
        let folder = volume.folder();
        folder.announce_restore()?;
        folder.check_vacant()?;
        self.order(number, self.backup.keys.clone());
        // So the data was not set aside in order to start empty.
        self.host_mut(number).past.ordered.remove(&Keys::new());
        if act == Act::RestoreFails {
            return Ok(());
        }

        let clock = self.machines.clock();
        let disk = folder.begin_restore()?;
        let stream = SnapshotStream::new("snapshot".to_owned(), Cursor::new(self.backup.snapshot.clone()));
        offline::restore_stream(&clock, stream, &disk, &founder(number)).await?;
        describe_restore(&disk, layout::members(self.scope.voter_count()), |_| ()).await?;
        folder.mark(&clock);
        folder.finish_restore()
    }

    /// Sets the data aside, and recovers the folder `name`, or the one that a refusal names.
    pub(in crate::operator::search) async fn recover(
        &mut self,
        number: u64,
        mut name: String,
    ) -> Result<(), String> {
        self.machines.stop(number);
        let clock = self.machines.clock();
        let volume = self.machines.get(number).volume;
        let _ = self.set_aside(number);
        let _ = volume.folder().announce_restore();
        if let Some(newer) = volume.newer_than(&name).await {
            if let (Some(own), Some(other)) = (self.keys_in(number, &name), self.keys_in(number, &newer))
                && (other.is_empty() || other == self.backup.keys)
                && is_older(&other, &own)
            {
                return Err(format!("recover prefers the older {newer} to {name}"));
            }
            name = newer;
        }

        let recovered = async {
            let source = volume.open(&name)?;
            offline::recover(&clock, &source, &volume.folder().begin_restore()?, &founder(number)).await?;
            volume.folder().finish_restore()
        };
        if recovered.await.is_ok() {
            self.host_mut(number).past.ordered = [self.keys_in(number, &name).unwrap_or_default()].into();
        }
        Ok(())
    }
}
