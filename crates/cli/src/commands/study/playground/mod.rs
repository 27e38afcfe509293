//! `study serve`: the playground's HTTP server.
//!
//! It listens on loopback, keeps no state and reads no files. Checking `Host` defeats DNS rebinding,
//! and checking `Origin` keeps other sites from using it. Simulations run one at a time.

use std::net::Ipv4Addr;
use std::time::Duration;

use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use hyper::header::{self, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use quorumlock_lab::page::{SCRIPT, STYLE};
use serde_json::json;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::portable::playground::{MAX_REQUEST, search, simulate};
use crate::output::failure::Failure;
use crate::output::render::{self, Answer};
use crate::sys::exit::Exit;

const MAX_CONNECTIONS: usize = 64;
/// Browsers send the cookies of every other server on `localhost` too.
const MAX_HEAD: usize = 64 * 1024;
/// The lifetime of a connection, which carries one request.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The timeline positions its marks with inline styles.
const POLICY: &str = "default-src 'self'; style-src 'self' 'unsafe-inline'; img-src data:; \
                      base-uri 'none'; frame-ancestors 'none'";

/// Serves until the process is interrupted.
pub(super) fn serve(port: u16, json: bool) -> Result<Answer, Failure> {
    let failed = |error| Failure::system(&format!("cannot serve on 127.0.0.1:{port}"), &error);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.map_err(failed)?.block_on(async {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await;
        let listener = listener
            .map_err(|error| failed(error).adding(" (hint: --port 0 picks a free port)"))?;
        let url = format!("http://{}/", listener.local_addr().map_err(failed)?);
        let banner = Answer {
            text: format!("The playground is at {url}\nPress Ctrl-C to stop."),
            json: Some(json!({ "url": url })),
            ..Answer::only(Exit::Done)
        };
        render::answer(&banner, json)?;
        let mut connections = JoinSet::new();
        loop {
            if connections.len() == MAX_CONNECTIONS {
                connections.join_next().await;
            }
            let (stream, _) = match listener.accept().await {
                Err(error) if error.kind() == std::io::ErrorKind::ConnectionAborted => continue,
                accepted => accepted.map_err(failed)?,
            };
            let connection = http1::Builder::new()
                .keep_alive(false)
                .max_buf_size(MAX_HEAD)
                .serve_connection(TokioIo::new(stream), service_fn(respond));
            connections.spawn(tokio::time::timeout(TIMEOUT, connection));
        }
    })
}

async fn respond(request: Request<Incoming>) -> Result<Response<String>, !> {
    let (status, content_type, body) = match route(request).await {
        Ok((content_type, body)) => (StatusCode::OK, content_type, body),
        Err((status, message)) => (status, "text/plain; charset=utf-8", message),
    };
    let mut response = Response::new(body);
    *response.status_mut() = status;
    for (name, value) in [
        (header::CONTENT_TYPE, content_type),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CACHE_CONTROL, "no-store"),
    ] {
        response
            .headers_mut()
            .insert(name, HeaderValue::from_static(value));
    }
    Ok(response)
}

/// Returns the content type and the body.
async fn route(request: Request<Incoming>) -> Result<(&'static str, String), (StatusCode, String)> {
    if !is_local(&request) {
        let message = "Host must be 127.0.0.1 or localhost, and Origin must match it";
        return Err((StatusCode::FORBIDDEN, message.to_owned()));
    }
    Ok(match (request.method(), request.uri().path()) {
        (&Method::GET, "/") => ("text/html", include_str!("playground.html").to_owned()),
        (&Method::GET, "/style.css") => {
            ("text/css", [STYLE, include_str!("playground.css")].concat())
        }
        (&Method::GET, "/script.js") => (
            "text/javascript",
            [
                SCRIPT,
                include_str!("http.js"),
                include_str!("guide.js"),
                include_str!("playground.js"),
            ]
            .concat(),
        ),
        (&Method::GET, "/scenarios") => (
            "application/json",
            json!(super::run::list().json).to_string(),
        ),
        (&Method::POST, path @ ("/run" | "/search")) => {
            let is_search = path == "/search";
            let body = Limited::new(request.into_body(), MAX_REQUEST)
                .collect()
                .await
                .map_err(|_| {
                    (
                        StatusCode::PAYLOAD_TOO_LARGE,
                        format!(
                            "the request is incomplete or exceeds {} KiB",
                            MAX_REQUEST / 1024
                        ),
                    )
                })?;
            let body = body.to_bytes();
            let result = match is_search {
                true => search(&body),
                false => simulate(&body),
            };
            let result =
                result.map_err(|refusal| (StatusCode::BAD_REQUEST, refusal.to_string()))?;
            ("application/json", result.to_string())
        }
        _ => return Err((StatusCode::NOT_FOUND, "not found".to_owned())),
    })
}

/// Any port is accepted in `Host`, so that SSH can forward another one.
fn is_local(request: &Request<Incoming>) -> bool {
    let headers = request.headers();
    let host = headers
        .get(header::HOST)
        .and_then(|host| host.to_str().ok())
        .unwrap_or_default();
    let (name, port) = host.split_once(':').unwrap_or((host, "80"));
    matches!(name, "127.0.0.1" | "localhost")
        && port.parse::<u16>().is_ok()
        && headers
            .get(header::ORIGIN)
            .is_none_or(|origin| *origin == format!("http://{host}"))
}
