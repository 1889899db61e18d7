//! The backup machine: continuous backup to object storage, and restores from it.
//!
//! It polls the `backup` crate's futures on its own thread, which also reads, compresses and encrypts the messages.
//! A shard only pins its stream's state, so publishes never wait for the bucket.
//!
//! A failed upload releases the stream's state and keeps its finished segments. It is retried after 10 s,
//! doubling up to the interval. Denied deletes are retried with pauses that double up to an hour. An upload
//! waits for the repair of a damaged block, except in a stream with one replica.
//!
//! After a reload, running uploads and restores continue with new credentials and CAs, and failed requests are
//! repeated at once. A change of the URL, endpoint, keys, interval, retention or exclusions starts unfinished streams
//! again.
//!
//! The check that the bucket still has the newest point follows an upload at most once an hour, or once per
//! eighth of the retention if that is shorter, and after a failed request. A named backup, or a loss that any
//! server finds, checks every stream. A leader change costs a listing and two GETs.

mod claims;
mod context;
mod coordinator;
mod create;
mod engine_calls;
mod lists;
mod mirrors;
mod restore;
mod restores;
mod standalone_id;
mod survey;
mod timers;
mod uploader;
mod worker;

use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::task::{Wake, Waker as TaskWaker};
use std::time::Duration;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use futures::FutureExt as _;
use futures::future::LocalBoxFuture;

use crate::base::backup_status::BackupStatus;
use crate::base::host::{Machine, Wait, Waker};
use crate::base::mailbox::Mailbox;
use crate::base::settings::BackupSettings;
use crate::peer::frame::{BackupFrame, BackupReport};
use crate::runtime::input::BackupInput;
use crate::runtime::shared::Shared;
use context::{Context, SharedOutgoing, directory_id};
use coordinator::Coordinator;
use lists::Lists;
pub use survey::LAST_BACKUP_MAX;
use survey::Surveys;
use uploader::Uploader;

/// How often a configured server checks whether it can start.
const START_POLL: Duration = Duration::from_millis(250);

pub(crate) struct Backups {
    shared: Arc<Shared>,
    status: Arc<BackupStatus>,
    outgoing: SharedOutgoing,
    alarm: Arc<Alarm>,
    /// `None` unless backups are configured and the server has a cluster id.
    service: Option<Service>,
    /// Why a configured service has not started.
    problem: Option<String>,
    deadline: Option<Duration>,
    is_finished: bool,
}

/// Everything that depends on the settings. Dropping it cancels all work.
struct Service {
    cx: Rc<Context>,
    uploader: Uploader,
    /// Present on the meta leader.
    coordinator: Option<Coordinator>,
    /// The surveys of a server that is about to stop, and the task that runs them.
    last_backup: Option<(Rc<Surveys>, LocalBoxFuture<'static, ()>)>,
}

/// Gives the machine a turn when one of its futures can continue.
struct Alarm {
    mailbox: Arc<Mailbox<BackupInput>>,
    is_ringing: AtomicBool,
}

impl Wake for Alarm {
    fn wake(self: Arc<Self>) {
        if !self.is_ringing.swap(true, SeqCst) {
            self.mailbox.push(BackupInput::Wake);
        }
    }
}

impl Backups {
    pub(crate) fn new(shared: Arc<Shared>, status: Arc<BackupStatus>) -> Self {
        Self {
            outgoing: Rc::new(shared.host.publisher().into()),
            alarm: Arc::new(Alarm {
                mailbox: Arc::clone(&shared.mailboxes.backups),
                is_ringing: false.into(),
            }),
            service: None,
            problem: None,
            deadline: Some(Duration::ZERO),
            is_finished: false,
            shared,
            status,
        }
    }

    /// Starts, replaces or stops the service. Returns false if it is configured and cannot start yet.
    fn follow_settings(&mut self) -> bool {
        let Some(settings) = self.shared.settings.load().backup.clone() else {
            (self.service, self.problem) = (None, None);
            *self.status.current.lock() = None;
            return true;
        };
        let view = self.shared.cluster.load_full();
        let is_current = |service: &Service| {
            Arc::ptr_eq(&service.cx.settings, &settings)
                && (!self.shared.config.clustered || service.cx.own_id == view.id)
                && service.cx.cluster.id == directory_id(&self.shared, service.cx.own_id)
        };
        if !self.service.as_ref().is_some_and(is_current) {
            self.service = None;
            let id =
                if self.shared.config.clustered { Ok(view.id) } else { standalone_id::load(&self.shared) };
            match id {
                Ok(0) => {}
                Ok(id) => self.start(settings, id),
                Err(problem) => self.report(&settings, problem),
            }
        }
        self.service.is_some()
    }

    fn start(&mut self, settings: Arc<BackupSettings>, id: u64) {
        let (shared, status) = (Arc::clone(&self.shared), Arc::clone(&self.status));
        let cx = Rc::new(Context::new(shared, status, Rc::clone(&self.outgoing), settings, id));
        tracing::info!("JetStream backs up to {}", cx.cluster.repository.url(&cx.cluster.id.to_string()));
        self.service = Some(Service {
            uploader: Uploader::new(Rc::clone(&cx)),
            coordinator: None,
            last_backup: None,
            cx,
        });
        self.problem = None;
    }

    fn report(&mut self, settings: &BackupSettings, problem: String) {
        if self.problem.as_ref() != Some(&problem) {
            tracing::error!("JetStream cannot back up: {problem}");
            let now = self.shared.now().monotonic;
            self.status.publish(settings.interval, 0, Some(now), Some(problem.clone()));
            self.problem = Some(problem);
        }
    }

    fn handle(&mut self, input: BackupInput) {
        let refusal = match (&mut self.service, input) {
            (_, BackupInput::Stop) => return self.is_finished = true,
            (Some(service), BackupInput::Frame(from, frame)) => return service.receive(from, *frame),
            (Some(service), BackupInput::SaveAll(guard)) => return service.save_all(guard),
            (_, BackupInput::Wake | BackupInput::Frame(..) | BackupInput::SaveAll(_)) => return,
            (Some(Service { coordinator: Some(coordinator), .. }), BackupInput::Request(request)) => {
                return coordinator.handle(request);
            }
            (_, BackupInput::Request(request)) => request,
        };
        refusal.refuse(&mut **self.outgoing.borrow_mut(), self.unavailable());
    }

    fn unavailable(&self) -> ApiError {
        match &self.problem {
            Some(problem) => ErrorCode::STREAM_GENERAL.because(problem),
            None => ErrorCode::CLUSTER_NOT_LEADER.into(),
        }
    }
}

impl Service {
    fn follow_leadership(&mut self) {
        if !self.cx.is_meta_leader() {
            self.coordinator = None;
        } else if self.coordinator.is_none() {
            self.coordinator = Some(Coordinator::new(&self.cx));
        }
    }

    fn save_all(&mut self, guard: Box<dyn Send>) {
        let surveys = Rc::new(Surveys::new(Rc::clone(&self.cx), Rc::new(Lists::new(Rc::clone(&self.cx)))));
        let own = Rc::clone(&surveys);
        self.last_backup =
            Some((surveys, async move { own.save_all().await }.map(|()| drop(guard)).boxed_local()));
    }

    fn receive(&mut self, from: multiraft::NodeId, frame: BackupFrame) {
        match frame {
            BackupFrame::Poll(poll) => {
                let is_listing = self.coordinator.as_ref().is_some_and(|own| own.list_until(poll.wanted));
                self.cx.send(
                    from,
                    BackupFrame::Report(BackupReport { is_listing, ..self.uploader.report(poll) }),
                );
            }
            BackupFrame::Loss => self.cx.count_loss(),
            BackupFrame::RenewClaim => self.coordinator.iter().for_each(Coordinator::renew_claim),
            BackupFrame::Report(report) => {
                if let Some((surveys, _)) = &self.last_backup {
                    surveys.receive(report.clone());
                }
                if let Some(coordinator) = &self.coordinator {
                    coordinator.receive(report);
                }
            }
        }
    }

    /// Returns the time of the next call.
    fn poll(&mut self, task: &mut std::task::Context<'_>) -> Duration {
        self.cx.timers.fire(self.cx.now().monotonic);
        if let Some(coordinator) = &mut self.coordinator {
            coordinator.poll(task);
        }
        self.last_backup.take_if(|(_, run)| run.poll_unpin(task).is_ready());
        let problem = self.coordinator.as_ref().and_then(Coordinator::problem);
        let due = self.uploader.poll(task, problem);
        self.cx.timers.next().map_or(due, |timer| timer.min(due))
    }
}

impl Machine for Backups {
    fn turn(&mut self) {
        let mut inputs = VecDeque::new();
        self.shared.mailboxes.backups.take(&mut inputs, false);
        self.alarm.is_ringing.store(false, SeqCst);
        self.deadline = (!self.follow_settings()).then(|| self.shared.now().monotonic + START_POLL);
        self.service.iter_mut().for_each(Service::follow_leadership);
        inputs.into_iter().for_each(|input| self.handle(input));
        if self.is_finished {
            self.service = None;
        }
        if let Some(service) = &mut self.service {
            let waker = TaskWaker::from(Arc::clone(&self.alarm));
            self.deadline = Some(service.poll(&mut std::task::Context::from_waker(&waker)));
        }
        self.outgoing.borrow_mut().flush();
    }

    fn wait(&mut self) -> Wait {
        if self.is_finished {
            Wait::Finished
        } else {
            self.shared.mailboxes.backups.wait(self.deadline, false)
        }
    }

    fn set_waker(&self, waker: Waker) {
        self.shared.mailboxes.backups.set_waker(waker);
    }
}
