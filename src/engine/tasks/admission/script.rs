//! Asks a server for the script that identifies its process; `quorum/admission/identity.rs` explains it.

use super::AdmissionDriver;
use crate::master::restart::script::{ScriptCache, ScriptEvidence};
use crate::master::restart::snapshot::Snapshot;
use crate::master::{Fault, FaultKind, SCRIPT_KEY, ask, swap, swapped};
use crate::quorum::{Identity, RestartPolicy};
use redis::Value;

const UNIDENTIFIED: &str = "a restart is noticed only if it empties the server, since this user may \
    use neither INFO nor SCRIPT LOAD and SCRIPT EXISTS with the key quorumlock:script";

impl AdmissionDriver {
    /// Completes a reading whose `run_id` cannot judge its marker.
    pub(super) async fn with_script(
        &self,
        master: usize,
        mut snapshot: Snapshot,
    ) -> Result<Snapshot, Fault> {
        let membership = self.state.borrow().remembered[master].membership;
        let stored = snapshot.observation().marker;
        if !snapshot.identity().needs_script(stored) {
            return Ok(snapshot);
        }

        let cache = self.engine.links()[master].scripts;
        let (evidence, blind_spot) = match self.read_script(master, &snapshot, cache).await {
            Err(fault) if fault.is_unsupported() => (ScriptEvidence::default(), Some(UNIDENTIFIED)),
            result => (result?, cache.blind_spot()),
        };
        if let Some(blind_spot) = blind_spot.filter(|_| snapshot.report.run_id.is_none()) {
            let refusal = snapshot.report.refusal.clone();
            snapshot.refusal = refusal.map(|fault| fault.explained(blind_spot));
        }
        snapshot.script = evidence;
        snapshot.identify(self.engine.core.settings.markers, membership);

        // A user with `INFO` has written the marker. If this fails, the next reading tries again.
        if snapshot.script_to_record().is_some()
            && snapshot.observation().live_marker().is_some()
            && self
                .write_marker(master, &snapshot, &snapshot)
                .await
                .unwrap_or(false)
        {
            (snapshot.script.has_recorded, snapshot.script.is_replicated) = (Some(true), false);
        }
        Ok(snapshot)
    }

    async fn read_script(
        &self,
        master: usize,
        snapshot: &Snapshot,
        cache: ScriptCache,
    ) -> Result<ScriptEvidence, Fault> {
        let engine = &self.engine;
        let key = engine.group(master).key(SCRIPT_KEY);

        // The refusal of `INFO` is in the ACL's log already, so that user saves the round trip.
        if snapshot.report.run_id.is_some() && !self.may_set(master, &key).await {
            return Err(Fault::new(FaultKind::NoPermission));
        }

        // The marker's key leads a proxy to the server on which both were written.
        let read = swap(&[&snapshot.keys[0], &key], &[]);
        let (_, [_, recorded, ..]) = swapped(&engine.query(master, read).await?)?;
        let recorded = Some(recorded).filter(|hash| !hash.is_empty());
        let known = self.state.borrow().known_ids[master].script.clone();

        let has_recorded = self.is_loaded(master, recorded.as_deref()).await?;
        let has_known = match known == recorded {
            true => has_recorded,
            false => self.is_loaded(master, known.as_deref()).await?,
        };
        if has_recorded.or(has_known).is_none() && snapshot.report.run_id.is_none() {
            // Only its refusal matters, which a read-only handle would otherwise never meet.
            self.is_loaded(master, Some(&[b'0'; 40])).await?;
        }

        let recorded = recorded.filter(|_| has_recorded == Some(true));
        let is_replicated = recorded.as_ref().is_some_and(|it| cache.has_replicated(it));
        let known = known.filter(|_| has_known == Some(true));
        let mut candidates = recorded.into_iter().chain(known);
        let mut loaded = candidates.find(|hash| !cache.has_replicated(hash));

        let identity = Identity {
            has_recorded_script: has_recorded,
            ..snapshot.identity()
        };
        let may_write = engine.core.settings.admission.policy != RestartPolicy::ReadOnly;
        if loaded.is_none() && (identity.needs_record() || is_replicated) && may_write {
            let (load, hash) = cache.load();
            engine.query(master, load).await?;
            loaded = Some(hash);
        }

        Ok(ScriptEvidence {
            loaded,
            has_recorded,
            lacks_known: has_known == Some(false),
            is_replicated,
            may_outlive: cache != ScriptCache::Lost,
        })
    }

    async fn is_loaded(&self, master: usize, hash: Option<&[u8]>) -> Result<Option<bool>, Fault> {
        let Some(hash) = hash else {
            return Ok(None);
        };
        let exists = ask(&[b"SCRIPT", b"EXISTS", hash]);
        let reply = self.engine.query(master, exists).await?;
        match reply.as_sequence() {
            Some([Value::Int(found)]) => Ok(Some(*found == 1)),
            // A compatible server that answers otherwise lacks the command.
            _ => Err(Fault::new(FaultKind::NoPermission)),
        }
    }
}
