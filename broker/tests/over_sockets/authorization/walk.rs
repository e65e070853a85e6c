//! Walks the API table: every served version of every API needs a case in `cases.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::ops::{RangeBounds, RangeInclusive};

use pillion_wire::messages::create_acls::AclCreation;
use pillion_wire::messages::{ApiVersionsRequest, MetadataRequest};
use pillion_wire::{Codec, Request};
use uuid::Uuid;

use super::{DENIALS, EXEMPT, broker, cases, denial, errors, log_in, numbers, set_acls, set_quota};
use crate::support::{Client, TestBroker, create_topic, eventually};

pub(super) struct Walk {
    broker: TestBroker,
    pub(super) admin: Client,
    alice: Client,
    /// The id of the topic `orders`.
    pub(super) topic_id: Uuid,
    advertised: BTreeMap<i16, RangeInclusive<i16>>,
    covered: BTreeSet<(i16, i16)>,
    /// They are reported together, so that one run shows all of them.
    failures: Vec<String>,
}

impl Walk {
    /// Requires that a request needs exactly `acls`, which are in the order of their checks. Without one of them it gets
    /// that resource's error. With all of them it gets the same error codes as a super user, so it must be repeatable.
    pub(super) fn needs<R: Request<Response: Debug>>(&mut self, acls: &[AclCreation], request: impl Fn(i16) -> R) {
        self.needs_in(.., acls, request);
    }

    /// As [`Walk::needs`], for some versions.
    pub(super) fn needs_in<R: Request<Response: Debug>>(
        &mut self,
        versions: impl RangeBounds<i16>,
        acls: &[AclCreation],
        request: impl Fn(i16) -> R,
    ) {
        let versions = self.cover::<R>(versions);
        let without = |index: usize| ([&acls[..index], &acls[index + 1..]].concat(), denial(&acls[index]));
        let none = (acls.len() > 1).then(|| (Vec::new(), denial(&acls[0])));
        for (granted, expected) in (0..acls.len()).map(without).chain(none) {
            set_acls(&mut self.admin, &granted);
            for &version in &versions {
                let response = self.alice.call(&request(version), version);
                self.require::<R>(
                    errors(&response).contains(&expected),
                    version,
                    &format!("{expected} with {granted:?}"),
                    &response,
                );
            }
        }
        set_acls(&mut self.admin, acls);
        for version in versions {
            let response = self.alice.call(&request(version), version);
            let (found, expected) = (errors(&response), errors(&self.admin.call(&request(version), version)));
            let is_allowed = found == expected && !found.iter().any(|code| DENIALS.contains(code));
            self.require::<R>(is_allowed, version, &format!("no denial, and a super user's {expected:?}"), &response);
            self.check_throttle_time(&request, version);
        }
    }

    /// Requires that a response shows `text` with the last of `acls`, and hides it without an error otherwise.
    pub(super) fn hides<R: Request<Response: Debug>>(
        &mut self,
        versions: impl RangeBounds<i16>,
        text: &str,
        acls: &[AclCreation],
        request: impl Fn(i16) -> R,
    ) {
        let versions = self.cover::<R>(versions);
        for (granted, is_shown) in [(&acls[..acls.len() - 1], false), (acls, true)] {
            set_acls(&mut self.admin, granted);
            for &version in &versions {
                let response = self.alice.call(&request(version), version);
                let holds = format!("{response:?}").contains(text) == is_shown
                    && errors(&response).iter().all(|code| *code == 0);
                self.require::<R>(holds, version, &format!("no error, and {text} shown: {is_shown}"), &response);
                if is_shown {
                    self.check_throttle_time(&request, version);
                }
            }
        }
    }

    fn cover<R: Request>(&mut self, wanted: impl RangeBounds<i16>) -> Vec<i16> {
        let advertised = self.advertised.get(&R::KEY).cloned().into_iter().flatten();
        let versions: Vec<_> = advertised.filter(|version| wanted.contains(version)).collect();
        self.covered.extend(versions.iter().map(|version| (R::KEY, *version)));
        // Produce advertises versions for which it closes the connection.
        versions.into_iter().filter(|version| R::VERSIONS.contains(version)).collect()
    }

    /// A client over its quota gets a throttle time in every version that has the field, and nothing else changes.
    fn check_throttle_time<R: Request<Response: Debug>>(&mut self, request: &impl Fn(i16) -> R, version: i16) {
        let is_throttled = |response: &R::Response| numbers(response, "throttle_time_ms").iter().any(|ms| *ms != 0);
        let has_field = (0..8).any(|_| is_throttled(&Codec::sample(&mut rand::random::<u64>, version)));
        let expected = errors(&self.admin.call(&request(version), version));
        let response = log_in(&self.broker, "limited").call(&request(version), version);
        let holds = is_throttled(&response) == has_field && errors(&response) == expected;
        self.require::<R>(holds, version, &format!("{expected:?}, and a throttle time: {has_field}"), &response);
    }

    fn require<R: Request>(&mut self, holds: bool, version: i16, expected: &str, response: &dyn Debug) {
        if !holds {
            self.failures.push(format!("{} {version}: expected {expected}, got {response:?}", R::API));
        }
    }
}

#[test]
fn every_version_of_every_api_is_authorized_and_throttled() {
    let broker = broker(&[("quota.window.size.seconds", "3600"), ("auto.create.topics.enable", "false")]);
    let (mut admin, alice) = (log_in(&broker, "admin"), log_in(&broker, "alice"));
    let advertised = admin.call(&ApiVersionsRequest::default(), 0).api_keys;
    let advertised = advertised.iter().map(|api| (api.api_key, api.min_version..=api.max_version)).collect();
    let topic_id = create_topic(&mut admin, "orders", 1, &[("retention.ms", "-1")]);
    set_quota(&mut admin, ("user", "limited"), "request_percentage", Some(1e-15));
    eventually("throttling", || log_in(&broker, "limited").call(&MetadataRequest::default(), 12).throttle_time_ms > 0);

    let mut walk = Walk { broker, admin, alice, topic_id, advertised, covered: BTreeSet::new(), failures: Vec::new() };
    cases::run(&mut walk);
    assert!(walk.failures.is_empty(), "{}", walk.failures.join("\n"));

    let required = walk.advertised.iter().filter(|(key, _)| !EXEMPT.contains(key));
    let required = required.flat_map(|(key, versions)| versions.clone().map(|version| (*key, version)));
    let missing: Vec<_> = required.filter(|api| !walk.covered.contains(api)).collect();
    assert!(missing.is_empty(), "these API keys and versions have no case in cases.rs: {missing:?}");
}
