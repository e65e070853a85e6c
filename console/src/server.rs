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
use hyper::Request;
use hyper::body::{Body, Incoming};
use hyper::header::{CONNECTION, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use pillion_broker::MemoryBudget;
use pillion_tls::ReloadingServerConfig;
use pillion_trace_context::redact;
use thiserror::Error;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::api::{self, Clients};
use crate::config::ConsoleConfig;
use crate::event_actions::EventActions;
use crate::guard::{ANSWER_MAX, Guard, guard};
use crate::history::History;
use crate::login::{self, Login};
use crate::memory::Memory;
use crate::traces::TraceStore;
use crate::transport::{self, TLS_BYTES};
use crate::viewer::Viewer;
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
    has_login: bool,
    certificate: Option<Arc<ReloadingServerConfig>>,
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
        // An explicit address is bound first, because the default one gives way.
        let probes = bind(config.metrics_listen.as_deref(), true).await?;
        let page = bind(config.listen.as_deref(), config.is_listen_given).await?;
        let Some(&(_, address)) = page.as_ref().or(probes.as_ref()) else { return Ok(None) };
        let certificate = config
            .load_certificate()
            .map_err(|error| ConsoleError::Listen { bind: address.to_string(), source: io::Error::other(error) })?;
        let memory = Memory::new(config.memory_budget.unwrap_or_else(MemoryBudget::detect));
        let console = Self {
            address,
            metrics_address: probes.as_ref().map(|(_, address)| *address),
            serves_page: page.is_some(),
            has_login: config.login == Some(true),
            certificate: certificate.map(Arc::new),
            trace_bytes: memory.trace_bytes(),
            watched: Watched::new(config.awaits_start).with_stuck_time(config.stuck_time),
            tasks: TaskTracker::new(),
            stop: CancellationToken::new(),
        };
        if let Some((listener, _)) = page {
            console.serve_page(listener, config, &memory);
        }
        if let Some((listener, address)) = probes {
            console.serve_probes(listener, address, config, &memory);
        }
        let counting = crate::open_letters::keep_counting(console.watched.clone());
        console.tasks.spawn(console.stop.clone().run_until_cancelled_owned(counting));
        let inspecting = crate::problems::keep_inspecting(console.watched.clone());
        console.tasks.spawn(console.stop.clone().run_until_cancelled_owned(inspecting));
        let checking = crate::problems::keep_checking(console.watched.clone());
        console.tasks.spawn(console.stop.clone().run_until_cancelled_owned(checking));
        Ok(Some(console))
    }

    fn serve_page(&self, listener: TcpListener, config: &ConsoleConfig, memory: &Arc<Memory>) {
        let (tasks, stop) = (&self.tasks, &self.stop);
        let history = Arc::new(History::new(memory.history_bytes()));
        let login = self.has_login.then(|| Login::new(&self.watched));
        let without_user = self.view_without_user(self.has_login);
        let clients = Clients::new(without_user.clone(), memory);
        warn_if_exposed(self.address, config, self.has_login, self.certificate.is_some());
        let api = api::routes(&clients, &history, shown(config), memory);
        let mut routes = probe_routes().merge(api).merge(assets::routes());
        if let Some(login) = &login {
            routes = routes.merge(login::routes(Arc::clone(login)));
            tasks.spawn(clients.close_idle(stop.clone()));
        }
        if let Some(certificate) = &self.certificate {
            self.watched.show_certificate(Arc::clone(certificate));
            tasks.spawn(transport::follow(Arc::clone(certificate), stop.clone()));
        }
        let (of, until) = (self.watched.clone(), stop.clone());
        tasks.spawn(async move { history.keep(of, until).await });
        let rules = Guard::new(
            config.hosts_for(self.address, config.listen.as_deref()),
            config.allow_writes,
            Arc::clone(memory),
            without_user,
        );
        let rules =
            rules.allowing(EventActions::of(config, self.address)).with_open_monitoring(config.has_open_monitoring);
        let routes = routes.layer(from_fn_with_state(rules.requiring(login, self.certificate.is_some()), guard));
        let limits = Limits::within(memory.connection_bytes(), self.certificate.is_some());
        let service = HttpService { router: routes, limits, certificate: self.certificate.clone() };
        tasks.spawn(accept(listener, service, tasks.clone(), stop.clone()));
        tracing::info!("console on {}", self.url());
    }

    fn serve_probes(&self, listener: TcpListener, address: SocketAddr, config: &ConsoleConfig, memory: &Arc<Memory>) {
        let is_restricted = self.has_login && !config.are_metrics_public && !config.has_open_monitoring;
        let rules = Guard::new(
            config.hosts_for(address, config.metrics_listen.as_deref()),
            false,
            Arc::clone(memory),
            self.view_without_user(is_restricted),
        );
        let router = probe_routes().layer(from_fn_with_state(rules, guard));
        let limits = Limits { connections: CONNECTIONS_MIN, ..Limits::within(memory.connection_bytes(), false) };
        let service = HttpService { router, limits, certificate: None };
        self.tasks.spawn(accept(listener, service, self.tasks.clone(), self.stop.clone()));
        let omitted = ", without the series of topics and groups (see ui.metrics.public)";
        tracing::info!("health and metrics on http://{address}{}", if is_restricted { omitted } else { "" });
    }

    fn view_without_user(&self, is_restricted: bool) -> Watched {
        self.watched.seen_by(if is_restricted { Viewer::Anonymous } else { Viewer::Unrestricted })
    }

    fn url(&self) -> String {
        format!("{}://{}", if self.certificate.is_some() { "https" } else { "http" }, self.address)
    }

    /// The URL of `ui.listen`, without a slash at its end.
    #[must_use]
    pub fn page_url(&self) -> Option<String> {
        self.serves_page.then(|| self.url())
    }

    /// Loads the certificate again if its files have changed, without waiting for the periodic check.
    pub async fn reload_certificate(&self) {
        if let Some(certificate) = &self.certificate {
            transport::reload(certificate).await;
        }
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
        if let Some(url) = self.page_url() {
            traces.attach(url, self.has_login, self.trace_bytes);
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

/// Logs the warnings about these settings that a start would log. It binds no address and resolves no name.
pub fn log_start_warnings(config: &ConsoleConfig, has_login: bool) {
    let has_tls = !matches!(config.load_certificate(), Ok(None));
    if let Some(Ok(address)) = shown(config).listen.map(|address| address.parse()) {
        warn_if_exposed(address, config, has_login, has_tls);
    }
}

fn warn_if_exposed(address: SocketAddr, config: &ConsoleConfig, has_login: bool, has_tls: bool) {
    if address.ip().is_loopback() {
        return;
    }
    if !has_login {
        let may = if config.allow_writes { "read, produce and delete" } else { "read" };
        tracing::warn!(%address, "the console has no authentication: anyone who reaches this address can {may} records");
    } else if !has_tls {
        tracing::warn!(%address, "the console receives passwords without encryption; set ui.ssl.certificate.location, or use a TLS proxy");
    }
}

/// The settings as browsers may see them. Warns about those that expose too much.
fn shown(config: &ConsoleConfig) -> ConsoleConfig {
    let trace_url = config.trace_url.as_deref().map(redact::link);
    if trace_url != config.trace_url {
        tracing::warn!("ui.trace.url contains credentials, which the console omits from its links; remove them");
    }
    let mut shown = config.clone();
    shown.trace_url = trace_url;
    shown
}

fn probe_routes() -> Router {
    Router::new()
        .route("/healthz", get(health::alive))
        .route("/readyz", get(health::ready))
        .route("/problemz", get(health::problems))
        .route("/metrics", get(metrics::serve))
        .route("/metrics/kafka", get(metrics::kafka_exporter::serve))
}

/// The limits of a listener.
#[derive(Debug, Clone, Copy)]
struct Limits {
    connections: usize,
    has_budget: bool,
}

impl Limits {
    fn within(bytes: Option<usize>, has_tls: bool) -> Self {
        let connection_bytes = BUFFER_BYTES + if has_tls { TLS_BYTES } else { 0 };
        let connections = (bytes.unwrap_or(usize::MAX) / connection_bytes).clamp(CONNECTIONS_MIN, CONNECTIONS_MAX);
        Self { connections, has_budget: bytes.is_some() }
    }
}

/// What a listener serves, and how.
#[derive(Clone)]
struct HttpService {
    router: Router,
    limits: Limits,
    certificate: Option<Arc<ReloadingServerConfig>>,
}

/// Serves `router` by HTTP/1.1 until `stop`, with a bound on connections and on how long a silent one is kept. Their tasks
/// are among `connections`.
pub async fn serve_routes(listener: TcpListener, router: Router, connections: TaskTracker, stop: CancellationToken) {
    accept(listener, HttpService { router, limits: Limits::within(None, false), certificate: None }, connections, stop)
        .await;
}

async fn accept(listener: TcpListener, service: HttpService, connections: TaskTracker, stop: CancellationToken) {
    let places = Arc::new(Semaphore::new(service.limits.connections));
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
                let (service, close) = (service.clone(), stop.child_token());
                open.push_back(close.clone());
                connections.spawn(async move {
                    serve(stream, service, close.clone()).await;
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

async fn serve(stream: TcpStream, HttpService { router, limits, certificate }: HttpService, stop: CancellationToken) {
    let (stream, peer) = match stop.run_until_cancelled(transport::open(stream, certificate.as_deref())).await {
        Some(Ok(opened)) => opened,
        Some(Err(error)) => return tracing::debug!(%error, "a connection to the console could not be established"),
        None => return,
    };
    let router = TowerToHyperService::new(router);
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(peer);
        let has_body = !request.body().is_end_stream();
        let response = router.call(request);
        async move {
            response.await.map(|mut response| {
                // A refusal may leave the body unread. Hyper then closes the connection, which the client must not reuse.
                if has_body && !response.status().is_success() {
                    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
                }
                response
            })
        }
    });
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT);
    if limits.has_budget {
        http.max_buf_size(BUFFER_BYTES);
    }
    let connection = http.serve_connection(TokioIo::new(stream), service);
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
