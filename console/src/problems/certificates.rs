//! Certificates that have expired, or soon will.

use std::time::SystemTime;

use pillion_tls::{Expiring, expiring};

use super::codes::{CERTIFICATE_EXPIRED, CERTIFICATE_EXPIRING};
use super::problem::{Problem, Subject, age};

/// The problems of the stores that this process has loaded, one for each certificate. It blocks.
pub(super) fn check() -> Vec<Problem> {
    problems(expiring(), SystemTime::now())
}

fn problems(mut all: Vec<Expiring>, now: SystemTime) -> Vec<Problem> {
    all.sort_by_key(|one| (one.subject.clone(), one.expires_at, !one.is_essential));
    let problem = |copies: &[Expiring]| {
        let subject = Subject::named("certificate", &copies[0].subject);
        let stores = Vec::from_iter(copies.iter().map(|copy| copy.store.as_str())).join(" and ");
        match copies[0].expires_at.duration_since(now) {
            Ok(left) => CERTIFICATE_EXPIRING.of(&subject, format!("it is in {stores}, and has {} left", age(left))),
            Err(past) => CERTIFICATE_EXPIRED
                .of(&subject, format!("it is in {stores}, and was valid until {} ago", age(past.duration())))
                .critical_if(copies[0].is_essential),
        }
    };
    all.chunk_by(|one, other| one.subject == other.subject && one.expires_at == other.expires_at).map(problem).collect()
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    #[test]
    fn a_certificate_is_listed_once_and_is_critical_when_peers_refuse_it() {
        let time = |seconds| UNIX_EPOCH + Duration::from_secs(seconds);
        let found = |copies: &[bool], now| {
            let copy = |&is_essential| Expiring {
                store: "s".into(),
                subject: "CN=a".into(),
                expires_at: time(5),
                is_essential,
            };
            let found = problems(copies.iter().map(copy).collect(), time(now));
            Vec::from_iter(found.iter().map(|one| format!("{} {}", one.code, one.severity.name())))
        };
        assert_eq!(found(&[true], 4), ["certificate-expiring warning"]);
        assert_eq!(found(&[false], 6), ["certificate-expired warning"]);
        assert_eq!(found(&[false, true], 6), ["certificate-expired critical"]);
    }
}
