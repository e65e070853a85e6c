use std::error::Error;

use super::{PostgresUrl, PostgresUrlError};
use crate::postgres::tls::TlsMode;

fn parse(text: &str) -> Result<PostgresUrl, PostgresUrlError> {
    PostgresUrl::parse(text, &|_| None)
}

#[test]
fn parts_are_read_from_url_and_key_value_form() {
    for text in ["postgresql://me:secret@db:6543/shop", "host=db port=6543 user=me password=secret dbname=shop"] {
        let url = parse(text).unwrap();
        assert_eq!((url.host().as_str(), url.port(), url.user(), url.database()), ("db", 6543, "me", "shop"));
        assert_eq!(url.password(), "secret");
    }
    let url = parse("postgres://me@db").unwrap();
    assert_eq!((url.port(), url.database(), url.password()), (5432, "me", ""));
    assert_eq!(parse("postgresql:///shop?host=/run/pg&user=me").unwrap().host(), "/run/pg");
}

#[test]
fn the_password_is_never_printed() {
    let url = parse("postgresql://me:s3cr3t@db/shop").unwrap();
    assert_eq!(format!("{url}"), "postgresql://me@db:5432/shop");
    assert!(!format!("{url:?}").contains("s3cr3t"));
}

#[test]
fn errors_do_not_repeat_the_password() {
    for text in [
        "postgresql://me:s3cr3t@db:port/shop",
        "host=db user=me password=s3cr3t nonsense=1",
        "postgresql://me:s3cr3t@a,b/shop?port=1,2,3",
    ] {
        let error = parse(text).unwrap_err();
        let mut printed = format!("{error} {error:?}");
        let mut source = error.source();
        while let Some(cause) = source {
            printed.push_str(&format!("{cause} {cause:?}"));
            source = cause.source();
        }
        assert!(!printed.contains("s3cr3t"), "{printed}");
    }
}

#[test]
fn addresses_that_cannot_work_are_refused() {
    assert!(matches!(parse("nonsense"), Err(PostgresUrlError::Syntax(_))));
    assert!(matches!(parse(""), Err(PostgresUrlError::Hosts(0))));
    assert!(matches!(parse("postgresql://db/shop"), Err(PostgresUrlError::NoUser)));
    for (text, expected) in [
        ("postgresql://me@db/shop?sslmode=most", "verify-full"),
        ("postgresql://me@db/shop?sslmode=require&sslrootcert=system", "use sslmode=verify-full"),
        ("host=db user=me channel_binding=always", "expected disable, prefer or require"),
        ("host=db user=me sslmode=disable channel_binding=require", "Set sslmode=verify-full"),
        ("host=db user=me sslpassword=s3cr3t", "decrypt the key"),
        ("postgresql://me@db/shop?sslnegotiation=direct", "remove it"),
    ] {
        let error = parse(text).unwrap_err();
        assert!(matches!(error, PostgresUrlError::Tls(_)) && error.to_string().contains(expected), "{error}");
        assert!(!format!("{error} {error:?}").contains("s3cr3t"), "{error:?}");
    }
}

#[test]
fn options_about_tls_are_libpqs_in_both_forms() {
    for (text, mode) in [
        ("postgresql://me@db/shop", TlsMode::Prefer),
        ("postgresql://me@db/shop?sslmode=", TlsMode::Prefer),
        ("postgresql://me@db/shop?sslmode=disable", TlsMode::Disable),
        ("postgresql://me@db/shop?sslmode=allow&connect_timeout=3", TlsMode::Prefer),
        ("postgresql://me:wh@t?sslmode=x@db/shop?connect_timeout=3&sslmode=require", TlsMode::Require),
        ("postgresql://me@db/shop?sslmode=require&sslmode=verify%2Dca", TlsMode::VerifyCa),
        ("postgresql://me@db/shop?sslrootcert=system", TlsMode::VerifyFull),
        ("host=db user=me sslmode = 'verify-full' dbname=shop", TlsMode::VerifyFull),
        (r"user=me sslrootcert='/a b\'c' host=db sslmode=verify-ca dbname = shop", TlsMode::VerifyCa),
    ] {
        // tokio-postgres ends the credentials at the first `@`, so a password has it encoded.
        let text = text.replace("wh@t?sslmode=x", "wh%40t?sslmode=x");
        let url = parse(&text).unwrap_or_else(|error| panic!("{text}: {error}"));
        assert_eq!(url.tls().mode(), mode, "{text}");
        assert_eq!(url.host(), "db", "{text}");
    }
    let url = parse("postgresql://me@db?sslcert=/c&sslkey=/k%20y&hostaddr=127.0.0.1").unwrap();
    assert_eq!((url.host().as_str(), url.address().as_str(), url.database()), ("db", "127.0.0.1", "me"));
}

proptest::proptest! {
    #[test]
    fn no_text_makes_parsing_panic(text in "(postgresql://|jdbc:postgresql:|host=|)[a-zé@?&:,/\\[\\]=' \\\\%s]{0,40}(sslmode=[ '\\\\a]{0,5})?") {
        let _ = parse(&text);
    }
}

#[test]
fn the_rest_of_a_password_is_never_taken_for_something_that_is_printed() {
    for password in ["p@SECRET", "p@s/SECRET", "p@s=SECRET", "p@s?SECRET"] {
        let error = format!("postgresql://u:{password}@host/shop").parse::<PostgresUrl>().unwrap_err();
        assert!(error.to_string().contains("%40") && !format!("{error:?}").contains("SECRET"), "{error:?}");
    }
    assert!("postgresql://u:p%40s@host/shop?application_name=a@b".parse::<PostgresUrl>().is_ok());
}

fn parse_with(text: &str, variables: &[(&str, &str)]) -> Result<PostgresUrl, PostgresUrlError> {
    PostgresUrl::parse(text, &|name| {
        variables.iter().find(|(set, _)| *set == name).map(|(_, value)| (*value).to_owned())
    })
}

#[test]
fn hosts_and_ports_are_paired_as_in_libpq() {
    for (text, hosts) in [
        ("postgresql://me@a:1,b,[::1]:3/shop", "a:1,b:5432,::1:3"),
        ("postgresql://me@a,b/shop?port=7", "a:7,b:7"),
        ("postgresql://me@a:1/shop?host=/run/pg", "/run/pg:1"),
        ("postgresql://me@%2Frun%2Fpg/shop", "/run/pg:5432"),
        ("postgresql://me@/shop?host=a&host=b,c&port=1,2", "b:1,c:2"),
        ("user=me dbname=shop host=a,b port=1,", "a:1,b:5432"),
        ("user=me dbname=shop hostaddr=127.0.0.1,::1", "127.0.0.1:5432,::1:5432"),
        ("postgresql://a:1/shop?user=me&application_name=x@b:2", "a:1"),
        ("postgresql+psycopg2://me@/shop?host=a:1&host=b:2", "a:1,b:2"),
        ("postgresql+psycopg://me@/shop?host=a&host=b&port=7", "a:7,b:7"),
        ("jdbc:postgresql://a:1,b:2/shop?user=me&password=p@ss", "a:1,b:2"),
        ("jdbc:postgresql:shop?user=me", "localhost:5432"),
    ] {
        assert_eq!(parse(text).unwrap().to_string(), format!("postgresql://me@{hosts}/shop"), "{text}");
    }
    assert!(parse("postgresql://me@/shop").unwrap().is_unix_socket());
}

#[test]
fn urls_that_libpq_refuses_but_pillion_has_accepted_keep_their_meaning() {
    for password in ["pa/ss", "12/34", "pa?ss", "pa?user=x", "12?a=b", "100%", "a#b&c+d", "a:b"] {
        let url = parse(&format!("postgresql://me:{password}@db/shop?options=-c a=b+c&keepalives_retries=3&")).unwrap();
        assert_eq!((url.password(), url.options()), (password, "-c a=b+c"));
        assert_eq!(url.to_string(), "postgresql://me@db:5432/shop");
    }
}

#[test]
fn the_string_outranks_the_service_which_outranks_variables() {
    let home = tempfile::tempdir().unwrap();
    let services = "[other]\nport=9\n\n[shop]\n# comment\nhost=service\nport=2\n[last]\nuser=last\n";
    std::fs::write(home.path().join(".pg_service.conf"), services).unwrap();
    let variables = [
        ("HOME", home.path().to_str().unwrap()),
        ("PGHOST", "variable"),
        ("PGPORT", "3"),
        ("PGUSER", "me"),
        ("PGDATABASE", "shop"),
        ("PGSSLMODE", "require"),
        ("USER", "login"),
    ];
    for (text, expected, mode) in [
        ("postgresql://", "me@variable:3/shop", TlsMode::Require),
        ("service=shop", "me@service:2/shop", TlsMode::Require),
        ("postgresql://you@own/db?service=shop&sslmode=disable", "you@own:2/db", TlsMode::Disable),
        ("user='' port='' dbname='' sslmode=''", "login@variable:5432/login", TlsMode::Require),
        ("postgresql://you@own?use_environment=false", "you@own:5432/you", TlsMode::Prefer),
    ] {
        let url = parse_with(text, &variables).unwrap();
        assert_eq!((url.to_string(), url.tls().mode()), (format!("postgresql://{expected}"), mode), "{text}");
    }
}

#[test]
fn other_drivers_parameters_mean_what_they_mean_there() {
    for (foreign, libpq) in [
        ("jdbc:postgresql://db/s?user=me&ssl=true", "sslmode=verify-full"),
        ("jdbc:postgresql://db/s?user=me&ssl&sslmode=Require", "sslmode=require"),
        ("jdbc:postgresql://db/s?user=me&ssl=false&reWriteBatchedInserts=true&currentSchema=public", ""),
        (
            "jdbc:postgresql://db/s?user=me&ssl=true&sslfactory=org.postgresql.ssl.NonValidatingFactory",
            "sslmode=require",
        ),
        ("jdbc:postgresql://db/s?user=me&sslfactory=org.postgresql.ssl.DefaultJavaSSLFactory", "sslrootcert=system"),
        ("jdbc:postgresql://db/s?user=me&targetServerType=primary", "target_session_attrs=read-write"),
        (
            "jdbc:postgresql://db/s?user=me&ApplicationName=a+b&loginTimeout=4",
            "application_name='a b' connect_timeout=4",
        ),
        ("postgresql+asyncpg://me@db/s?ssl=verify-ca&prepared_statement_cache_size=0", "sslmode=verify-ca"),
        ("postgresql://me@db/s?ssl=true&gssencmode=prefer&client_encoding=latin1", "sslmode=require"),
        ("postgresql://me@db/s?schema=public&connection_limit=5&pgbouncer=true", ""),
        ("postgresql://me@db/s?sslaccept=strict", "sslrootcert=system"),
        ("postgresql://me@db/s?sslaccept=strict&sslcert=ca.pem", "sslmode=verify-full sslrootcert=ca.pem"),
        ("postgresql://me@db/s?sslmode=require&sslaccept=accept_invalid_certs&sslcert=ca.pem", "sslmode=require"),
    ] {
        assert!(parse(foreign).unwrap() == parse(&format!("host=db dbname=s user=me {libpq}")).unwrap(), "{foreign}");
    }
    assert!(parse("postgresql://me@db/s?schema=app").unwrap().warnings()[0].contains("app.outbox"));
}

#[test]
fn an_error_names_the_wrong_part_and_never_the_password() {
    for (text, expected) in [
        ("postgresql://me:SECRET@db/shop?sslmod=require", "sslmod is unknown"),
        ("postgresql://me:SECRET/shop", "port must be"),
        ("postgresql://me:SECRET@[::1/shop", "IPv6"),
        ("postgresql://me:p@s?SECRET=x@db/shop", "%40"),
        ("postgresql://db/shop?user=me&password=a&SECRET=b", "after password"),
        ("postgresql://me@db/shop?sslmode=require;password=SECRET", "sslmode=require"),
        ("jdbc:postgresql://db/shop;user=me;password=SECRET", "dbname contains"),
        ("jdbc:postgresql://db/shop?password=SECRET&targetServerType=boss", "targetServerType"),
        ("jdbc:postgresql://db/shop?password=SECRET&sslfactory=my.Factory", "sslfactory"),
        ("me:SECRET@db/shop?sslmode=require", "first parameter"),
        ("mysql://me:SECRET@db/shop", "scheme"),
        ("\"postgresql://me:SECRET@db/shop\"", "quotes"),
        ("host=db user=me password=my SECRET", "after password"),
        ("host=db user=me password='SECRET", "closing quote"),
        ("host=a,b user=me hostaddr=127.0.0.1", "hostaddr has 1 entries for 2 hosts"),
        ("host=db user=me connect_timeout=soon", "connect_timeout"),
        ("host=db user=me target_session_attrs=master", "prefer-standby"),
        ("host=db user=me ssl_max_protocol_version=TLSv1.1", "ssl_max_protocol_version"),
        ("host=db user=me gssencmode=require", "gssencmode"),
        ("host=db user=me require_auth=scram-sha-256", "require_auth"),
        ("host=db user=me oauth_client_secret=SECRET", "oauth_client_secret"),
        ("postgresql://me@db/shop?sslidentity=client.p12&sslpassword=SECRET", "sslidentity"),
    ] {
        let error = parse(text).unwrap_err();
        assert!(error.to_string().contains(expected) && !format!("{error:?}").contains("SECRET"), "{text}: {error:?}");
    }
    for variable in ["PGPORT", "PGSSLMODE", "PGSSLCRL", "PGGSSENCMODE", "PGTARGETSESSIONATTRS", "PGSERVICE"] {
        let error = parse_with("postgresql://me@db/shop", &[(variable, "wrong")]).unwrap_err();
        assert!(error.to_string().contains(variable), "{error}");
    }
}

#[test]
fn the_connection_strings_of_hosted_services_are_accepted() {
    for (text, host) in [
        ("postgresql://me:s3cr3t@ep-a.neon.test/shop?sslmode=require&channel_binding=require", "ep-a.neon.test"),
        ("postgresql://me:s3cr3t@ep-a.neon.test/shop?options=endpoint%3Dep-a", "ep-a.neon.test"),
        ("postgres://me.ref:s3cr3t@pooler.test:6543/shop?sslmode=require&supa=base-pooler.x", "pooler.test"),
        ("postgres://me.ref:s3cr3t@pooler.test:6543/shop?pgbouncer=true", "pooler.test"),
        ("user=me \npassword=s3cr3t \nhost=supabase.test\nport=5432\ndbname=shop", "supabase.test"),
        ("jdbc:postgresql://azure.test:5432/shop?user=me&password=s3cr3t&sslmode=require", "azure.test"),
        ("postgresql://me:s3cr3t@/shop?host=/cloudsql/acme:us-east1:db", "/cloudsql/acme:us-east1:db"),
    ] {
        let url = parse(text).unwrap();
        assert_eq!((url.host().as_str(), url.password(), url.database()), (host, "s3cr3t", "shop"));
    }
}

#[test]
fn other_text_from_a_services_console_is_refused_without_its_password() {
    for text in [
        "psql 'postgresql://me:s3cr3t@db/shop?sslmode=require'",
        "psql \"host=db user=me password=s3cr3t\"",
        "psql -h db -p 5432 -d shop -U me",
        "DATABASE_URL=\"postgresql://me:s3cr3t@db/shop\"",
        "export PGHOST=db\nexport PGPASSWORD=s3cr3t",
        "Server=db;Database=shop;Port=5432;User Id=me;Password=s3cr3t;Ssl Mode=Require;",
        "User Id=me;Password=s3cr3t;Server=db",
        r#"{"username":"me","password":"s3cr3t","host":"db"}"#,
        "acme:us-east1:db",
        "shop.abc.rds.test:5432",
    ] {
        let message = parse(text).unwrap_err().to_string();
        assert!(message.contains("expected postgresql://") && !message.contains("s3cr3t"), "{text}: {message}");
    }
    let message =
        parse("postgresql+pg8000://me:s3cr3t@/shop?unix_sock=/cloudsql/a:b:c/.s.PGSQL.5432").unwrap_err().to_string();
    assert!(message.contains("host=/cloudsql/") && !message.contains("s3cr3t"), "{message}");
}

#[test]
fn a_placeholder_for_the_password_gets_a_warning() {
    for (password, expected) in
        [("[YOUR-PASSWORD]", true), ("{your_password}", true), ("password", false), ("[x]", false)]
    {
        let url = parse(&format!("postgresql://me:{password}@db/shop")).unwrap();
        assert_eq!(url.warnings().iter().any(|warning| warning.contains("placeholder")), expected, "{password}");
    }
}

#[test]
fn an_applications_url_works_and_its_other_parameters_are_named() {
    let plain = parse("postgresql://me@db/shop").unwrap();
    for (text, named) in [
        ("postgresql://me@db/shop?serverVersion=16&charset=utf8", "serverVersion, charset"),
        ("postgis://me@db/shop?pool=5&encoding=unicode", "pool, encoding"),
        ("postgres://me@db/shop?pool_max_conns=10&statement-cache-capacity=0", "pool_max_conns"),
        ("host=db user=me dbname=shop TimeZone=Asia/Shanghai", "TimeZone"),
        ("postgres://me@db/shop?search_path=app", "app.outbox"),
    ] {
        let url = parse(text).unwrap();
        assert_eq!(url, plain);
        assert!(url.warnings().concat().contains(named), "{text}: {:?}", url.warnings());
    }
    for name in ["useSSL", "ssl_mode", "SSLMODE", "tls", "role", "pool_ssl"] {
        assert!(parse(&format!("postgresql://me@db/shop?pool=5&{name}=x")).is_err(), "{name}");
    }
}

#[test]
fn a_trailing_newline_is_dropped() {
    for text in ["postgresql://me@db/shop", "postgresql://me@db/shop?sslmode=require", "jdbc:postgresql://db/s?user=me"]
    {
        for ending in ["\n", "\r\n"] {
            assert_eq!(parse(&format!("{text}{ending}")).unwrap(), parse(text).unwrap());
        }
    }
}
