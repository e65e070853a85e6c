use super::super::problem::ConfigurationError;
use super::super::{Configuration, Layers, Parts};

const CONNECTOR: Parts = Parts { broker: false, connector: true };

fn layers(assignments: &[&str]) -> Layers {
    let mut layers = Layers::default();
    for assignment in assignments {
        layers.add_set(assignment, &CONNECTOR.list());
    }
    layers
}

fn read(assignments: &[&str]) -> Result<Configuration, ConfigurationError> {
    Configuration::read(layers(assignments), CONNECTOR)
}

fn problems(assignments: &[&str]) -> Vec<String> {
    read(assignments).unwrap_err().problems
}

const ORDERS: &str = "connector.orders.postgres.url=postgresql://shop@db/orders";
const PAYMENTS: &str = "connector.payments.postgres.url=postgresql://shop@db/payments";

#[test]
fn each_name_makes_a_connector_that_inherits_the_plain_keys_and_has_its_own_slot() {
    let configuration = read(&[
        ORDERS,
        PAYMENTS,
        "connector.orders.table.include.list=orders.outbox",
        "connector.payments.on.error=stop",
        "connector.payments.bootstrap.servers=kafka:2",
        "on.error=skip",
        "slot.name=plain",
        "table.include.list=public.events",
    ])
    .unwrap();
    assert!(configuration.plain_connector().is_none(), "the plain keys name no database");
    let [orders, payments] = &configuration.connectors[..] else { panic!("two connectors") };
    assert_eq!((orders.name(), payments.name()), ("orders", "payments"));
    assert_eq!(orders.config.postgres.to_string(), "postgresql://shop@db:5432/orders");
    let texts = |config: &pillion_cdc::ConnectorConfig| {
        (config.slot.clone(), config.publication.clone(), config.client_id.clone(), config.tables[0].to_string())
    };
    let expected = ("pillion_orders", "pillion_outbox_orders", "pillion-cdc-orders", "orders.outbox");
    assert_eq!(texts(&orders.config), (expected.0.into(), expected.1.into(), expected.2.into(), expected.3.into()));
    assert_eq!(texts(&payments.config).3, "public.events");
    assert_eq!(orders.config.on_error, pillion_cdc::OnError::Skip);
    assert_eq!(payments.config.on_error, pillion_cdc::OnError::Stop);
    assert_eq!((orders.uses_own_broker, payments.uses_own_broker), (true, false));
}

#[test]
fn plain_keys_that_name_a_database_make_a_connector_beside_the_named_ones() {
    let configuration = read(&["postgres.url=postgresql://shop@db/shop", "connector.orders.slot.name=orders"]).unwrap();
    assert_eq!(configuration.plain_connector().unwrap().slot, "pillion");
    let orders = &configuration.connectors.last().unwrap().config;
    assert_eq!(
        (orders.slot.as_str(), orders.postgres.to_string().as_str()),
        ("orders", "postgresql://shop@db:5432/shop")
    );
}

#[test]
fn an_address_in_parts_is_inherited_part_by_part_and_replaced_as_a_whole() {
    let parts = ["database.hostname=db", "database.user=shop", "connector.orders.database.dbname=orders", PAYMENTS];
    let configuration = read(&parts).unwrap();
    assert!(configuration.plain_connector().is_none(), "a host alone is there to be inherited");
    let urls: Vec<String> = configuration.connectors.iter().map(|one| one.config.postgres.to_string()).collect();
    assert_eq!(urls, ["postgresql://shop@db:5432/orders", "postgresql://shop@db:5432/payments"]);
}

#[test]
fn a_table_of_the_file_makes_a_connector_even_if_it_says_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("pillion.toml");
    std::fs::write(
        &path,
        "postgres.url = \"postgresql://shop@db/shop\"\n[connector.orders]\n[connector.b]\nslot.name = \"x\"\n",
    )
    .unwrap();
    let mut layers = Layers::default();
    layers.add_file(&path);
    layers.add_environment([("PILLION_CONNECTOR_ORDERS_ON_ERROR".to_owned(), "skip".to_owned())].into_iter());
    let configuration = Configuration::read(layers, CONNECTOR).unwrap();
    let slots: Vec<&str> = configuration.connectors.iter().map(|one| one.config.slot.as_str()).collect();
    assert_eq!(slots, ["pillion", "x", "pillion_orders"]);
    assert_eq!(configuration.connectors[2].config.on_error, pillion_cdc::OnError::Skip);
}

#[test]
fn two_connectors_may_not_have_one_slot_of_a_server() {
    let found = problems(&[ORDERS, PAYMENTS, "connector.payments.slot.name=pillion_orders"]);
    assert_eq!(
        found,
        [
            "connector payments: slot pillion_orders on db:5432 is already used by the connector orders; give one of them another slot.name"
        ]
    );
    read(&[
        ORDERS,
        "connector.b.postgres.url=postgresql://shop@db:5433/orders",
        "connector.b.slot.name=pillion_orders",
    ])
    .unwrap();
}

#[test]
fn problems_name_the_connector_and_inherited_ones_are_said_once() {
    let found = problems(&[
        ORDERS,
        PAYMENTS,
        "on.error=shrug",
        "max.row.bytes=1",
        "connector.orders.delivery=perhaps",
        "connector.orders.max.bytes.in.flight=1",
        "connector.lost.slot.name=lost",
    ]);
    let expected = [
        "on.error (--set on.error): ",
        "max.row.bytes = `1`",
        "connector lost: no database is configured",
        "connector orders: delivery (--set connector.orders.delivery): ",
        "connector orders: max.bytes.in.flight = `1`",
    ];
    assert_eq!(found.len(), expected.len(), "{found:?}");
    for (problem, part) in found.iter().zip(expected) {
        assert!(problem.starts_with(part), "{part} in {found:?}");
    }
}

#[test]
fn keys_and_names_that_cannot_be_are_refused() {
    for (assignment, part) in [
        ("connector.Orders.slot.name=a", "invalid connector name"),
        ("connector.orders.slot.nam=a", "did you mean slot.name?"),
        ("connector.orders.num.partitions=3", "this is a broker setting"),
        ("connector.orders=3", "unknown key"),
    ] {
        let mut layers = layers(&[ORDERS]);
        layers.add_set(assignment, &Parts { broker: true, connector: true }.list());
        let found = Configuration::read(layers, CONNECTOR).unwrap_err().problems;
        assert!(found.len() == 1 && found[0].contains(part), "{part} in {found:?}");
    }
}

#[test]
fn one_connector_can_be_picked_and_takes_flags_like_a_plain_one() {
    let mut layers_of_both = layers(&[ORDERS, PAYMENTS]);
    layers_of_both.select("orders");
    layers_of_both.add_flag("--slot", super::keys::SLOT_NAME, "mine".to_owned());
    let configuration = Configuration::read(layers_of_both, CONNECTOR).unwrap();
    assert_eq!(configuration.connectors.len(), 1);
    let connector = configuration.plain_connector().unwrap();
    assert_eq!((connector.slot.as_str(), connector.postgres.database()), ("mine", "orders"));
    assert_eq!(connector.publication, "pillion_outbox_orders");

    let mut layers = layers(&[ORDERS, PAYMENTS]);
    layers.select("stock");
    let error = Configuration::read(layers, CONNECTOR).unwrap_err().to_string();
    assert!(
        error.contains("--connector stock: no connector has this name; the configured connectors are orders, payments"),
        "{error}"
    );
}

/// The `message.prefix` of each connector, and the warnings.
fn prefixes(assignments: &[&str]) -> (Vec<String>, Vec<String>) {
    let configuration = read(assignments).unwrap();
    let prefixes = configuration.connectors.iter().map(|one| one.config.message_prefix.clone());
    (prefixes.collect(), configuration.warnings.into_iter().filter(|one| one.contains("message.prefix")).collect())
}

#[test]
fn one_connector_of_a_database_publishes_its_messages() {
    const STOCK: &str = "connector.stock.postgres.url=postgresql://other@DB:5432/orders";
    const PLAIN: &str = "postgres.url=postgresql://shop@db/orders";
    const ON: &str = "message.prefix=outbox";
    for (assignments, expected, publisher) in [
        (&[STOCK, PAYMENTS, ORDERS][..], &["none", "none", "none"][..], None),
        (&[STOCK, PAYMENTS, ORDERS, ON], &["outbox", "outbox", "none"], Some("orders")),
        (&[ORDERS, STOCK, ON, "connector.stock.message.prefix=outbox"], &["none", "outbox"], Some("stock")),
        (&[ORDERS, STOCK, "connector.stock.message.prefix=outbox"], &["none", "outbox"], None),
        (&[PLAIN, ORDERS, STOCK, ON], &["outbox", "none", "none"], Some("default")),
        (&[ORDERS, STOCK, ON, "connector.stock.message.prefix=stock"], &["outbox", "stock"], None),
        (&[ORDERS, STOCK, ON, "connector.orders.message.prefix=none"], &["none", "outbox"], None),
        (&[ORDERS, STOCK, ON, "connector.orders.source.mode=polling"], &["outbox", "outbox"], None),
    ] {
        let (prefixes, warnings) = prefixes(assignments);
        assert_eq!(prefixes, expected, "{assignments:?}");
        assert_eq!(warnings.len(), usize::from(publisher.is_some()), "{assignments:?}");
        for (warning, publisher) in warnings.iter().zip(publisher) {
            assert!(warning.contains(&format!("The connector {publisher} publishes")), "{warning}");
        }
    }
}

const SHOP: &str = "postgres.url=postgresql://shop@db/shop";
const CDC: [&str; 2] = ["connector.cdc.capture=tables", "connector.cdc.table.include.list=customers"];

#[test]
fn each_kind_of_connector_inherits_only_its_own_keys() {
    let outbox =
        [SHOP, "route.by.field=kind", "table.include.list=events", "dead.letter.topic=lost", "topic.prefix=shop"];
    let configuration = read(&[&outbox[..], &CDC].concat()).unwrap();
    assert_eq!(configuration.plain_connector().unwrap().dead_letter_topic, "lost");
    let tables = &configuration.connectors.last().unwrap().config;
    let names = [&tables.slot, &tables.publication, &tables.dead_letter_topic];
    assert_eq!(names, ["pillion_cdc", "pillion_tables_cdc", "shop.dead-letter"]);
    assert_eq!(configuration.warnings, [""; 0]);

    let tables =
        [SHOP, "capture=tables", "table.include.list=customers", "flatten=true", "connector.box.capture=outbox"];
    let outbox = read(&tables).unwrap().connectors.pop().unwrap().config;
    assert_eq!((outbox.tables[0].to_string().as_str(), outbox.capture.is_enabled()), ("public.outbox", false));
    let completed = ["capture=tables", ORDERS, "connector.orders.table.include.list=orders"];
    assert!(read(&completed).unwrap().connectors.last().unwrap().config.capture.is_enabled());
    assert!(super::super::effective(layers(&completed)).is_ok());
    assert!(problems(&[&completed[..], &["snapshot=initial"]].concat())[0].contains("use snapshot.mode"));
}

#[test]
fn misplaced_keys_and_names_that_connectors_cannot_share_are_refused() {
    let second = ["connector.two.capture=tables", "connector.two.table.include.list=orders"];
    for (assignments, words) in [
        (&["connector.cdc.route.by.field=kind"][..], "route.by.field applies only to an outbox"),
        (&["flatten=maybe"], "connector cdc: flatten"),
        (&["connector.cdc.slot.name=pillion"], "another slot.name"),
        (&["connector.cdc.publication.name=pillion_outbox"], "another publication.name"),
        (&["connector.cdc.topic.prefix=outbox"], "another dead.letter.topic"),
        (&second, "another topic.prefix"),
    ] {
        let problems = problems(&[&[SHOP][..], &CDC, assignments].concat());
        assert!(problems.len() == 1 && problems[0].contains(words), "{words} in {problems:?}");
    }
    assert!(problems(&[SHOP, "flatten=true"])[0].contains("flatten applies only to captured tables"));
    assert!(problems(&[SHOP, "table.include.list=events", CDC[0]])[0].starts_with("connector cdc: table.include.list"));
}

#[test]
fn two_connectors_that_publish_one_outbox_to_one_cluster_get_a_warning() {
    for (setting, expected) in [
        ("on.error=skip", 1),
        ("table.include.list=other", 0),
        ("bootstrap.servers=other:9092", 0),
        ("postgres.url=postgresql://shop@db/other", 0),
    ] {
        let warnings = read(&[SHOP, &format!("connector.events.{setting}")]).unwrap().warnings;
        assert_eq!(warnings.iter().filter(|one| one.contains("published twice")).count(), expected, "{setting}");
    }
}

#[test]
fn the_transforms_key_points_to_flatten() {
    let problem = problems(&[SHOP, "transforms=unwrap"]).remove(0);
    assert!(problem.starts_with("transforms (--set transforms)") && problem.contains("flatten=true"), "{problem}");
}

#[test]
fn a_missing_database_is_distinguished_from_other_problems() {
    assert!(read(&[]).unwrap_err().lacks_only_database);
    for other in ["no.such.key=1", "postgres.url=mysql://x", "connector.orders.slot.name=a", "subscription.a.topics=t"]
    {
        assert!(!read(&[other]).unwrap_err().lacks_only_database, "{other}");
    }
}
