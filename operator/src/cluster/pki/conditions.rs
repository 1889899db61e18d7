//! The status of the certificates, and `CertificatesValid`. Pure.

use crd::conditions::{ConditionType, Finding, Reason, finding};
use crd::nats_cluster::status as report;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;

use crate::cluster::observed::Observed;
use crate::objects::secrets::text;
use crate::x509;

/// Each listener's certificate with its expiry.
#[must_use]
pub fn certificates(observed: &Observed<'_>) -> Vec<report::Certificate> {
    observed
        .live
        .certificates
        .iter()
        .map(|(files, secret)| {
            let pem = secret.as_ref().and_then(|secret| text(secret, &files.cert_key));
            let reading = pem.and_then(|pem| x509::read(&pem).ok());
            report::Certificate {
                listener: files.listener.to_owned(),
                secret: files.secret.clone(),
                not_before: reading.as_ref().map(|reading| Time(reading.not_before)),
                not_after: reading.map(|reading| Time(reading.not_after)),
            }
        })
        .collect()
}

/// `CertificatesValid`, from the worst certificate.
#[must_use]
pub fn certificates_valid(certificates: &[report::Certificate], now: Timestamp) -> Finding {
    let mut condition =
        finding(ConditionType::CertificatesValid, true, Reason::Valid, "all certificates are valid");
    if certificates.is_empty() {
        condition.message = "no certificates are in use".to_owned();
    }
    for certificate in certificates {
        let what = format!("the {} certificate in Secret `{}`", certificate.listener, certificate.secret);
        match &certificate.not_after {
            None => {
                return finding(
                    ConditionType::CertificatesValid,
                    false,
                    Reason::Missing,
                    format!("{what} cannot be read"),
                );
            }
            Some(not_after) if not_after.0 <= now => {
                return finding(
                    ConditionType::CertificatesValid,
                    false,
                    Reason::Expired,
                    format!("{what} expired at {}", not_after.0),
                );
            }
            Some(not_after) if is_renewal_overdue(certificate.not_before.as_ref(), not_after.0, now) => {
                condition = finding(
                    ConditionType::CertificatesValid,
                    false,
                    Reason::ExpiringSoon,
                    format!("{what} expires at {}", not_after.0),
                );
            }
            Some(_) => {}
        }
    }
    condition
}

/// cert-manager renews a certificate when a third of its lifetime is left, so a short-lived one has until a quarter.
fn is_renewal_overdue(not_before: Option<&Time>, not_after: Timestamp, now: Timestamp) -> bool {
    x509::ends_soon(not_after, now)
        && not_before
            .is_none_or(|start| not_after.duration_since(now) < not_after.duration_since(start.0) / 4)
}

#[cfg(test)]
mod tests {
    use k8s_openapi::jiff::SignedDuration;

    use super::*;

    #[test]
    fn a_short_lived_certificate_gets_a_warning_only_after_its_renewal_was_due() {
        let hour = |number| Timestamp::UNIX_EPOCH + SignedDuration::from_hours(number);
        let is_overdue = |end, now| is_renewal_overdue(Some(&Time(hour(0))), hour(end), hour(now));
        assert!(!is_overdue(24, 17) && is_overdue(24, 19));
        assert!(!is_overdue(365 * 24, 334 * 24) && is_overdue(365 * 24, 336 * 24));
    }

    #[test]
    fn the_worst_certificate_gives_the_reason() {
        let now = Timestamp::UNIX_EPOCH;
        let reason = |days: &[i64]| {
            let certificates: Vec<report::Certificate> = days
                .iter()
                .map(|days| report::Certificate {
                    not_after: Some(Time(now + SignedDuration::from_hours(24 * days))),
                    ..report::Certificate::default()
                })
                .collect();
            certificates_valid(&certificates, now).reason
        };
        assert_eq!(reason(&[]), Reason::Valid);
        assert_eq!(reason(&[40]), Reason::Valid);
        assert_eq!(reason(&[40, 20]), Reason::ExpiringSoon);
        assert_eq!(reason(&[20, -1]), Reason::Expired);
    }
}
