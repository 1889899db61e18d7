//! The operator's Prometheus metrics.

use std::collections::HashMap;
use std::time::Instant;

use crd::jetstream::status::Retained;
use k8s_openapi::jiff::Timestamp;
use prometheus::core::Collector;
use prometheus::{
    Encoder, GaugeVec, HistogramOpts, HistogramVec, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry,
    TextEncoder,
};

/// Prefix of every name.
const PREFIX: &str = "natsop";

/// All metrics of one process.
#[derive(Clone)]
pub struct Metrics {
    build: IntGaugeVec,
    registry: Registry,
    /// Passes by result.
    pub reconciles: IntCounterVec,
    /// Seconds that a reconcile took.
    pub reconcile_seconds: HistogramVec,
    /// When the last reconcile without error ended.
    pub last_success: GaugeVec,
    /// 1 for a cluster that is ready.
    pub ready: IntGaugeVec,
    /// The messages of each stream or consumer whose resource was deleted.
    retained: IntGaugeVec,
    /// Seconds that a request to a server took.
    pub request_seconds: HistogramVec,
    /// Requests to servers that failed.
    pub request_errors: IntCounterVec,
    /// Drift that was detected on a server.
    pub drift: IntCounterVec,
    /// Connections that streams, consumers and buckets share.
    pub connections: IntGauge,
    /// Reloads by result.
    pub reloads: IntCounterVec,
    /// Seconds until a certificate expires.
    pub certificate_seconds: GaugeVec,
    /// Seconds for which a certificate was issued.
    pub certificate_lifetime: GaugeVec,
    /// Seconds since a rollout began.
    pub rollout_seconds: GaugeVec,
    /// Metrics of autoscalers.
    pub autoscaling: Autoscaling,
    /// 1 while this process holds the lease.
    pub leader: IntGauge,
}

/// Metrics of autoscalers.
#[derive(Clone)]
pub struct Autoscaling {
    /// The current replicas of each target.
    pub current: IntGaugeVec,
    /// The desired replicas of each target.
    pub desired: IntGaugeVec,
    /// The value of each source.
    pub value: IntGaugeVec,
    /// Decisions by direction.
    pub decisions: IntCounterVec,
}

impl Autoscaling {
    fn new() -> Result<Self, prometheus::Error> {
        let object = &["namespace", "name"];
        Ok(Self {
            current: IntGaugeVec::new(
                Opts::new("autoscaler_current", "Current replicas of the scaled workload"),
                object,
            )?,
            desired: IntGaugeVec::new(
                Opts::new("autoscaler_desired", "Desired replicas of the scaled workload"),
                object,
            )?,
            value: IntGaugeVec::new(
                Opts::new("autoscaler_metric_value", "Latest metric value of an autoscaler source"),
                &["namespace", "name", "source"],
            )?,
            decisions: IntCounterVec::new(
                Opts::new("autoscaler_decisions_total", "Scaling decisions by direction"),
                &["direction"],
            )?,
        })
    }

    /// Removes the series of a deleted autoscaler. Missing series are ignored.
    pub fn forget<'a>(&self, namespace: &str, name: &str, sources: impl Iterator<Item = &'a str>) {
        let _ = self.current.remove_label_values(&[namespace, name]);
        let _ = self.desired.remove_label_values(&[namespace, name]);
        for source in sources {
            let _ = self.value.remove_label_values(&[namespace, name, source]);
        }
    }
}

fn counters(name: &str, help: &str, labels: &[&str]) -> Result<IntCounterVec, prometheus::Error> {
    IntCounterVec::new(Opts::new(name, help), labels)
}

impl Metrics {
    /// Registers every metric.
    ///
    /// # Errors
    /// When two metrics have one name.
    pub fn new() -> Result<Self, prometheus::Error> {
        let registry = Registry::new_custom(Some(PREFIX.to_owned()), None)?;
        let cluster = &["namespace", "name"];
        let listener = &["namespace", "name", "listener"];
        let build = IntGaugeVec::new(Opts::new("build_info", "Version of the operator"), &["version"])?;
        let metrics = Self {
            reconciles: IntCounterVec::new(
                Opts::new("reconcile_total", "Reconciles by controller and result"),
                &["controller", "result"],
            )?,
            reconcile_seconds: HistogramVec::new(
                HistogramOpts::new("reconcile_duration_seconds", "Duration of a reconcile"),
                &["controller"],
            )?,
            last_success: GaugeVec::new(
                Opts::new("reconcile_last_success_timestamp", "Unix time of the last successful reconcile"),
                &["controller"],
            )?,
            ready: IntGaugeVec::new(
                Opts::new("object_ready", "1 if the resource is Ready"),
                &["kind", "namespace", "name"],
            )?,
            retained: IntGaugeVec::new(
                Opts::new("retained_messages", "Messages of a stream or consumer whose resource was deleted"),
                &["kind", "namespace", "name", "account", "stream", "consumer"],
            )?,
            request_seconds: HistogramVec::new(
                HistogramOpts::new("nats_request_duration_seconds", "Duration of NATS requests"),
                &["op"],
            )?,
            request_errors: IntCounterVec::new(
                Opts::new("nats_request_errors_total", "Failed NATS requests"),
                &["op"],
            )?,
            drift: counters("object_drift_total", "Drift detected on servers", &["kind", "result"])?,
            connections: IntGauge::new("nats_connections", "NATS connections for JetStream resources")?,
            reloads: counters("config_reload_total", "Server reloads", &["namespace", "name", "result"])?,
            certificate_seconds: GaugeVec::new(
                Opts::new("certificate_expiry_seconds", "Time until a certificate expires"),
                listener,
            )?,
            certificate_lifetime: GaugeVec::new(
                Opts::new("certificate_lifetime_seconds", "Time for which a certificate was issued"),
                listener,
            )?,
            rollout_seconds: GaugeVec::new(
                Opts::new("rollout_waiting_seconds", "Time since a rollout began"),
                cluster,
            )?,
            autoscaling: Autoscaling::new()?,
            leader: IntGauge::new("leader", "1 while this process holds the lease")?,
            build,
            registry,
        };
        for collector in metrics.collectors() {
            metrics.registry.register(collector)?;
        }
        metrics.build.with_label_values(&[env!("CARGO_PKG_VERSION")]).set(1);
        Ok(metrics)
    }

    /// Every metric of the operator.
    #[must_use]
    pub fn collectors(&self) -> Vec<Box<dyn Collector>> {
        vec![
            Box::new(self.reconciles.clone()),
            Box::new(self.reconcile_seconds.clone()),
            Box::new(self.last_success.clone()),
            Box::new(self.ready.clone()),
            Box::new(self.retained.clone()),
            Box::new(self.request_seconds.clone()),
            Box::new(self.request_errors.clone()),
            Box::new(self.drift.clone()),
            Box::new(self.connections.clone()),
            Box::new(self.reloads.clone()),
            Box::new(self.certificate_seconds.clone()),
            Box::new(self.certificate_lifetime.clone()),
            Box::new(self.rollout_seconds.clone()),
            Box::new(self.autoscaling.current.clone()),
            Box::new(self.autoscaling.desired.clone()),
            Box::new(self.autoscaling.value.clone()),
            Box::new(self.autoscaling.decisions.clone()),
            Box::new(self.leader.clone()),
            Box::new(self.build.clone()),
        ]
    }

    /// Records the result and duration of a reconcile.
    pub fn record_reconcile(&self, controller: &str, started: Instant, is_ok: bool) {
        let word = if is_ok { "success" } else { "error" };
        self.reconciles.with_label_values(&[controller, word]).inc();
        self.reconcile_seconds.with_label_values(&[controller]).observe(started.elapsed().as_secs_f64());
        if is_ok {
            #[expect(
                clippy::cast_precision_loss,
                reason = "seconds since 1970 fit a double for millions of years"
            )]
            let now = Timestamp::now().as_second() as f64;
            self.last_success.with_label_values(&[controller]).set(now);
        }
    }

    /// Replaces the series of the retained data that one resource reports.
    pub fn set_retained(&self, [kind, namespace, name]: [&str; 3], all: &[Retained]) {
        let owner = [("kind", kind), ("namespace", namespace), ("name", name)];
        for series in self.retained.collect().iter().flat_map(|family| family.get_metric()) {
            let labels: HashMap<_, _> = series.get_label().iter().map(|it| (it.name(), it.value())).collect();
            if owner.iter().all(|(label, value)| labels.get(label) == Some(value)) {
                let _ = self.retained.remove(&labels);
            }
        }
        for it in all {
            let labels = [kind, namespace, name, &it.account, &it.stream, &it.consumer];
            self.retained.with_label_values(&labels).set(it.messages);
        }
    }

    /// Everything as Prometheus text.
    ///
    /// # Errors
    /// When a metric cannot be written.
    pub fn text(&self) -> Result<Vec<u8>, prometheus::Error> {
        let mut text = Vec::new();
        TextEncoder::new().encode(&self.registry.gather(), &mut text)?;
        Ok(text)
    }

    /// Removes the series of a deleted cluster. Missing series are ignored.
    pub fn forget(&self, namespace: &str, name: &str) {
        let _ = self.ready.remove_label_values(&["NatsCluster", namespace, name]);
        self.set_retained(["NatsCluster", namespace, name], &[]);
        let _ = self.rollout_seconds.remove_label_values(&[namespace, name]);
        for listener in crate::objects::files::LISTENERS {
            let _ = self.certificate_lifetime.remove_label_values(&[namespace, name, listener]);
            let _ = self.certificate_seconds.remove_label_values(&[namespace, name, listener]);
        }
        for result in ["applied", "refused", "failed"] {
            let _ = self.reloads.remove_label_values(&[namespace, name, result]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_come_and_go_with_their_cluster() {
        let metrics = Metrics::new().unwrap();
        metrics.ready.with_label_values(&["NatsCluster", "ns", "demo"]).set(1);
        let text = || String::from_utf8(metrics.text().unwrap()).unwrap();
        assert!(
            text().contains("natsop_object_ready{kind=\"NatsCluster\",name=\"demo\",namespace=\"ns\"} 1")
        );
        assert!(text().contains("natsop_build_info"));
        metrics.forget("ns", "demo");
        assert!(!text().contains("demo"));
    }
}
