//! The inputs of a simulation. All times are seconds.

use std::ops::Range;

use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::{Value, json};

/// A job that starts later than this is late.
pub(super) const DEADLINE: f64 = 30.0;

/// What each attempt of a job does.
#[derive(Clone, Copy, Debug)]
pub(super) struct Work {
    pub(super) seconds: f64,
    pub(super) fails: bool,
}

pub(super) const fn good(seconds: f64) -> Work {
    Work { seconds, fails: false }
}

pub(super) const fn poison(seconds: f64) -> Work {
    Work { seconds, fails: true }
}

/// How a worker gets its jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Client {
    /// A pull request for each free slot, like the Go client's `Next`.
    Fetch,
    /// A lasting pull request that keeps up to this many jobs in a buffer, like `Consume`.
    Prefetch(usize),
    /// A core subscription whose library reads everything into its own buffer.
    Buffering,
    /// A core subscription that reads only what it can start. The server buffers this many jobs and then disconnects it.
    Blocking(usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// One of three servers is down, and its clients reconnect.
    ServerDown,
    /// The consumer's info cannot be read, and its new leader counts from zero.
    LeaderChange,
    /// The operator keeps only the status.
    OperatorRestart,
    /// A worker loses its jobs and starts again.
    WorkerCrash,
    /// The pods are replaced, with a quarter more of them meanwhile.
    Rollout,
    /// The pods of a rollout stay Pending, as with a mistyped image.
    BadImage,
    /// Only this many pods can be scheduled.
    NodesFull(usize),
    /// The autoscaler holds the target at zero.
    Pause,
}

/// Draws a job's work when it first starts, from the time and the number of running jobs.
pub(super) type Draw = Box<dyn Fn(f64, f64, &mut StdRng) -> Work>;

pub(super) struct Scenario {
    /// The NatsAutoscaler's spec, with one source.
    pub(super) spec: Value,
    pub(super) seconds: f64,
    /// Random arrivals per second, by time.
    pub(super) rate: Box<dyn Fn(f64) -> f64>,
    pub(super) work: Draw,
    /// Further jobs that arrive together: time, number and work.
    pub(super) batches: Vec<(f64, usize, Work)>,
    pub(super) faults: Vec<(Range<f64>, Fault)>,
    pub(super) workers: Workers,
    pub(super) ack_wait: f64,
    pub(super) max_deliver: Option<u32>,
    pub(super) max_ack_pending: Option<usize>,
    /// False if the workers' dependency is the limit, or if the target is too high for the load.
    pub(super) must_keep_up: bool,
    /// The servers report the states and workers of jobs.
    pub(super) reports_jobs: bool,
    /// The source exists only while a worker is connected.
    pub(super) needs_worker: bool,
}

/// On SIGTERM, a worker takes no more jobs and finishes those that it holds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Workers {
    pub(super) client: Client,
    /// The jobs that one runs at once.
    pub(super) slots: usize,
    pub(super) start: f64,
    pub(super) grace: f64,
    pub(super) nak_delay: f64,
    /// Whether they call `InProgress`. Either way, only the jobs of a dead worker reach their ack wait.
    pub(super) report_progress: bool,
}

impl Scenario {
    /// A Deployment of up to ten workers like that of the work-queue guide, without any jobs.
    pub(super) fn new(source: Value) -> Self {
        Self {
            spec: json!({"scaleTargetRef": {"kind": "Deployment", "name": "w"}, "maxReplicas": 10,
                         "idleReplicas": 0, "cooldown": "20s", "sources": [source]}),
            seconds: 600.0,
            rate: Box::new(|_| 0.0),
            work: Box::new(|_, _, _| good(2.0)),
            batches: Vec::new(),
            faults: Vec::new(),
            workers: Workers {
                client: Client::Fetch,
                slots: 1,
                start: 5.0,
                grace: 30.0,
                nak_delay: 20.0,
                report_progress: true,
            },
            ack_wait: 30.0,
            max_deliver: None,
            max_ack_pending: None,
            must_keep_up: true,
            reports_jobs: true,
            needs_worker: false,
        }
    }

    pub(super) fn kind(&self) -> &str {
        self.spec["scaleTargetRef"]["kind"].as_str().unwrap()
    }

    pub(super) const fn is_core(&self) -> bool {
        matches!(self.workers.client, Client::Buffering | Client::Blocking(_))
    }
}

pub(super) fn consumer(measure: &str, target: Value) -> Value {
    json!({"consumer": {"stream": "S", "consumer": "c", measure: target}})
}

pub(super) fn start_within() -> Value {
    consumer("startWithin", json!("30s"))
}

pub(super) fn queue_group(measure: &str, target: Value) -> Value {
    json!({"queueGroup": {"subject": "a", "queue": "q", "activation": "NoResponders", measure: target}})
}

pub(super) fn exponential(mean: f64, random: &mut StdRng) -> f64 {
    -mean * (1.0 - random.random::<f64>()).ln()
}
