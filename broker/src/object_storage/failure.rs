//! Turns S3's answers into errors with a remedy.
//!
//! Error documents can repeat the access key id, the session token and the signed request. Only the status, the error
//! code and the bucket's region are taken from them.

use backup::BucketError;
use bytes::Bytes;
use hyper::{Response, StatusCode};

use crate::transport::http_client::HttpError;
use crate::transport::tls::TlsError;

const WORD_BYTES_MAX: usize = 64;
const NO_SUCH_KEY: &str = "NoSuchKey";

/// Why one HTTP request has failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Failure {
    /// The bucket exists, but not the object.
    #[error("the server answered {NO_SUCH_KEY}; check that the endpoint does not include the bucket")]
    NoSuchKey,
    /// A policy or a KMS key forbids the request. That may concern only its object.
    #[error("{0}")]
    Denied(String),
    #[error(transparent)]
    Bucket(#[from] BucketError),
}

impl Failure {
    /// A request to `host` got no answer.
    pub(super) fn of_transport(host: &str, error: &HttpError) -> Self {
        let refused = |remedy: &str| BucketError::Refused(format!("{host}: {error}; {remedy}")).into();
        match error {
            HttpError::Tls(TlsError::Handshake(rustls::Error::InvalidMessage(_))) => {
                refused("use an http:// endpoint if the server has no TLS")
            }
            HttpError::Tls(TlsError::Io(_) | TlsError::Eof | TlsError::Timeout) => {
                unreachable_host(host, error)
            }
            HttpError::Tls(_) => {
                refused("check the endpoint's name, and set ca_file to the CA of the server's certificate")
            }
            HttpError::Url | HttpError::Header | HttpError::ProxyUrl(_) | HttpError::TooLarge(_) => {
                refused("check the endpoint")
            }
            _ => unreachable_host(host, error),
        }
    }

    /// The failure in an answer from `host`, if it has one. `is_document` is false if a successful body is an object.
    pub(super) fn of_response(host: &str, response: &Response<Bytes>, is_document: bool) -> Option<Self> {
        let status = response.status();
        if status.is_success() && !is_document {
            return None;
        }
        let body = String::from_utf8_lossy(response.body());
        // A bulk delete reports its failures with the status 200.
        let code = words(&body, "Code").min_by_key(|code| *code == NO_SUCH_KEY);
        if status.is_success() && code.is_none() {
            return None;
        } else if code == Some(NO_SUCH_KEY) {
            return Some(Self::NoSuchKey);
        } else if code == Some("InvalidObjectState") {
            return Some(BucketError::Archived.into());
        }
        let answer =
            format!("{host} answered {} {}", status.as_u16(), code.unwrap_or("without an S3 error code"));
        let header = response.headers().get("x-amz-bucket-region").and_then(|value| value.to_str().ok());
        let region = header.filter(|name| is_word(name)).or_else(|| words(&body, "Region").next());
        let code = code.unwrap_or_default();
        let Some(remedy) = remedy(status, code, region) else {
            return Some(BucketError::Unavailable(answer).into());
        };
        let text = format!("{answer}; {remedy}");
        Some(match code {
            // Whatever issued the token normally renews it.
            "ExpiredToken" | "ExpiredTokenException" | "TokenRefreshRequired" => {
                BucketError::Unavailable(text).into()
            }
            _ if code == "AccessDenied" || code.starts_with("KMS.") => Self::Denied(text),
            _ => BucketError::Refused(text).into(),
        })
    }

    /// The failure in a successful answer to a listing. Taking it for a complete one would hide objects.
    pub(super) fn of_listing(host: &str, body: &[u8]) -> Option<Self> {
        let body = String::from_utf8_lossy(body);
        let is_cut = words(&body, "IsTruncated").any(|value| value == "true")
            && elements(&body, "NextContinuationToken").all(str::is_empty);
        (is_cut || !body.contains("ListBucketResult")).then(|| {
            let text = format!("{host} does not answer ListObjectsV2; set endpoint to the server's S3 port");
            BucketError::Refused(text).into()
        })
    }
}

fn unreachable_host(host: &str, error: &HttpError) -> Failure {
    BucketError::Unavailable(format!("{host}: {error}; check the endpoint and the network")).into()
}

/// `None` if there is nothing to do but repeat the request.
fn remedy(status: StatusCode, code: &str, region: Option<&str>) -> Option<String> {
    let remedy = match (code, status.as_u16()) {
        ("QuotaExceeded" | "XMinioAdminBucketQuotaExceeded", _) | (_, 507) => {
            "the bucket is full, so enlarge it or shorten the retention"
        }
        ("SlowDown" | "Throttling" | "RequestTimeout" | "InternalError" | "ServiceUnavailable", _)
        | ("OperationAborted" | "IncompleteBody" | "IDPCommunicationError", _)
        | ("KMS.ThrottlingException" | "KMS.KMSInternalException" | "KMS.DependencyTimeoutException", _)
        | (_, 408 | 429 | 500 | 502..) => return None,
        _ if code.starts_with("KMS.") => {
            "enable the KMS key, and allow kms:GenerateDataKey and kms:Decrypt with it"
        }
        ("InvalidAccessKeyId", _) => "the server does not know the access key id, so check the credentials",
        ("SignatureDoesNotMatch", _) => "the secret access key is wrong, so check the credentials",
        ("ExpiredToken" | "InvalidToken" | "InvalidTokenId" | "TokenRefreshRequired", _) => {
            "renew the session token, and reload"
        }
        ("InvalidIdentityToken" | "ExpiredTokenException" | "IDPRejectedClaim", _) => {
            "check the web identity token, and that the role trusts its issuer"
        }
        ("RequestTimeTooSkewed", _) => "correct the clock of this machine or of the S3 server",
        ("NoSuchBucket" | "InvalidBucketName", _) => {
            "create the bucket, or correct its name in the backup url"
        }
        ("AuthorizationHeaderMalformed" | "InvalidRegion" | "IllegalLocationConstraintException", _)
        | (_, 300..=399) => {
            return Some(region.map_or_else(
                || "check the region and the endpoint".to_owned(),
                |region| format!("set region to {region:?}"),
            ));
        }
        ("SecondLevelDomainForbidden" | "PathStyleDomainForbidden", _) => "set virtual_hosted",
        ("AccessDenied", _) | (_, 401 | 403) => {
            "check the credentials, and allow them s3:ListBucket, s3:GetObject, s3:PutObject and s3:DeleteObject; \
             an encrypted bucket may also need kms:GenerateDataKey, kms:Decrypt and server_side_encryption"
        }
        ("", _) => {
            "check that the endpoint is an S3 server, its choice of http or https, and any identity token"
        }
        _ => "look that code up in the server's documentation",
    };
    Some(remedy.to_owned())
}

/// The texts of the XML elements with this name.
pub(super) fn elements<'a>(document: &'a str, name: &str) -> impl Iterator<Item = &'a str> {
    let start = format!("<{name}>");
    let mut rest = document;
    std::iter::from_fn(move || {
        let text;
        (text, rest) = rest.split_once(&start)?.1.split_once('<')?;
        Some(text.trim())
    })
}

/// Those of them that are safe to show.
fn words<'a>(document: &'a str, name: &str) -> impl Iterator<Item = &'a str> {
    elements(document, name).filter(|text| is_word(text))
}

fn is_word(text: &str) -> bool {
    (1..=WORD_BYTES_MAX).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-.".contains(&byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure(status: u16, body: &str) -> Option<Failure> {
        let response = Response::builder().status(status).body(body.to_owned().into()).unwrap();
        Failure::of_response("s3", &response, true)
    }

    fn document(code: &str) -> String {
        format!(
            "<?xml version=\"1.0\"?>\n<Error><Code>{code}</Code><Message>AKIDECHO\nis wrong</Message>\
             <AWSAccessKeyId>AKIDECHO</AWSAccessKeyId><Region>eu-west-1</Region></Error>"
        )
    }

    #[test]
    fn refusals_have_a_remedy_and_repeat_nothing_of_the_request() {
        for (status, code, remedy) in [
            (403, "InvalidAccessKeyId", "does not know the access key id"),
            (403, "SignatureDoesNotMatch", "secret access key is wrong"),
            (403, "AccessDenied", "s3:PutObject"),
            (403, "SecondLevelDomainForbidden", "set virtual_hosted"),
            (403, "RequestTimeTooSkewed", "correct the clock"),
            (400, "InvalidToken", "renew the session token"),
            (400, "KMS.DisabledException", "enable the KMS key"),
            (400, "AuthorizationHeaderMalformed", "set region to \"eu-west-1\""),
            (301, "PermanentRedirect", "set region to \"eu-west-1\""),
            (507, "XMinioStorageFull", "the bucket is full"),
            (400, "XMinioAdminBucketQuotaExceeded", "the bucket is full"),
            (403, "QuotaExceeded", "the bucket is full"),
            (404, "NoSuchBucket", "create the bucket"),
            (404, "", "endpoint is an S3 server"),
            (400, "key AKIDECHO", "endpoint is an S3 server"),
            (501, "NotImplemented", "501 NotImplemented; look that code up"),
        ] {
            let Some(Failure::Bucket(BucketError::Refused(text)) | Failure::Denied(text)) =
                failure(status, &document(code))
            else {
                panic!("{code} is not refused")
            };
            assert!(text.contains(remedy) && !text.contains("AKIDECHO") && !text.contains('\n'), "{text}");
        }
    }

    #[test]
    fn throttling_server_errors_and_expired_tokens_may_pass() {
        for (status, code) in [
            (503, "SlowDown"),
            (400, "RequestTimeout"),
            (200, "InternalError"),
            (502, ""),
            (429, ""),
            (400, "ExpiredToken"),
            (400, "KMS.ThrottlingException"),
        ] {
            let failure = failure(status, &document(code));
            assert!(matches!(failure, Some(Failure::Bucket(BucketError::Unavailable(_)))), "{failure:?}");
        }
    }

    #[test]
    fn a_bulk_delete_fails_by_its_worst_entry() {
        let result = |codes: &[&str]| {
            let errors: Vec<_> =
                codes.iter().map(|code| format!("<Error><Code>{code}</Code></Error>")).collect();
            failure(
                200,
                &format!("<DeleteResult><Deleted><Key>a</Key></Deleted>{}</DeleteResult>", errors.concat()),
            )
        };
        assert_eq!(result(&[]), None);
        assert_eq!(result(&["NoSuchKey"]), Some(Failure::NoSuchKey));
        assert!(result(&["NoSuchKey", "AccessDenied"]).unwrap().to_string().contains("s3:DeleteObject"));
    }

    #[test]
    fn a_web_page_or_a_listing_that_cannot_be_continued_is_no_listing() {
        let is_refused = |body: &str| Failure::of_listing("s3", body.as_bytes()).is_some();
        let page = |rest: &str| format!("<ListBucketResult><IsTruncated>{rest}</ListBucketResult>");
        assert!(is_refused("<html></html>") && is_refused(&page("true</IsTruncated>")));
        assert!(!is_refused(&page("false</IsTruncated>")));
        assert!(!is_refused(&page("true</IsTruncated><NextContinuationToken>a/=</NextContinuationToken>")));
    }
}
