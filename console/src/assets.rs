//! The page's files, which are part of the binary: nothing is built for them and nothing is fetched from elsewhere.
//!
//! The page carries its style within, and asks for no script but one, so that a browser paints it from its first answer.
//! The policy sent with it names that style by its digest: no other can be slipped in.

use std::sync::LazyLock;

use axum::Router;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::response::IntoResponse;
use axum::routing::get;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::digest::{SHA256, digest};

/// The page as it lies in its folder, where its style is a file beside it.
const PAGE: &str = include_str!("../assets/index.html");
const STYLE: &str = include_str!("../assets/style.css");
/// What of the page makes way for the style itself.
const STYLE_LINK: &str = "<link rel=\"stylesheet\" href=\"style.css\">";

/// The page as it is sent.
static PAGE_WITH_STYLE: LazyLock<String> =
    LazyLock::new(|| PAGE.replace(STYLE_LINK, &format!("<style>{STYLE}</style>")));

/// The style's digest as a policy's source: `sha256-…`.
pub(crate) static STYLE_DIGEST: LazyLock<String> =
    LazyLock::new(|| format!("sha256-{}", STANDARD.encode(digest(&SHA256, STYLE.as_bytes()))));

/// A file of the page.
struct Asset {
    path: &'static str,
    content_type: &'static str,
    content: &'static str,
}

macro_rules! asset {
    ($name:literal, $content_type:literal) => {
        Asset {
            path: concat!("/", $name),
            content_type: $content_type,
            content: include_str!(concat!("../assets/", $name)),
        }
    };
}

macro_rules! script {
    ($name:literal) => {
        asset!($name, "text/javascript; charset=utf-8")
    };
}

static ASSETS: &[Asset] = &[
    asset!("icon.svg", "image/svg+xml"),
    script!("access.js"),
    script!("app.js"),
    script!("broker.js"),
    script!("chart.js"),
    script!("command.js"),
    script!("connectors.js"),
    script!("deadletters.js"),
    script!("dialog.js"),
    script!("dom.js"),
    script!("eventtypes.js"),
    script!("flow.js"),
    script!("flowgraph.js"),
    script!("format.js"),
    script!("freshness.js"),
    script!("groups.js"),
    script!("login.js"),
    script!("messages.js"),
    script!("offsets.js"),
    script!("overview.js"),
    script!("paging.js"),
    script!("payload.js"),
    script!("pieces.js"),
    script!("problems.js"),
    script!("produce.js"),
    script!("record.js"),
    script!("redeliver.js"),
    script!("replay.js"),
    script!("replicas.js"),
    script!("sagas.js"),
    script!("searchform.js"),
    script!("server.js"),
    script!("services.js"),
    script!("settings.js"),
    script!("sharegroup.js"),
    script!("subscriptionevents.js"),
    script!("subscriptions.js"),
    script!("tail.js"),
    script!("timeline.js"),
    script!("timers.js"),
    script!("topic.js"),
    script!("topics.js"),
    script!("traces.js"),
    script!("waiting.js"),
    script!("waterfall.js"),
];

/// Whether a path is that of one of the files.
pub(crate) fn has(path: &str) -> bool {
    matches!(path, "/" | "/index.html") || ASSETS.iter().any(|asset| asset.path == path)
}

/// Routes to the files; `/` is the page.
pub(crate) fn routes() -> Router {
    let page = || async { answer("text/html; charset=utf-8", PAGE_WITH_STYLE.as_str()) };
    let router = Router::new().route("/", get(page)).route("/index.html", get(page));
    ASSETS.iter().fold(router, |router, asset| {
        router.route(asset.path, get(|| async { answer(asset.content_type, asset.content) }))
    })
}

/// A browser asks again each time: a new version's page must not meet an old one's scripts.
fn answer(content_type: &'static str, content: &'static str) -> impl IntoResponse {
    ([(CONTENT_TYPE, content_type), (CACHE_CONTROL, "no-cache")], content)
}

#[cfg(test)]
mod tests;
