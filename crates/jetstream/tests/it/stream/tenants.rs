//! A work queue with the jobs `s.<tenant>.<id>` and the fair consumer `c`, as its clients use it.

use api::ApiError;
use api::jetstream::consumer::{ConsumerAction, ConsumerConfig};
use api::jetstream::health::ConsumerHealth;
use api::jetstream::job_requests::{Action, Page, Query};
use bytes::Bytes;
use jetstream::Request;
use jetstream::consumer::AckSubject;
use jetstream::effect::Effect;
use jetstream::request::{HealthDetail, JobRequest, Response};
use jetstream::stream::{Incoming, Input};
use serde_json::{Value, json};

use crate::stream::harness::Bench;

pub(crate) const SECOND: i64 = 1_000_000_000;
const WORKER: &[u8] = b"NATS/1.0\r\nMyelin-Worker: 7 10.0.0.1 resizer\r\n\r\n";

#[derive(Debug, Clone)]
pub(crate) struct Job {
    pub(crate) tenant: String,
    pub(crate) sequence: u64,
    pub(crate) reply: Bytes,
}

pub(crate) struct Tenants {
    pub(crate) bench: Bench,
    config: Value,
    published: u64,
}

pub(crate) fn jobs_in(effects: Vec<Effect>) -> Vec<Job> {
    let jobs = effects.into_iter().filter_map(|effect| {
        let Effect::Deliver(own) = effect else { return None };
        let tenant = str::from_utf8(&own.subject).unwrap().split('.').nth(1).unwrap().to_owned();
        Some(Job {
            tenant,
            sequence: AckSubject::parse(&own.reply)?.tokens?.stream_sequence,
            reply: own.reply,
        })
    });
    jobs.collect()
}

pub(crate) fn tenants_of(jobs: &[Job]) -> String {
    Vec::from_iter(jobs.iter().map(|job| &*job.tenant)).join(" ")
}

impl Tenants {
    pub(crate) fn new(settings: Value, jobs: &[(&str, usize)]) -> Self {
        Self::on(
            r#""retention":"workqueue","allow_atomic":true,"duplicate_window":60000000000"#,
            settings,
            jobs,
        )
    }

    pub(crate) fn on(stream: &str, settings: Value, jobs: &[(&str, usize)]) -> Self {
        let config = json!({"durable_name": "c", "ack_policy": "explicit", "fairness_key": "tokens:2", "ack_wait": 1000 * SECOND});
        let mut own = Self { bench: Bench::with(stream), config, published: 0 };
        own.configure(settings).unwrap();
        for (tenant, count) in jobs {
            assert_eq!(own.publish(tenant, *count), *count);
        }
        own
    }

    pub(crate) fn request(&mut self, request: Request) -> Result<Response, ApiError> {
        self.bench.request(request);
        let answer = |effect| if let Effect::Reply(_, answer) = effect { Some(answer) } else { None };
        self.bench.settle().into_iter().find_map(answer).unwrap()
    }

    /// Changes these settings of the consumer.
    pub(crate) fn configure(&mut self, settings: Value) -> Result<(), ApiError> {
        let update = self.update(settings);
        self.request(update).map(drop)
    }

    /// The request that adds these settings to the consumer's configuration. An empty option is removed.
    pub(crate) fn update(&mut self, settings: Value) -> Request {
        let present = serde_json::from_value(self.config.clone()).unwrap();
        self.config
            .as_object_mut()
            .unwrap()
            .extend(serde_json::from_value::<serde_json::Map<_, _>>(settings).unwrap());
        let config: ConsumerConfig = serde_json::from_value(self.config.clone()).unwrap();
        let config = Box::new(config.removing_omitted(&present));
        Request::CreateConsumer { config, action: ConsumerAction::default(), pedantic: false, if_new: None }
    }

    /// Publishes within the current turn.
    pub(crate) fn send(&mut self, tenant: &str, headers: Bytes) {
        self.published += 1;
        self.bench.publish(&format!("s.{tenant}.{}", self.published), headers, Bytes::new(), Some("ack"));
    }

    /// The answers to the publishes so far.
    pub(crate) fn acks(&mut self) -> Vec<Value> {
        let ack = |effect| match effect {
            Effect::Send(own) if own.subject == "ack" => serde_json::from_slice(&own.payload).ok(),
            _ => None,
        };
        self.bench.settle().into_iter().filter_map(ack).collect()
    }

    /// Publishes in one turn, and returns how many the stream has stored.
    pub(crate) fn publish(&mut self, tenant: &str, count: usize) -> usize {
        (0..count).for_each(|_| self.send(tenant, Bytes::new()));
        self.acks().iter().filter(|ack| ack["error"].is_null()).count()
    }

    /// Without a reply subject, it says that the worker has left.
    pub(crate) fn pull(&mut self, reply: Option<&'static str>, body: &str) -> Vec<Job> {
        self.bench.world.interest.insert(b"inbox".into());
        let reply = reply.map(Bytes::from);
        let pull =
            Incoming { subject: b"", reply: reply.as_ref(), headers: WORKER, payload: body.as_bytes() };
        self.bench.stream.step(&mut self.bench.world, &mut self.bench.effects, Input::Pull("c", pull));
        jobs_in(self.bench.settle())
    }

    pub(crate) fn fetch(&mut self, count: usize) -> Vec<Job> {
        let jobs = self.pull(Some("inbox"), &format!(r#"{{"batch":{count},"no_wait":true}}"#));
        // A pull that a limit holds up would take later jobs.
        self.bench.world.interest.remove(&b"inbox"[..]);
        jobs
    }

    pub(crate) fn answer(&mut self, jobs: &[Job], body: &str) {
        jobs.iter().for_each(|job| self.bench.ack(&job.reply, None, body.as_bytes()));
        self.bench.settle();
    }

    pub(crate) fn health(&mut self) -> ConsumerHealth {
        let info = Box::new(Request::ConsumerInfo { consumer: "c".into() });
        let Ok(Response::Consumer(info)) = self.request(Request::WithHealth(info, HealthDetail::Own)) else {
            panic!("no consumer info");
        };
        *info.health.unwrap()
    }

    pub(crate) fn job_request(action: Action, key: Option<&str>, body: &Value) -> Result<Request, String> {
        let query = Query::parse(action, key.is_some(), body.to_string().as_bytes())?;
        Ok(Request::Jobs(JobRequest { consumer: "c".into(), action, key: key.map(Box::from), query }.into()))
    }

    /// The error is its code and text.
    pub(crate) fn try_ask(
        &mut self,
        action: Action,
        key: Option<&str>,
        body: &Value,
    ) -> Result<Page, (u16, String)> {
        match self.request(Self::job_request(action, key, body).map_err(|text| (0, text))?) {
            Ok(Response::Jobs(page)) => Ok(*page),
            Ok(other) => panic!("{other:?}"),
            Err(error) => Err((error.err_code, error.description)),
        }
    }

    pub(crate) fn ask(&mut self, action: Action, key: Option<&str>, body: &Value) -> Page {
        self.try_ask(action, key, body).unwrap()
    }

    /// All pages of a request.
    pub(crate) fn pages(&mut self, action: Action, key: Option<&str>, mut body: Value) -> Vec<Page> {
        let mut pages = vec![self.ask(action, key, &body)];
        while let Some(next) = pages.last().unwrap().next.clone() {
            body["start"] = next.into();
            pages.push(self.ask(action, key, &body));
        }
        pages
    }
}
