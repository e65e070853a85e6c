//! Inside a crate, each module imports only from the modules that are listed after it.

use crate::paths::paths;
use crate::workspace::{assert_none, rust_files};

/// The modules of one folder, from top to bottom.
struct Order {
    folder: &'static str,
    modules: &'static [&'static str],
}

const ORDERS: &[Order] = &[
    Order {
        folder: "pillion/src/",
        modules: &[
            "cli",
            "demo",
            "sidecar",
            "pruning",
            "backups",
            "failures",
            "source_checks",
            "initial_topics",
            "reloading",
            "arbiter",
            "config",
            "own_broker",
            "local_login",
            "embedded_postgres",
            "child_process",
            "trace_view",
            "http_exchange",
            "signals",
            "allocator",
        ],
    },
    Order {
        folder: "pillion/src/cli/",
        modules: &[
            "printed_commands",
            "reference",
            "remove",
            "setup",
            "doctor",
            "dismiss",
            "recover",
            "subscription",
            "cdc",
            "outbox",
            "timeline",
            "status",
            "dead_letter",
            "demo",
            "test_commands",
            "dev",
            "run",
            "broker",
            "restore",
            "backup",
            "replica_set",
            "bench",
            "config",
            "consume",
            "produce",
            "group",
            "topic",
            "add",
            "console",
            "acl",
            "quota",
            "user",
            "profile",
            "security_init",
            "health",
            "log",
            "generate",
            "version",
            "spellings",
            "usage_error",
            "init",
            "service_sections",
            "help",
            "client",
            "connectors",
            "configured",
            "cluster_access",
            "setup_target",
            "cluster",
            "flags",
            "security",
            "audit_progress",
            "password",
            "process",
            "project",
            "confirmation",
            "report",
            "text",
            "duration",
        ],
    },
    Order {
        folder: "broker/src/",
        modules: &[
            "fuzzing",
            "inspect",
            "server",
            "api",
            "replication",
            "state",
            "spans",
            "coordinator",
            "security",
            "metadata",
            "partition",
            "membership",
            "storage",
            "config",
            "metrics",
            "accounting",
            "platform",
        ],
    },
    Order {
        folder: "broker/src/server/",
        modules: &[
            "backup",
            "start",
            "member",
            "serving",
            "storage",
            "listeners",
            "observer",
            "maintenance",
            "opening",
            "error",
            "kafka_directory",
            "leftovers",
            "descriptors",
        ],
    },
    Order {
        folder: "broker/src/api/",
        modules: &["connection", "dispatch", "handlers", "replica_set", "error_codes", "features", "network"],
    },
    Order { folder: "broker/src/coordinator/", modules: &["share", "transactions", "groups", "runtime"] },
    Order { folder: "broker/src/metadata/", modules: &["checkpoints", "catalogue"] },
    Order {
        folder: "broker/src/storage/",
        modules: &["journal", "log", "losses", "discarded", "data_directory", "decompression", "disk", "names"],
    },
    Order {
        folder: "cdc/src/",
        modules: &[
            "service_start",
            "removal",
            "inventory",
            "subscription",
            "admin",
            "backup",
            "connector",
            "schedule",
            "source",
            "setup",
            "trace_default",
            "preflight",
            "undone",
            "readback",
            "publish",
            "registry",
            "handle",
            "config",
            "status",
            "capture",
            "router",
            "progress",
            "catalog",
            "paging",
            "shortened",
            "postgres",
            "memory",
            "terms",
            "backoff",
        ],
    },
    Order {
        folder: "cdc/src/admin/",
        modules: &[
            "copy",
            "destinations",
            "capacity",
            "skipped_rows",
            "give_up",
            "offline",
            "lookup",
            "doctor",
            "health",
            "prune",
            "republish",
            "audit",
            "snapshot",
            "letters",
            "dead_letter",
            "probe",
            "coverage",
            "holder",
            "outbox_only",
            "stored_state",
        ],
    },
    Order {
        folder: "cdc/src/connector/",
        modules: &[
            "thread",
            "recovery",
            "run",
            "stream",
            "current_row",
            "added_tables",
            "start",
            "former_owner",
            "renaming",
            "refusals",
            "relay",
            "waiting",
            "error",
            "row",
        ],
    },
    Order {
        folder: "cdc/src/source/",
        modules: &["scripted", "chunks", "snapshot", "polling", "replication", "stored", "switch"],
    },
    Order {
        folder: "cdc/src/postgres/",
        modules: &[
            "server",
            "walsender",
            "charset",
            "replica_sets",
            "leadership",
            "control",
            "transport",
            "url",
            "tls",
            "pgoutput",
            "profile",
            "sql",
            "refusal",
            "pace",
            "quoting",
            "lsn",
        ],
    },
];

/// The one cycle that is allowed: the dispatch table names the handlers, and they take its `Call`.
const HANDLERS: &str = "broker/src/api/handlers/";
const DISPATCH: &str = "crate::api::dispatch::";

/// The module path of a file or folder, from the root of its crate.
fn module_path(path: &str) -> Vec<&str> {
    let (_, inside) = path.split_once("/src/").expect("a module is below src");
    let names = inside.trim_end_matches(".rs").split('/');
    names.filter(|name| !["", "lib", "main", "mod"].contains(name)).collect()
}

/// The path from the crate's root that `path` names in `module`, if it begins with `crate` or `super`.
fn resolve<'a>(path: &'a str, module: &[&'a str]) -> Option<Vec<&'a str>> {
    let names: Vec<&str> = path.split("::").collect();
    match names.iter().take_while(|name| **name == "super").count() {
        0 => (names[0] == "crate").then(|| names[1..].to_vec()),
        up => Some([&module[..module.len().saturating_sub(up)], &names[up..]].concat()),
    }
}

fn complaints(path: &str, source: &str, order: &Order) -> Vec<String> {
    let (folder, module) = (module_path(order.folder), module_path(path));
    let rank = |name: &str| order.modules.iter().position(|listed| *listed == name);
    // The folder's own file may name all of its modules.
    let Some(own) = module.get(folder.len()) else { return Vec::new() };
    let Some(own_rank) = rank(own) else { return vec![format!("{path}: add {own} to the order of {}", order.folder)] };
    let code = source.split("\n#[cfg(test)]\nmod tests {").next().unwrap_or(source);
    let is_upward = |named: &String| {
        let Some(target) = resolve(named, &module).filter(|target| target.starts_with(&folder)) else { return false };
        // A name that is not a module is an item of the folder's own file. At the crate's root that is a re-export, which
        // would hide the module that it comes from.
        target.get(folder.len()).is_some_and(|name| rank(name).map_or(folder.is_empty(), |rank| rank < own_rank))
    };
    let is_allowed = |named: &String| path.starts_with(HANDLERS) && named.starts_with(DISPATCH);
    let upward = paths(code).into_iter().filter(|named| is_upward(named) && !is_allowed(named));
    upward.map(|named| format!("{path} names {named}, which is not below {own}")).collect()
}

#[test]
fn modules_import_only_downwards() {
    let sources = rust_files();
    let mut found = Vec::new();
    for order in ORDERS {
        let inside: Vec<_> = sources
            .iter()
            .filter(|file| file.path.starts_with(order.folder) && !file.is_test())
            .filter(|file| !file.path.contains("/simulation/"))
            .collect();
        let depth = module_path(order.folder).len();
        for name in order.modules {
            let exists = inside.iter().any(|file| module_path(&file.path).get(depth) == Some(name));
            assert!(exists, "{} has no module {name}", order.folder);
        }
        found.extend(inside.iter().flat_map(|file| complaints(&file.path, &file.text, order)));
    }
    assert_none(&found);
}

#[test]
fn an_upward_import_is_found() {
    let root = Order { folder: "a/src/", modules: &["high", "middle", "low"] };
    let nested = Order { folder: "a/src/middle/", modules: &["first", "second"] };
    for (order, path, source, expected) in [
        (&root, "a/src/middle.rs", "use crate::high::Thing;", 1),
        (&root, "a/src/middle/mod.rs", "use crate::{low, high::{self}};", 1),
        (&root, "a/src/middle/mod.rs", "use super::high::Thing;", 1),
        (&root, "a/src/middle/first.rs", "fn f() { g!(super::super::high::f()) }", 1),
        (&root, "a/src/low.rs", "use crate::ReExported;", 1),
        (&root, "a/src/unlisted.rs", "", 1),
        (&nested, "a/src/middle/second.rs", "use super::first::Thing;", 1),
        (&nested, "a/src/middle/second/part.rs", "use crate::middle::first;", 1),
        (&nested, "a/src/middle/first.rs", "use super::{Shared, second::Thing}; use crate::low::first;", 0),
        (&root, "a/src/middle/first.rs", "use super::high; use crate::low::Thing; pub(crate) struct A;", 0),
        (&root, "a/src/low.rs", "/// See [`crate::high`].\npub(super) fn f() {}", 0),
        (&root, "a/src/low.rs", "fn f() {}\n#[cfg(test)]\nmod tests { use crate::high; }", 0),
        (&root, "a/src/lib.rs", "pub use crate::high::Thing;", 0),
    ] {
        assert_eq!(complaints(path, source, order).len(), expected, "{path}: {source}");
    }
}
