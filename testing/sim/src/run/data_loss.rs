//! One server loses synced data. Replicated streams must survive that without any loss.

use std::path::Path;

use serde_json::json;
use store::disk::fault::{FaultDisk, Loss};

use super::setting::Setting;
use super::state::Run;
use super::tampering::{corrupt, is_stream_file, newest_segment, pick_file};
use crate::cluster::server_name;
use crate::message::{ACCOUNT, SYSTEM_ACCOUNT};
use crate::rule::Checked;
use crate::time::SECOND;

pub(super) const CATALOGUE: &str = "/store/catalogue";

impl Run {
    #[allow(clippy::unnecessary_wraps, reason = "the signature of an action")]
    pub(super) fn copy_disk(&mut self, index: usize) -> Checked {
        let server = &self.cluster.servers[index];
        let disk = server.disk.fork(self.random.next_u64());
        // A copy of the files does not inherit the disk's errors.
        disk.clear_rules();
        self.round.copies.insert(index, (disk, server.keys.clone()));
        Ok(())
    }

    pub(super) fn corrupt_files(&mut self, victim: usize) -> Checked {
        self.stop_for_data_loss(victim, "corruptions");
        for _ in 0..=self.random.below(2) {
            let disk = &self.cluster.servers[victim].disk;
            let file =
                pick_file(disk, &mut self.random).filter(|file| Some(file) != newest_segment(disk).as_ref());
            file.filter(|file| !file.ends_with("identity-copy"))
                .inspect(|file| corrupt(disk, &mut self.random, file, true));
        }
        self.interrupt_recovery(victim);
        self.check_reports()
    }

    pub(super) fn corrupt_wal_end(&mut self, victim: usize) -> Checked {
        self.with_witnesses(victim, "corruptions of the WAL's end", |run| {
            let disk = &run.cluster.servers[victim].disk;
            newest_segment(disk).inspect(|file| corrupt(disk, &mut run.random, file, true));
        })
    }

    pub(super) fn roll_back_disk(&mut self, victim: usize) -> Checked {
        let Some(copy) = self.round.copies.remove(&victim) else { return Ok(()) };
        self.with_witnesses(victim, "rollbacks", |run| {
            let server = &mut run.cluster.servers[victim];
            (server.disk, server.keys) = copy;
        })
    }

    pub(super) fn roll_back_catalogue(&mut self, victim: usize) -> Checked {
        let old = self.round.copies.remove(&victim).and_then(|(disk, _)| disk.read(Path::new(CATALOGUE)));
        self.replace_catalogue(victim, old);
        self.check_reports()
    }

    #[allow(clippy::unnecessary_wraps, reason = "the signature of an action")]
    pub(super) fn remove_server(&mut self, victim: usize) -> Checked {
        self.note("server removals", victim);
        (self.round.removed, self.round.has_data_loss) = (Some(victim), true);
        self.round.restarted.insert(victim);
        self.clients.administer(SYSTEM_ACCOUNT, "SERVER.REMOVE", json!({"peer": server_name(victim)}));
        Ok(())
    }

    /// Puts an old catalogue file back, or removes the file. No stream may suffer, not even an unreplicated one.
    pub(super) fn replace_catalogue(&mut self, victim: usize, old: Option<Vec<u8>>) {
        self.note("outdated catalogues", victim);
        self.cluster.servers[victim].cut_power();
        self.damaged_servers.insert(victim);
        let (disk, path) = (&self.cluster.servers[victim].disk, Path::new(CATALOGUE));
        disk.vanish(Path::new(&format!("{CATALOGUE}-copy")));
        match old {
            Some(old) => disk.alter(path, |bytes| *bytes = old),
            None => disk.vanish(path),
        };
    }

    pub(super) fn stop_for_data_loss(&mut self, victim: usize, what: &'static str) {
        self.note(what, victim);
        let account =
            self.cluster.servers[victim].engine().and_then(|engine| engine.directory().account(ACCOUNT));
        if !self.round.has_data_loss {
            let elsewhere =
                account.iter().flat_map(|account| account.sorted()).filter(|entry| !entry.is_local());
            self.round.spared = elsewhere.map(|entry| entry.name.to_string()).collect();
        }
        self.cluster.servers[victim].cut_power();
        self.damaged_servers.insert(victim);
        self.round.has_data_loss = true;
    }

    pub(super) fn wipe(&mut self, victim: usize) -> Checked {
        self.stop_for_data_loss(victim, "wipes");
        // Its last reports are about the old disk.
        self.check_reports()?;
        self.damaged_servers.remove(&victim);
        self.cluster.servers[victim].disk = FaultDisk::new(self.random.next_u64());
        Ok(())
    }

    /// An old copy of a store, or a WAL without its end, looks intact. Only peers that saw the lost writes can
    /// expose it, so no other fault happens until they have had the chance.
    fn with_witnesses(
        &mut self,
        victim: usize,
        what: &'static str,
        lose_data: impl FnOnce(&mut Self),
    ) -> Checked {
        self.heal()?;
        self.await_convergence()?;
        self.work(10)?;
        self.stop_for_data_loss(victim, what);
        lose_data(self);
        self.start(victim)?;
        self.work(10)?;
        self.advance(SECOND)
    }

    /// A single server may lose the damaged data, but must report that and keep its other streams.
    pub(super) fn corrupt_single_server(&mut self, _: usize) -> Checked {
        // A cluster grows only from an intact server.
        if self.has(Setting::LazySyncs) || self.final_size > 1 {
            return Ok(());
        }
        self.recover_and_audit()?;
        // An idle WAL writes a mark that tells later damage from a torn write.
        self.advance(SECOND)?;
        let Some(file) = pick_file(&self.cluster.servers[0].disk, &mut self.random) else { return Ok(()) };
        let server = &mut self.cluster.servers[0];
        let account = server.engine().and_then(|engine| engine.directory().account(ACCOUNT));
        let is_shared = !is_stream_file(&file);
        for entry in account.iter().flat_map(|account| account.sorted()) {
            let is_affected = is_shared || file.to_string_lossy().contains(&format!("/{}/", entry.group));
            self.clients
                .streams
                .entry(entry.name.to_string())
                .and_modify(|stream| stream.is_damaged |= is_affected);
        }
        server.kill();
        server.disk.crash(Loss::Nothing);
        let backup = server.disk.fork(self.random.next_u64());
        self.note("corruptions", 0);
        let disk = &self.cluster.servers[0].disk;
        corrupt(disk, &mut self.random, &file, newest_segment(disk).as_ref() != Some(&file));
        self.damaged_servers.insert(0);
        self.is_catalogue_damaged |= is_shared;
        self.interrupt_recovery(0);
        match self.start(0) {
            // It refuses to run without its catalogue, and the administrator restores a backup.
            Err(_) if is_shared => self.cluster.servers[0].disk = backup,
            result => result?,
        }
        self.recover_and_audit()
    }

    /// In half of the cases, the power fails at one of the first writes of the stopped server's next start.
    fn interrupt_recovery(&mut self, server: usize) {
        if self.random.one_in(2) {
            self.note("interrupted recoveries", server);
            self.cluster.servers[server].disk.crash_at(1 + self.random.below(40));
        }
    }
}
