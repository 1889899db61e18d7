//! The HTTP side of monitoring: connections with bounds on number, time and size.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{ACCESS_CONTROL_ALLOW_ORIGIN, CONTENT_TYPE, HeaderValue, LOCATION, ORIGIN};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode, Uri};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::escape::Escaped;
use super::pages::{self, Page};
use crate::base::descriptors::Listener;
use crate::base::gate::{CLIENT_TIMEOUT, Gate};
use crate::http::HttpService;
use crate::transport::address;
use crate::transport::stream::Socket;

/// Connections at one time; more are closed at once.
const CONNECTIONS_MAX: usize = 1000;
/// Documents built concurrently. Further requests wait.
const PAGES_MAX: usize = 4;
/// The longest such wait. A client that has left looks like one that has only closed its sending side.
const QUEUE_TIME: Duration = Duration::from_secs(10);
/// Time for the head of a request, and between two requests.
const HEAD_TIME: Duration = Duration::from_secs(30);
/// Bytes of a request's head, and of what is read ahead.
const HEAD_BYTES_MAX: usize = 16 * 1024;
/// Life of a connection, so that a client that does not read its answers does not stay forever.
const CONNECTION_LIFE: Duration = Duration::from_secs(600);
/// Time for the answer that is under way when that life ends.
const FAREWELL: Duration = Duration::from_secs(10);

/// Accepts connections until the task is aborted.
pub(super) async fn accept(service: Arc<HttpService>, listener: TcpListener, with_tls: bool) {
    let connections = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let makers = Gate::new(PAGES_MAX);
    loop {
        let (stream, _) = address::accept(&listener, Listener::Monitoring).await;
        let Ok(permit) = Arc::clone(&connections).try_acquire_owned() else { continue };
        let (service, makers) = (Arc::clone(&service), makers.clone());
        tokio::spawn(async move {
            serve(service, stream, makers, with_tls).await;
            drop(permit);
        });
    }
}

async fn serve(service: Arc<HttpService>, stream: TcpStream, makers: Gate, with_tls: bool) {
    if !with_tls {
        return connection(service, stream, makers).await;
    }
    let acceptor = service.tls.load_full();
    let Some(acceptor) = acceptor.as_ref().as_ref().filter(|acceptor| acceptor.admit()) else { return };
    match acceptor.accept(Socket::new(stream)).await {
        Ok((stream, _)) => connection(service, stream, makers).await,
        Err(e) => tracing::debug!("monitoring TLS handshake error: {e}"),
    }
}

async fn connection(service: Arc<HttpService>, stream: impl AsyncRead + AsyncWrite, makers: Gate) {
    let (input, output) = tokio::io::split(stream);
    let io = TokioIo::new(tokio::io::join(Escaped::new(input), output));
    let service = service_fn(move |request| {
        let (service, makers) = (Arc::clone(&service), makers.clone());
        async move {
            let reader = trusted_origin(&service, &request);
            let mut response = answer(service, makers, &request).await;
            response.headers_mut().extend(reader.map(|origin| (ACCESS_CONTROL_ALLOW_ORIGIN, origin)));
            Ok::<_, Infallible>(response)
        }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIME)
        // netcat closes its sending side after the request.
        .half_close(true)
        .max_buf_size(HEAD_BYTES_MAX)
        .serve_connection(io, service);
    tokio::pin!(connection);
    // Connection errors affect only that client and are not logged.
    if timeout(CONNECTION_LIFE, connection.as_mut()).await.is_err() {
        connection.as_mut().graceful_shutdown();
        let _ = timeout(FAREWELL, connection).await;
    }
}

/// The request's origin, if pages from there may read the response. Monitoring has no login, so any other site could
/// read it through the browser of a visitor who reaches the port.
fn trusted_origin(service: &HttpService, request: &Request<Incoming>) -> Option<HeaderValue> {
    let origin = request.headers().get(ORIGIN)?;
    let options = service.reporter.bus.options();
    options.websocket.as_ref()?.lists(origin.to_str().ok()?).then(|| origin.clone())
}

async fn answer(
    service: Arc<HttpService>,
    makers: Gate,
    request: &Request<Incoming>,
) -> Response<Full<Bytes>> {
    let options = service.reporter.bus.options();
    let Some(name) = pages::find(&options.monitoring.http_base_path, request.uri().path()) else {
        return redirect(request.uri()).unwrap_or_else(|| respond(Page::text(404, "404 page not found\n")));
    };
    let query = request.uri().query().unwrap_or_default().to_owned();
    if pages::is_immediate(&service.reporter, name, &query) {
        return respond(pages::make(&service.reporter, name, &query));
    }
    // Large documents are slow to build, so they use a blocking thread.
    let Ok(permit) = timeout(QUEUE_TIME, makers.enter(Some(CLIENT_TIMEOUT))).await else {
        return respond(Page::text(503, "too many monitoring requests are waiting; ask less often\n"));
    };
    let page = tokio::task::spawn_blocking(move || {
        // Held here, because the thread goes on when the client disconnects.
        let _permit = permit;
        pages::make(&service.reporter, name, &query)
    });
    let page = page.await;
    respond(page.unwrap_or_else(|_| Page::text(500, "internal server error\n")))
}

/// Redirects a path with empty or dot segments, such as `//varz`. Serving it would bypass a proxy's rules for paths.
fn redirect(uri: &Uri) -> Option<Response<Full<Bytes>>> {
    let mut segments = Vec::new();
    for segment in uri.path().split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),
            name => segments.push(name),
        }
    }
    segments.extend(uri.path().ends_with('/').then_some(""));
    let path = format!("/{}", segments.join("/"));
    // A browser takes `/\host` for another site.
    if path == uri.path() || path.contains('\\') {
        return None;
    }
    let location = uri.query().map_or_else(|| path.clone(), |query| format!("{path}?{query}"));
    let mut response = respond(Page::text(307, ""));
    response.headers_mut().insert(LOCATION, HeaderValue::try_from(location).ok()?);
    Some(response)
}

fn respond(page: Page) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(page.body)));
    *response.status_mut() = StatusCode::from_u16(page.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(page.content_type));
    response
}
