use super::*;
use crate::postgres::{Lsn, SlotPosition};
use crate::progress::anchor::{Horizon, Witness};

const NOW_MS: i64 = 1_000_000_000;
/// The transactions and the WAL positions of the anchor's two points.
const EARLIER: u64 = 50;
const CURRENT: u64 = 80;

struct Case {
    facts: Facts,
    anchored: AnchorFacts,
}

fn point(at: u64) -> Point {
    let time_ms = NOW_MS - 60_000;
    let witness = Witness { id: at.to_string(), xid: at as u32, time_ms };
    let horizon = Horizon { system: "a".to_owned(), timeline: 1, lsn: at, xid: at, time_ms, updates: None };
    Point { horizon, witnesses: [("outbox".to_owned(), witness)].into() }
}

fn intact(at: u64) -> PointFacts {
    let found = point(at).witnesses;
    PointFacts { streamed: found.clone(), found, excludes_rewrite: true, ..PointFacts::default() }
}

fn lost_slot() -> Case {
    let server = ServerIdentity {
        system_id: "a".to_owned(),
        timeline: 1,
        ancestors: None,
        flush_lsn: Lsn::new(100),
        slot: SlotPosition::default(),
    };
    let facts = Facts {
        progress: Some(Progress { last_event_id: Some("80".into()), ..Progress::up_to(&server, Lsn::new(90)) }),
        server,
        address: "db".to_owned(),
        last_commit_ms: Some(NOW_MS - 1),
        has_lost_commits: false,
        is_polled: false,
        retention_ms: i64::MAX,
        has_times: true,
        has_default_times: true,
        next_xid: 100,
        now_ms: NOW_MS,
    };
    let anchor =
        Anchor { address: "db".to_owned(), current: point(CURRENT), earlier: point(EARLIER), ..Anchor::default() };
    Case { facts, anchored: AnchorFacts { anchor, current: intact(CURRENT), earlier: None } }
}

fn promoted_at(fork: u64) -> Case {
    lost_slot().with(|it| {
        it.facts.server.timeline = 2;
        it.facts.server.ancestors = Some(vec![(1, Lsn::new(fork))]);
        it.anchored.earlier = Some(intact(EARLIER));
    })
}

fn upgraded() -> Case {
    lost_slot().with(|it| it.facts.server.system_id = "b".to_owned())
}

fn dumped() -> Case {
    upgraded().with(|it| it.anchored.current = intact(7))
}

impl Case {
    fn with(mut self, change: impl FnOnce(&mut Self)) -> Self {
        change(&mut self);
        self
    }

    fn without_witness(self) -> Self {
        self.with(|it| it.anchored.current = PointFacts::default())
    }

    fn with_lost_commits(self) -> Self {
        self.without_witness().with(|it| it.facts.has_lost_commits = true)
    }

    fn assess(&self) -> Assessment {
        self.facts.assess(Some(&self.anchored))
    }
}

#[test]
fn ordinary_accidents_need_no_person() {
    let interrupt = |it: &mut Case| it.facts.progress = Some(Progress::recovering(&it.facts.server));
    for (name, case, xid) in [
        ("lost slot", lost_slot(), Some(CURRENT)),
        ("switchover", promoted_at(95), Some(CURRENT)),
        ("failover before an idle position", promoted_at(70), Some(EARLIER)),
        ("failover that lost commits", promoted_at(70).with_lost_commits(), Some(EARLIER)),
        ("its interrupted recovery", promoted_at(70).without_witness().with(interrupt), Some(EARLIER)),
        ("upgrade", upgraded(), Some(CURRENT)),
        ("dump", dumped(), None),
        ("reset transaction ids", lost_slot().with(|it| it.facts.next_xid = 9), None),
        ("pruned witness", lost_slot().without_witness().with(|it| it.facts.retention_ms = 1000), Some(CURRENT)),
    ] {
        assert_eq!(case.assess().doubts, [], "{name}");
        assert_eq!(case.assess().bound.xid, xid, "{name}");
    }
}

#[test]
fn unclear_evidence_is_a_doubt() {
    let missing = || Doubt::MissingWitness("outbox".to_owned(), "80".to_owned());
    let without_default = || dumped().with(|it| it.facts.has_default_times = false);
    let moved = Doubt::Moved("db".to_owned(), "other".to_owned());
    for (name, case, doubt) in [
        ("deleted rows", lost_slot().without_witness(), missing()),
        ("deleted rows and a switchover", promoted_at(95).without_witness(), missing()),
        ("old dump", dumped().without_witness(), missing()),
        ("base backup", lost_slot().with_lost_commits(), Doubt::Rewound),
        ("point-in-time restore", promoted_at(40).with_lost_commits(), Doubt::Rewound),
        ("dump with the service's times", without_default(), Doubt::ServiceTimes),
        ("dump without times", without_default().with(|it| it.facts.has_times = false), Doubt::NoTimes),
        ("new address", lost_slot().with(|it| it.facts.address = "other".to_owned()), moved),
        ("no address", lost_slot().with(|it| it.anchored.anchor.address.clear()), Doubt::BegunByPerson),
        ("no witness", lost_slot().with(|it| it.anchored.anchor.current.witnesses.clear()), Doubt::NoWitness),
        ("deleted rows", lost_slot().with(|it| it.anchored.anchor.lacks_rows = true), Doubt::DeletedRows),
        ("messages", lost_slot().with(|it| it.anchored.anchor.has_messages = true), Doubt::Messages),
        ("sixth recovery", lost_slot().with(|it| it.anchored.anchor.recoveries = 5), Doubt::RepeatedLoss),
    ] {
        assert_eq!(case.assess().doubts, [doubt], "{name}");
    }
}

#[test]
fn without_an_anchor_only_a_streamed_commit_bounds_the_gap() {
    let facts = lost_slot().facts;
    for (progress, time_ms, doubt) in [
        (facts.progress, NOW_MS - 1 - CLOCK_MARGIN_MS, Doubt::NoAnchor),
        (Some(Progress::recovering(&facts.server)), 0, Doubt::NoAnchor),
        (None, 0, Doubt::NoProgress),
    ] {
        let assessment = Facts { progress, ..lost_slot().facts }.assess(None);
        assert_eq!(assessment.bound.time_ms, time_ms);
        assert_eq!(assessment.doubts, [doubt]);
    }
}
