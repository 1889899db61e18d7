//! The controllers' client.

use std::time::Duration;

use kube::client::retry::RetryPolicy;
use kube::{Client, Config};
use tower::retry::Retry;

/// How long a response may take to begin. The API server ends a write after 34 s, but a connection to one that has lost
/// power stays silent.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(40);

/// A client that repeats a throttled or unavailable request three times. The library's own policy goes on for minutes,
/// during which a reconcile would report nothing and act on old observations.
///
/// # Errors
/// If the configuration is invalid.
pub fn connect(config: Config) -> kube::Result<Client> {
    with_timeout(config, RESPONSE_TIMEOUT)
}

fn with_timeout(mut config: Config, timeout: Duration) -> kube::Result<Client> {
    config.default_retry = false;
    let namespace = config.default_namespace.clone();
    let once = Client::try_from(config)?;
    let send = tower::service_fn(move |request: hyper::Request<_>| {
        let (once, method, uri) = (once.clone(), request.method().clone(), request.uri().clone());
        async move {
            let silent =
                |_| format!("the API server did not answer {method} {} within {timeout:?}", uri.path());
            let response = tokio::time::timeout(timeout, once.send(request)).await.map_err(silent)?;
            response.map_err(tower::BoxError::from)
        }
    });
    Ok(Client::new(Retry::new(RetryPolicy::default(), send), namespace))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_request_without_an_answer_fails_with_its_path() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let client = with_timeout(Config::new(url.parse().unwrap()), Duration::from_millis(50)).unwrap();
        let error = client.list_api_groups().await.unwrap_err().to_string();
        assert!(error.ends_with("did not answer GET /apis within 50ms"), "{error}");
    }

    #[tokio::test]
    async fn a_request_that_stays_throttled_fails_after_four_attempts() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let client = connect(Config::new(url.parse().unwrap())).unwrap();
        // A fifth attempt would find the port closed.
        let throttle = async move {
            for _ in 0..4 {
                let mut lines = BufReader::new(listener.accept().await.unwrap().0).lines();
                while !lines.next_line().await.unwrap().unwrap().is_empty() {}
                let answer =
                    b"HTTP/1.1 429 Too Many Requests\r\nConnection: close\r\nContent-Length: 0\r\n\r\n";
                lines.get_mut().write_all(answer).await.unwrap();
            }
        };
        let (result, ()) = tokio::join!(client.list_api_groups(), throttle);
        assert!(matches!(&result, Err(kube::Error::Api(status)) if status.code == 429), "{result:?}");
    }
}
