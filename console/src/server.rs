//! The HTTP server: sockets in, requests to the router.
//!
//! Invariant: it takes a bounded number of connections, and one that says nothing is closed. Where all places are taken
//! the oldest gives way, so that idle ones keep no probe out.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::middleware::from_fn_with_state;
use axum::routing::get;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use pillion_broker::MemoryBudget;
use pillion_trace_context::redact;
use thiserror::Error;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::api::Api;
use crate::config::ConsoleConfig;
use crate::guard::{ANSWER_MAX, Guard, guard};
use crate::history::History;
use crate::hosts::AllowedHosts;
use crate::memory::Memory;
use crate::options::ConsoleOptions;
use crate::traces::TraceStore;
use crate::watched::Watched;
use crate::{assets, health, metrics};

/// Connections at once.
const CONNECTIONS_MAX: usize = 64;
/// With a memory budget: the fewest connections, which are also those of the metrics listener, and each one's buffer.
const CONNECTIONS_MIN: usize = 16;
const BUFFER_BYTES: usize = 16 << 10;
/// With a memory budget, a connection is closed at this age, so that an unread response does not hold memory forever.
const AGE_MAX: Duration = Duration::from_secs(120);
/// How long a connection may be silent, or take to say what it wants.
const HEAD_TIMEOUT: Duration = Duration::from_secs(60);
/// How long answers under way may take once it is stopped.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause after a connection could not be accepted: as a rule descriptors are used up.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Why the console did not start.
#[derive(Debug, Error)]
pub enum ConsoleError {
    /// Its address is not to be had.
    #[error(
        "the console cannot listen on {bind}; set ui.listen or ui.metrics.listen to another address, or to none to disable it"
    )]
    Listen {
        /// The address.
        bind: String,
        /// What the operating system said.
        #[source]
        source: io::Error,
    },
}

/// A console that answers. Stop it: dropping it leaves answers under way unfinished.
pub struct Console {
    address: SocketAddr,
    metrics_address: Option<SocketAddr>,
    serves_page: bool,
    trace_bytes: usize,
    watched: Watched,
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl Console {
    /// Starts to answer, before there is anything to look at; `None` when it is switched off.
    ///
    /// The default address gives way to a free port when somebody else has it: a second pillion on a machine must not
    /// fail for want of a page that nobody asked for.
    ///
    /// # Errors
    /// [`ConsoleError::Listen`] when a chosen address cannot be had.
    pub async fn start(config: &ConsoleConfig) -> Result<Option<Self>, ConsoleError> {
        Self::start_with(config, &ConsoleOptions::default()).await
    }

    /// [`Console::start`] with further settings; `None` when both listeners are switched off.
    ///
    /// # Errors
    /// As [`Console::start`].
    pub async fn start_with(config: &ConsoleConfig, options: &ConsoleOptions) -> Result<Option<Self>, ConsoleError> {
        // An explicit address is bound first, because the default one gives way.
        let probes = bind(options.metrics_listen.as_deref(), true).await?;
        let page = bind(config.listen.as_deref(), config.is_listen_given).await?;
        let Some(&(_, address)) = page.as_ref().or(probes.as_ref()) else { return Ok(None) };
        let (metrics_address, serves_page) = (probes.as_ref().map(|(_, address)| *address), page.is_some());
        let (watched, tasks, stop) = (Watched::default(), TaskTracker::new(), CancellationToken::new());
        let memory = Memory::new(options.memory_budget.unwrap_or_else(MemoryBudget::detect));
        let guarded = |routes: Router, address, allow_writes| {
            let hosts = options.allowed_hosts.clone().unwrap_or_else(|| AllowedHosts::default_for(address));
            routes
                .layer(from_fn_with_state(Guard::new(hosts, allow_writes, Arc::clone(&memory), watched.clone()), guard))
        };
        let limits = Limits::within(memory.connection_bytes());
        if let Some((listener, address)) = page {
            let history = Arc::new(History::new(memory.history_bytes()));
            let api = Api::new(&watched, Arc::clone(&history), &shown(config, options, address), &memory);
            let routes = probe_routes(&watched).merge(api.routes()).merge(assets::routes());
            let (of, until) = (watched.clone(), stop.clone());
            tasks.spawn(async move { history.keep(of, until).await });
            tasks.spawn(accept(
                listener,
                guarded(routes, address, config.allow_writes),
                limits,
                tasks.clone(),
                stop.clone(),
            ));
            tracing::info!("console on http://{address}");
        }
        if let Some((listener, address)) = probes {
            let limits = Limits { connections: CONNECTIONS_MIN, ..limits };
            let routes = guarded(probe_routes(&watched), address, false);
            tasks.spawn(accept(listener, routes, limits, tasks.clone(), stop.clone()));
            tracing::info!("health and metrics on http://{address}");
        }
        Ok(Some(Self {
            address,
            metrics_address,
            serves_page,
            trace_bytes: memory.trace_bytes(),
            watched,
            tasks,
            stop,
        }))
    }

    /// Where it is bound: the address of `ui.listen`, or of `ui.metrics.listen` if that is the only one.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The bound address of `ui.listen`.
    #[must_use]
    pub fn page_address(&self) -> Option<SocketAddr> {
        self.serves_page.then_some(self.address)
    }

    /// The bound address of `ui.metrics.listen`.
    #[must_use]
    pub fn metrics_address(&self) -> Option<SocketAddr> {
        self.metrics_address
    }

    /// Tell of the parts as they come.
    #[must_use]
    pub fn watched(&self) -> &Watched {
        &self.watched
    }

    /// Shows these traces in the trace view. With a memory budget, the store is limited to half of the console's pool.
    pub fn show_traces(&self, traces: &TraceStore) {
        if let Some(address) = self.page_address() {
            traces.attach(address, self.trace_bytes);
            self.watched.show_traces(traces.clone());
        }
    }

    /// Finishes the answers under way and ends.
    pub async fn stop(self) {
        self.stop.cancel();
        self.tasks.close();
        if tokio::time::timeout(STOP_TIMEOUT, self.tasks.wait()).await.is_err() {
            tracing::debug!("the console stopped with requests in progress");
        }
    }
}

impl Drop for Console {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

async fn bind(address: Option<&str>, is_explicit: bool) -> Result<Option<(TcpListener, SocketAddr)>, ConsoleError> {
    let Some(bind) = address else { return Ok(None) };
    let failed = |source| ConsoleError::Listen { bind: bind.to_owned(), source };
    let bound = match TcpListener::bind(bind).await {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse && !is_explicit => {
            tracing::warn!("{bind} is in use, so the console uses a free port; set ui.listen to choose one");
            TcpListener::bind("127.0.0.1:0").await
        }
        bound => bound,
    };
    let listener = bound.map_err(failed)?;
    let address = listener.local_addr().map_err(failed)?;
    Ok(Some((listener, address)))
}

/// The settings as browsers may see them. Warns about those that expose too much.
fn shown(config: &ConsoleConfig, options: &ConsoleOptions, address: SocketAddr) -> ConsoleConfig {
    if !address.ip().is_loopback() {
        let may = if config.allow_writes { "read, produce and delete" } else { "read" };
        let unset = ". Set ui.allowed.hosts, or any web page can reach it through a browser (DNS rebinding)";
        let advice = if options.allowed_hosts.is_none() { unset } else { "" };
        tracing::warn!(%address, "the console has no authentication: anyone who reaches this address can {may} records{advice}");
    }
    let trace_url = config.trace_url.as_deref().map(redact::link);
    if trace_url != config.trace_url {
        tracing::warn!("ui.trace.url contains credentials, which the console omits from its links; remove them");
    }
    ConsoleConfig { trace_url, ..config.clone() }
}

fn probe_routes(watched: &Watched) -> Router {
    Router::new()
        .route("/healthz", get(health::alive))
        .route("/readyz", get(health::ready))
        .route("/metrics", get(metrics::serve))
        .with_state(watched.clone())
}

/// The limits of a listener.
#[derive(Debug, Clone, Copy)]
struct Limits {
    connections: usize,
    has_budget: bool,
}

impl Limits {
    fn within(bytes: Option<usize>) -> Self {
        let connections = (bytes.unwrap_or(usize::MAX) / BUFFER_BYTES).clamp(CONNECTIONS_MIN, CONNECTIONS_MAX);
        Self { connections, has_budget: bytes.is_some() }
    }
}

/// Serves `router` by HTTP/1.1 until `stop`, with a bound on connections and on how long a silent one is kept. Their tasks
/// are among `connections`.
pub async fn serve_routes(listener: TcpListener, router: Router, connections: TaskTracker, stop: CancellationToken) {
    accept(listener, router, Limits::within(None), connections, stop).await;
}

async fn accept(
    listener: TcpListener,
    router: Router,
    limits: Limits,
    connections: TaskTracker,
    stop: CancellationToken,
) {
    let places = Arc::new(Semaphore::new(limits.connections));
    let mut open: VecDeque<CancellationToken> = VecDeque::new();
    loop {
        open.retain(|close| !close.is_cancelled());
        if places.available_permits() == 0
            && let Some(oldest) = open.pop_front()
        {
            oldest.cancel();
        }
        // It is never closed.
        let Ok(place) = Arc::clone(&places).acquire_owned().await else { return };
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = stop.cancelled() => return,
        };
        match accepted {
            Ok((stream, _)) => {
                let (router, close) = (router.clone(), stop.child_token());
                open.push_back(close.clone());
                connections.spawn(async move {
                    serve(stream, router, limits, close.clone()).await;
                    close.cancel();
                    drop(place);
                });
            }
            Err(error) => {
                tracing::debug!(%error, "the console cannot accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

async fn serve(stream: TcpStream, router: Router, limits: Limits, stop: CancellationToken) {
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT);
    if limits.has_budget {
        http.max_buf_size(BUFFER_BYTES);
    }
    let connection = http.serve_connection(TokioIo::new(stream), TowerToHyperService::new(router));
    tokio::pin!(connection);
    let ended = tokio::select! {
        ended = &mut connection => ended,
        () = tokio::time::sleep(AGE_MAX), if limits.has_budget => {
            connection.as_mut().graceful_shutdown();
            let finished = tokio::time::timeout(ANSWER_MAX + STOP_TIMEOUT, &mut connection);
            stop.run_until_cancelled(finished).await.and_then(Result::ok).unwrap_or(Ok(()))
        }
        () = stop.cancelled() => {
            connection.as_mut().graceful_shutdown();
            tokio::time::timeout(STOP_TIMEOUT, connection).await.unwrap_or(Ok(()))
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "a connection to the console ended");
    }
}
