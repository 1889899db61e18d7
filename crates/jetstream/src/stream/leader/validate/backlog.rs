//! Checks the `backlog` of the key rules that apply to a message.

use api::error::jetstream::ErrorCode;

use super::{Rejection, View};

/// Refuses a message whose key has as many unfinished jobs as the rule of a consumer allows.
pub(super) fn check(view: &View<'_>, subject: &[u8]) -> Result<(), Rejection> {
    for (_, consumer) in view.state.consumers.limiting(subject) {
        let Some((leader, backlog)) = consumer.leader().and_then(|own| Some((own, own.backlog(subject)?)))
        else {
            continue;
        };
        let mut jobs = backlog.jobs as u64;
        if let Some(batch) = view.batch.filter(|batch| jobs + batch.messages >= backlog.limit as u64) {
            jobs += batch
                .subjects
                .iter()
                .filter(|(own, _)| leader.has_key(own, &backlog.key))
                .map(|(_, count)| count)
                .sum::<u64>();
        }
        if jobs >= backlog.limit as u64 {
            let remedy = match jobs > backlog.jobs as u64 {
                _ if backlog.limit == 0 => "the key accepts no new jobs until that rule changes",
                true => "this batch would exceed that, so send a smaller one or wait for jobs to finish",
                false => "publish again when some have finished",
            };
            let reason = format!(
                "key {:?} has {} unfinished jobs at consumer {:?}, and its rule {:?} allows {}; {remedy}",
                String::from_utf8_lossy(&backlog.key),
                backlog.jobs,
                consumer.name(),
                backlog.rule,
                backlog.limit
            );
            return Err(ErrorCode::KEY_BACKLOG_FULL.because(reason).into());
        } else if backlog.is_counting {
            return Err(Rejection::Wait);
        }
    }
    Ok(())
}
