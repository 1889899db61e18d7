//! A bucket on a real S3 server, for a NatsCluster's `spec.backup`.

use serde_json::{Value, json};
use testkit::certs::Authority;
use testkit::s3::{ACCESS_KEY_ID, BUCKET, S3, SECRET_ACCESS_KEY};

use super::world::World;

pub(crate) struct Bucket(S3);

impl Bucket {
    /// `None` if MinIO is not installed, which reports the test as skipped.
    pub(crate) async fn start() -> Option<Self> {
        S3::start().await.map(Self)
    }

    /// Restarts the server with TLS, and returns the certificate of its private CA.
    pub(crate) fn require_tls(&mut self) -> String {
        let authority = Authority::new("S3 CA");
        self.0.restart_with_tls(&authority.server("s3"));
        authority.pem().to_owned()
    }

    /// The value of `spec.backup`.
    pub(crate) fn spec(&self) -> Value {
        json!({
            "url": format!("s3://{BUCKET}/nats"), "endpoint": self.0.endpoint(),
            "credentials": { "secretName": "s3" }, "interval": "10s",
        })
    }

    /// Creates the Secret that [`Self::spec`] names.
    pub(crate) async fn create_secret(&self, world: &World) {
        world
            .secret("s3", &[("ACCESS_KEY_ID", ACCESS_KEY_ID), ("SECRET_ACCESS_KEY", SECRET_ACCESS_KEY)])
            .await;
    }
}
