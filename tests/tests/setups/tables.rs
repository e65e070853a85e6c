//! The outbox table, its partitions or children and its publication, as the SQL that creates and changes them.

use rand::RngExt;
use rand::rngs::StdRng;

use crate::setup::{Generated, Include, Layout, Payload, Publication, Role, Setup, pick};

/// Tables that look like the outbox and are not part of it.
pub(crate) const UNRELATED: [&str; 2] = ["public.outbox_archive", "other.outbox"];
const PRIMARY_KEY: &str = "PRIMARY KEY (id, shard, lane)";
const FILTER: &str = " WHERE (type <> 'Internal')";

/// Where an INSERT goes: a table, and the values of the partition keys.
#[derive(Debug, Clone)]
pub(crate) struct Target {
    pub(crate) table: String,
    pub(crate) shard: u32,
    pub(crate) lane: u32,
}

/// A direct partition or child of the root.
struct Child {
    name: String,
    /// The tables that hold its rows: itself, or its partitions.
    leaves: Vec<Target>,
}

pub(crate) struct Tables {
    setup: Setup,
    schema: &'static str,
    name: String,
    /// Column definitions, in the root's order.
    columns: Vec<String>,
    children: Vec<Child>,
    /// Makes the names of new tables and columns unique.
    counter: u32,
}

impl Tables {
    pub(crate) fn new(setup: &Setup) -> Tables {
        let (name, columns) = ("outbox".to_owned(), columns(setup));
        Tables { setup: setup.clone(), schema: "public", name, columns, children: Vec::new(), counter: 0 }
    }

    pub(crate) fn root(&self) -> String {
        format!("{}.{}", self.schema, self.name)
    }

    /// The value of `table.include.list`. The patterns match every name that [`Tables::rename`] gives.
    pub(crate) fn include_list(&self) -> String {
        match self.setup.include {
            Include::Name => self.root(),
            Include::Pattern => r"(public|moved)\.OUTBOX(_v\d+)?".to_owned(),
            Include::PatternWithChildren => r"(public|moved)\.outbox(_[pv][0-9_]+)?".to_owned(),
        }
    }

    pub(crate) fn child_count(&self) -> usize {
        self.children.len()
    }

    /// Every way to insert an outbox row.
    pub(crate) fn targets(&self) -> Vec<Target> {
        let mut targets: Vec<Target> = self.children.iter().flat_map(|child| child.leaves.clone()).collect();
        if self.setup.layout == Layout::Partitioned {
            let routed: Vec<_> = targets.iter().map(|leaf| Target { table: self.root(), ..leaf.clone() }).collect();
            targets.extend(routed);
        } else {
            targets.push(Target { table: self.root(), shard: 0, lane: 0 });
        }
        targets
    }

    /// The schemas, types, tables, publication and role that a seed starts with.
    pub(crate) fn create(&mut self, random: &mut StdRng) -> Vec<String> {
        let (setup, columns) = (self.setup.clone(), self.columns.join(", "));
        let mut statements = vec!["CREATE SCHEMA moved; CREATE SCHEMA other; CREATE SEQUENCE other.seq".to_owned()];
        if setup.domains {
            statements.push(format!(
                "CREATE DOMAIN other.body AS {}; CREATE DOMAIN other.payload AS other.body; \
                 CREATE DOMAIN other.account AS varchar(255); CREATE DOMAIN other.flag AS boolean",
                payload_type(&setup)
            ));
        }
        let partitioning = if setup.layout == Layout::Partitioned { " PARTITION BY LIST (shard)" } else { "" };
        statements.push(format!("CREATE TABLE public.outbox ({columns}, {PRIMARY_KEY}){partitioning}"));
        statements.extend(UNRELATED.map(|table| format!("CREATE TABLE {table} (LIKE public.outbox INCLUDING ALL)")));
        statements.extend(self.create_publication());
        if setup.layout != Layout::Plain {
            for _ in 0..2 {
                let is_attached = random.random_bool(0.5);
                statements.push(self.add_child(random, is_attached).0);
            }
        }
        if setup.transaction_column {
            statements.push("CREATE INDEX ON public.outbox (tx)".to_owned());
        }
        if setup.row_security {
            statements.push(
                "ALTER TABLE public.outbox ENABLE ROW LEVEL SECURITY; \
                 CREATE POLICY tenant ON public.outbox USING (seq % 2 = 0)"
                    .to_owned(),
            );
        }
        let replication = if setup.publication == Publication::None { "" } else { " REPLICATION" };
        let attributes = match setup.role {
            Role::Superuser => " SUPERUSER",
            Role::Ordinary => "",
            Role::BypassRls => " BYPASSRLS",
        };
        // These are the grants of `outbox init --role`: none on partitions or children.
        let role = setup.name();
        statements.push(format!(
            "CREATE ROLE {role} LOGIN{replication}{attributes}; GRANT USAGE ON SCHEMA public, moved TO {role}; \
             GRANT SELECT, DELETE ON public.outbox TO {role}"
        ));
        statements
    }

    fn create_publication(&self) -> Option<String> {
        let (tables, publish) = match self.setup.publication {
            Publication::None | Publication::Init => return None,
            // The filter of a partition that is published under its own name has to be on that partition.
            Publication::Filtered if self.lists_partitions() => (String::new(), "insert"),
            Publication::Filtered => (format!("FOR TABLE public.outbox{FILTER}"), "insert"),
            Publication::Tables => (format!("FOR TABLE public.outbox, {}", UNRELATED[0]), "insert"),
            Publication::Schemas => ("FOR TABLES IN SCHEMA public, moved".to_owned(), "insert, delete"),
            Publication::AllTables => ("FOR ALL TABLES".to_owned(), "insert, update, delete, truncate"),
        };
        let generated =
            if self.setup.generated == Generated::Key { ", publish_generated_columns = stored" } else { "" };
        Some(format!(
            "CREATE PUBLICATION pillion_outbox {tables} \
             WITH (publish = '{publish}', publish_via_partition_root = {}{generated})",
            self.setup.via_root
        ))
    }

    fn lists_partitions(&self) -> bool {
        self.setup.layout == Layout::Partitioned
            && self.setup.publication == Publication::Filtered
            && !self.setup.via_root
    }

    /// Whether a new partition or child stays unpublished until it is added to the publication.
    pub(crate) fn needs_publishing(&self) -> bool {
        let lists_tables =
            matches!(self.setup.publication, Publication::Init | Publication::Tables | Publication::Filtered);
        self.lists_partitions() || (self.setup.layout == Layout::Inherited && lists_tables)
    }

    fn next_number(&mut self) -> u32 {
        self.counter += 1;
        self.counter
    }

    /// Adds and publishes a partition or child, and returns the SQL and a target in it. An attached one is created on
    /// its own with the columns in reverse order, which needs no exclusive lock on the root.
    pub(crate) fn add_child(&mut self, random: &mut StdRng, is_attached: bool) -> (String, Target) {
        let (shard, root) = (self.next_number(), self.root());
        let name = format!("public.outbox_p{shard}");
        let is_partition = self.setup.layout == Layout::Partitioned;
        let has_partitions = is_partition && random.random_bool(0.4);
        let partitioning = if has_partitions { " PARTITION BY LIST (lane)" } else { "" };
        let mut statements = vec![if is_attached {
            let columns: Vec<&str> = self.columns.iter().rev().map(String::as_str).collect();
            format!("CREATE TABLE {name} ({}, {PRIMARY_KEY}){partitioning}", columns.join(", "))
        } else if is_partition {
            format!("CREATE TABLE {name} PARTITION OF {root} FOR VALUES IN ({shard}){partitioning}")
        } else {
            format!("CREATE TABLE {name} (own_{shard} text, {PRIMARY_KEY}) INHERITS ({root})")
        }];
        let mut leaves = vec![Target { table: name.clone(), shard, lane: 0 }];
        if has_partitions {
            leaves = (0..2).map(|lane| Target { table: format!("{name}_{lane}"), shard, lane }).collect();
            statements.extend(leaves.iter().map(|Target { table, lane, .. }| {
                format!("CREATE TABLE {table} PARTITION OF {name} FOR VALUES IN ({lane})")
            }));
        }
        if is_attached && is_partition {
            statements.push(format!("ALTER TABLE {root} ATTACH PARTITION {name} FOR VALUES IN ({shard})"));
        } else if is_attached {
            statements.push(format!("ALTER TABLE {name} INHERIT {root}"));
        }
        // `outbox init` publishes the children that exist when it runs, which are the first two.
        let is_left_to_init = self.setup.publication == Publication::Init && shard <= 2;
        if self.needs_publishing() && !is_left_to_init {
            let filter = if self.setup.publication == Publication::Filtered { FILTER } else { "" };
            let publish = |leaf: &Target| format!("ALTER PUBLICATION pillion_outbox ADD TABLE {}{filter}", leaf.table);
            statements.extend(leaves.iter().map(publish));
        }
        let target = pick(random, &leaves);
        self.children.push(Child { name, leaves });
        (statements.join("; "), target)
    }

    /// Adds a partition or child whose rows never appear in the stream.
    pub(crate) fn add_invisible_child(&mut self, is_unlogged: bool) -> (String, Target) {
        let (shard, root) = (self.next_number(), self.root());
        let table = format!("public.outbox_p{shard}");
        let parent = match self.setup.layout {
            Layout::Partitioned => format!("PARTITION OF {root} FOR VALUES IN ({shard})"),
            Layout::Plain | Layout::Inherited => format!("({PRIMARY_KEY}) INHERITS ({root})"),
        };
        let unlogged = if is_unlogged { "UNLOGGED " } else { "" };
        (format!("CREATE {unlogged}TABLE {table} {parent}"), Target { table, shard, lane: 0 })
    }

    /// Detaches or drops a partition or child.
    pub(crate) fn remove_child(&mut self, random: &mut StdRng) -> String {
        let name = self.children.remove(random.random_range(0..self.children.len())).name;
        let detach = match self.setup.layout {
            Layout::Partitioned => format!("ALTER TABLE {} DETACH PARTITION {name}", self.root()),
            Layout::Plain | Layout::Inherited => format!("ALTER TABLE {name} NO INHERIT {}", self.root()),
        };
        // A detached table that the pattern still matches would be a second outbox.
        let may_stay = self.setup.include != Include::PatternWithChildren;
        match random.random_range(0..3) {
            0 if may_stay => detach,
            1 => format!("{detach}; DROP TABLE {name}"),
            _ => format!("DROP TABLE {name}"),
        }
    }

    /// Renames the root or moves it to the other schema.
    pub(crate) fn rename(&mut self, random: &mut StdRng) -> String {
        let root = self.root();
        if random.random_bool(0.5) {
            self.name = format!("outbox_v{}", self.next_number());
            format!("ALTER TABLE {root} RENAME TO {}", self.name)
        } else {
            self.schema = if self.schema == "public" { "moved" } else { "public" };
            format!("ALTER TABLE {root} SET SCHEMA {}", self.schema)
        }
    }

    /// Adds a column. A volatile default rewrites the table.
    pub(crate) fn add_column(&mut self, is_volatile: bool) -> String {
        let default = if is_volatile { "random()" } else { "1" };
        let column = format!("extra_{} float8 DEFAULT {default}", self.next_number());
        let statement = format!("ALTER TABLE {} ADD COLUMN {column}", self.root());
        self.columns.push(column);
        statement
    }

    /// Rewrites the table, which gives every row a new `xmin`.
    pub(crate) fn rewrite(&mut self, random: &mut StdRng) -> String {
        if random.random_bool(0.5) {
            self.add_column(true)
        } else {
            format!("ALTER TABLE {} ALTER COLUMN weight TYPE bigint USING weight + 1", self.root())
        }
    }
}

fn payload_type(setup: &Setup) -> &'static str {
    match setup.payload {
        Payload::Jsonb => "jsonb",
        Payload::Text => "text",
        Payload::Bytea => "bytea",
    }
}

fn columns(setup: &Setup) -> Vec<String> {
    let [key, payload, flag] = if setup.domains {
        ["other.account", "other.payload", "other.flag"]
    } else {
        ["varchar(255)", payload_type(setup), "boolean"]
    };
    let mut columns = vec![
        "id uuid NOT NULL".to_owned(),
        "aggregatetype varchar(255) NOT NULL".to_owned(),
        format!("aggregateid {key}"),
        "type varchar(255) NOT NULL".to_owned(),
        format!("payload {payload}"),
        format!("urgent {flag}"),
        "created_at timestamptz NOT NULL".to_owned(),
        "seq bigint NOT NULL DEFAULT nextval('other.seq')".to_owned(),
        "shard int NOT NULL".to_owned(),
        "lane int NOT NULL".to_owned(),
        "weight bigint DEFAULT 0".to_owned(),
    ];
    match setup.generated {
        Generated::None => {}
        Generated::Unused => columns.insert(1, "doubled bigint GENERATED ALWAYS AS (seq * 2) STORED".to_owned()),
        Generated::Key => {
            columns[2].push_str(" GENERATED ALWAYS AS (account || '') STORED");
            columns.push("account text".to_owned());
        }
    }
    if setup.transaction_column {
        columns.push("tx xid8 NOT NULL DEFAULT pg_current_xact_id()".to_owned());
    }
    columns
}
