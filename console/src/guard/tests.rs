use super::*;

const LOCAL: Caller = Caller { is_local: true, may_act_on_events: false };
const REMOTE: Caller = Caller { is_local: false, ..LOCAL };

fn with(hosts: AllowedHosts, allow_writes: bool) -> Guard {
    Guard::new(hosts, allow_writes, Memory::new(pillion_broker::MemoryBudget::detect()), Watched::default())
}

fn check(guard: &Guard, method: Method, headers: &[(&'static str, &'static str)]) -> u16 {
    let headers = headers.iter().map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)));
    guard
        .check(&method, "/api/topic/delete", &headers.collect(), LOCAL)
        .map_or_else(|(status, _)| status.as_u16(), |()| 200)
}

#[test]
fn a_local_console_answers_to_names_of_this_machine_only() {
    let guard = with(AllowedHosts::Loopback, false);
    for host in ["localhost", "localhost:9180", "LOCALHOST:9180", "127.0.0.1:9180", "[::1]", "[::1]:9180"] {
        assert_eq!(check(&guard, Method::GET, &[("host", host)]), 200, "{host}");
    }
    for host in ["evil.example:9180", "localhost.evil.example", "127.0.0.1.evil.example:9180", "", "10.0.0.1:9180"] {
        assert_eq!(check(&guard, Method::GET, &[("host", host)]), 403, "{host}");
    }
    assert_eq!(check(&guard, Method::GET, &[]), 403);
    assert_eq!(check(&with(AllowedHosts::Any, false), Method::GET, &[("host", "pillion.shop:9180")]), 200);
}

#[test]
fn nothing_is_changed_unless_it_is_allowed() {
    let own: &[_] = &[("host", "localhost:1"), ("origin", "http://localhost:1"), ("x-pillion-console", "1")];
    assert_eq!(check(&with(AllowedHosts::Loopback, false), Method::POST, own), 403);
    assert_eq!(check(&with(AllowedHosts::Loopback, true), Method::POST, own), 200);
    assert_eq!(check(&with(AllowedHosts::Loopback, true), Method::DELETE, own), 200);
}

#[test]
fn changes_come_from_the_consoles_own_page() {
    let guard = with(AllowedHosts::Loopback, true);
    let host = ("host", "localhost:1");
    for headers in [
        &[host][..],
        &[host, ("origin", "http://localhost:1")],
        &[host, ("origin", "http://evil.example"), ("x-pillion-console", "1")],
        &[host, ("origin", "null"), ("x-pillion-console", "1")],
        &[host, ("origin", "http://localhost:2"), ("x-pillion-console", "1")],
    ] {
        assert_eq!(check(&guard, Method::POST, headers), 403, "{headers:?}");
    }
    assert_eq!(check(&guard, Method::POST, &[host, ("x-pillion-console", "1")]), 200, "a script has no origin");
}

#[test]
fn a_list_allows_its_names_localhost_and_ip_addresses() {
    let guard = with(AllowedHosts::parse("Pillion, *.shop.example,").unwrap(), false);
    for host in ["pillion:9180", "PILLION.", "a.b.shop.example", "localhost:1", "10.0.0.7:9181", "[fd00::7]:9181"] {
        assert_eq!(check(&guard, Method::GET, &[("host", host)]), 200, "{host}");
    }
    for host in ["", "pillion.evil.example", "evilshop.example", "shop.example", "10.0.0.7.evil.example", "xpillion"] {
        assert_eq!(check(&guard, Method::GET, &[("host", host)]), 403, "{host}");
    }
    assert_eq!(AllowedHosts::parse("a,*"), Some(AllowedHosts::Any));
    for list in ["pillion:9180", "http://pillion", "*pillion", "a b"] {
        assert_eq!(AllowedHosts::parse(list), None, "{list}");
    }
}

#[test]
fn without_a_list_a_console_on_all_addresses_accepts_only_its_own_name() {
    let guard = with(AllowedHosts::default_for(([0, 0, 0, 0], 9180).into(), Some("pillion:9180")), true);
    for (host, status) in [("rebound.example:9180", 403), ("pillion:9180", 200), ("localhost", 200), ("10.0.0.1", 200)]
    {
        assert_eq!(check(&guard, Method::GET, &[("host", host)]), status, "{host}");
        assert_eq!(check(&guard, Method::POST, &[("host", host), ("x-pillion-console", "1")]), status, "{host}");
    }
}

#[test]
fn a_path_that_nobody_listed_needs_an_administrator() {
    for path in ["/api/new", "/api/topics/", "//api/traces", "/debug", "/api/login/"] {
        assert_eq!(required_role(path), Role::Administrator, "{path}");
    }
}

#[test]
fn a_read_only_console_lets_only_a_local_command_dismiss_a_loss() {
    let guard = with(AllowedHosts::Any, false);
    let mut headers = HeaderMap::new();
    headers.insert(HOST, HeaderValue::from_static("localhost:1"));
    headers.insert(WRITE_HEADER, HeaderValue::from_static("1"));
    assert!(guard.check(&Method::POST, "/api/dismiss", &headers, LOCAL).is_ok());
    assert!(guard.check(&Method::POST, "/api/dismiss", &headers, REMOTE).is_err());
    headers.insert(ORIGIN, HeaderValue::from_static("http://localhost:1"));
    assert!(guard.check(&Method::POST, "/api/dismiss", &headers, LOCAL).is_err());
}
