//! The meta leader's part: stream lists, and the jobs that requests start.
//!
//! Jobs live in memory. Their callers repeat the request, which renews the job's lease, or starts it again on a new
//! leader. Both kinds find out from the bucket and the catalogue what is already done.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::backup::{Create, Created, NAME_BYTES_MAX, Restore, Restored, State, is_valid_name};
use futures::future::{AbortHandle, LocalBoxFuture, abortable};
use futures::lock::Mutex;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};

use super::claims::Claimant;
use super::context::{Context, SharedOutgoing};
use super::create::Creation;
use super::lists::Lists;
use super::restores::RestoreJob;
use super::survey::Surveys;
use crate::peer::frame::BackupReport;
use crate::runtime::input::{BackupRequest, Respond};

/// A job ends if its request is not repeated for this long.
const LEASE: Duration = Duration::from_secs(300);
/// The unfinished jobs of each kind.
const JOBS_MAX: usize = 16;
/// An answer waits this long for its job, so that short work and early errors need no second request.
const ANSWER_POLLS: u32 = 20;
const ANSWER_POLL: Duration = Duration::from_millis(50);

pub(super) struct Coordinator {
    cx: Rc<Context>,
    claimant: Rc<Claimant>,
    lists: Rc<Lists>,
    surveys: Rc<Surveys>,
    creations: Jobs<RefCell<Created>>,
    restores: Jobs<RestoreJob>,
    large_restore: Rc<Mutex<()>>,
    tasks: FuturesUnordered<LocalBoxFuture<'static, ()>>,
}

type Jobs<T> = Rc<RefCell<BTreeMap<String, Job<T>>>>;

struct Job<T> {
    work: Rc<T>,
    expires: Duration,
    is_running: Rc<Cell<bool>>,
    task: Option<AbortHandle>,
}

impl<T> Job<T> {
    fn new(work: T) -> Self {
        Self { work: Rc::new(work), expires: Duration::ZERO, is_running: Rc::default(), task: None }
    }

    fn start(&mut self, run: impl Future<Output = ()> + 'static) -> LocalBoxFuture<'static, ()> {
        let ((run, task), is_running) = (abortable(run), Rc::clone(&self.is_running));
        self.task = Some(task);
        is_running.set(true);
        run.map(move |_| is_running.set(false)).boxed_local()
    }
}

impl<T> Drop for Job<T> {
    fn drop(&mut self) {
        self.task.iter().for_each(AbortHandle::abort);
    }
}

/// A request that is routed again if it is dropped without an answer.
struct Answer<T>(SharedOutgoing, Option<Respond<T>>);

impl<T> Answer<T> {
    fn send(&mut self, result: Result<T, ApiError>) {
        if let Some(respond) = self.1.take() {
            respond(&mut **self.0.borrow_mut(), result);
        }
    }
}

impl<T> Drop for Answer<T> {
    fn drop(&mut self) {
        self.send(Err(ErrorCode::CLUSTER_NOT_LEADER.into()));
    }
}

impl Coordinator {
    pub(super) fn new(cx: &Rc<Context>) -> Self {
        let lists = Rc::new(Lists::new(Rc::clone(cx)));
        let own = Rc::clone(&lists);
        let upkeep =
            async move { futures::future::join(own.keep_current(), own.keep_swept()).map(drop).await };
        let claimant = Rc::new(Claimant::default());
        let (own, context) = (Rc::clone(&claimant), Rc::clone(cx));
        let claims = async move { own.run(&context).await };
        Self {
            cx: Rc::clone(cx),
            claimant,
            surveys: Rc::new(Surveys::new(Rc::clone(cx), Rc::clone(&lists))),
            lists,
            creations: Jobs::default(),
            restores: Jobs::default(),
            large_restore: Rc::default(),
            tasks: [upkeep.boxed_local(), claims.boxed_local()].into_iter().collect(),
        }
    }

    pub(super) fn poll(&mut self, task: &mut std::task::Context<'_>) {
        let now = self.cx.now().monotonic;
        self.creations.borrow_mut().retain(|_, job| now < job.expires);
        self.restores.borrow_mut().retain(|_, job| now < job.expires);
        while self.tasks.poll_next_unpin(task) == Poll::Ready(Some(())) {}
    }

    pub(super) fn problem(&self) -> Option<String> {
        self.lists.problem().or_else(|| self.claimant.problem())
    }

    pub(super) fn renew_claim(&self) {
        self.claimant.request_renewal();
    }

    /// Starts an update of the stream list if that is older than `time`. Returns whether an update is pending.
    pub(super) fn list_until(&self, time: i64) -> bool {
        let is_behind = self.lists.current_at().map_or(0, |at| at.0) < time && self.lists.problem().is_none();
        if is_behind {
            let lists = Rc::clone(&self.lists);
            self.tasks.push(async move { lists.update_now().await }.boxed_local());
        }
        is_behind
    }

    pub(super) fn receive(&self, report: BackupReport) {
        self.surveys.receive(report);
    }

    pub(super) fn handle(&self, request: BackupRequest) {
        match request {
            BackupRequest::Info(respond) => {
                self.claimant.request_check(&self.cx);
                let surveys = Rc::clone(&self.surveys);
                self.answer(respond, Ok(async move { surveys.info().await }));
            }
            BackupRequest::Create(request, respond) => self.answer(respond, self.create(request)),
            BackupRequest::Restore(request, respond) if request.cancel => {
                let job = self.restores.borrow_mut().remove(&request.id);
                let status = job.map(|job| job.work.status.borrow().clone()).unwrap_or_default();
                let status = Restored { state: State::Failed, message: "cancelled".to_owned(), ..status };
                self.answer(respond, Ok(std::future::ready(status)));
            }
            BackupRequest::Restore(request, respond) => self.answer(respond, self.restore(*request)),
        }
    }

    fn answer<T: 'static>(
        &self,
        respond: Respond<T>,
        result: Result<impl Future<Output = T> + 'static, String>,
    ) {
        let mut answer = Answer(Rc::clone(&self.cx.outgoing), Some(respond));
        match result {
            Ok(status) => self.tasks.push(status.map(move |status| answer.send(Ok(status))).boxed_local()),
            Err(description) => answer.send(Err(ApiError { description, ..ErrorCode::BAD_REQUEST.into() })),
        }
    }

    fn create(&self, request: Create) -> Result<impl Future<Output = Created> + use<>, String> {
        let (mut jobs, name) = (self.creations.borrow_mut(), request.name.clone());
        admit(&jobs, "backup name", &name)?;
        if request.keep_for.0 < 0 {
            return Err(format!("keep_for {} is negative", request.keep_for));
        }
        let job = jobs.entry(name.clone()).or_insert_with(|| {
            let mut job = Job::new(RefCell::default());
            let (cx, lists, surveys) =
                (Rc::clone(&self.cx), Rc::clone(&self.lists), Rc::clone(&self.surveys));
            let status = Rc::clone(&job.work);
            self.tasks.push(job.start(async move {
                Creation { cx: &cx, lists: &lists, surveys: &surveys, request: &request, status: &status }
                    .run()
                    .await;
            }));
            job
        });
        let (status, pause, jobs) = (Rc::clone(&job.work), self.renew(job), Rc::clone(&self.creations));
        Ok(pause.map(move |()| {
            let status: Created = status.borrow().clone();
            if status.state == State::Completed {
                jobs.borrow_mut().remove(&name);
            }
            status
        }))
    }

    fn restore(&self, request: Restore) -> Result<impl Future<Output = Restored> + use<>, String> {
        let (mut jobs, id) = (self.restores.borrow_mut(), request.id.clone());
        admit(&jobs, "restore id", &id)?;
        RestoreJob::validate(&request)?;
        if jobs.get(&id).is_some_and(|job| !job.work.matches(&request)) {
            return Err(format!(
                "restore {id:?} is in progress with other settings; cancel it or use another id"
            ));
        }
        let job = jobs.entry(id.clone()).or_insert_with(|| Job::new(RestoreJob::new(request)));
        let is_final = |state| matches!(state, State::Completed | State::Failed);
        if !job.is_running.get() && !is_final(job.work.status.borrow().state) {
            let (cx, large, work) =
                (Rc::clone(&self.cx), Rc::clone(&self.large_restore), Rc::clone(&job.work));
            self.tasks.push(job.start(async move { work.run(&cx, &large).await }));
        }
        let (work, is_running) = (Rc::clone(&job.work), Rc::clone(&job.is_running));
        let (pause, jobs) = (self.renew(job), Rc::clone(&self.restores));
        Ok(pause.map(move |()| {
            let mut status = work.status.borrow().clone();
            if is_running.get() {
                // A stream that it has waited for is being restored.
                (status.state, status.existing) = (State::Running, Vec::new());
            } else if is_final(status.state) {
                jobs.borrow_mut().remove(&id);
            }
            status
        }))
    }

    /// Renews the lease. The result waits briefly for the job's task to end.
    fn renew<T>(&self, job: &mut Job<T>) -> impl Future<Output = ()> + use<T> {
        job.expires = self.cx.now().monotonic + LEASE;
        let (cx, is_running) = (Rc::clone(&self.cx), Rc::clone(&job.is_running));
        async move {
            for _ in (0..ANSWER_POLLS).take_while(|_| is_running.get()) {
                cx.sleep(ANSWER_POLL).await;
            }
        }
    }
}

fn admit<T>(jobs: &BTreeMap<String, Job<T>>, what: &str, name: &str) -> Result<(), String> {
    if !is_valid_name(name) {
        Err(format!("{what} {name:.300?} must be 1 to {NAME_BYTES_MAX} letters, digits, '-', '_' or '.'"))
    } else if jobs.len() >= JOBS_MAX && !jobs.contains_key(name) {
        Err(format!("{what} {name:?} cannot start while {JOBS_MAX} others are in progress; try again later"))
    } else {
        Ok(())
    }
}
