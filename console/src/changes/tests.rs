use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::oneshot;

use super::*;

fn named(key: &str, user: u8, first_sent: Option<&str>) -> NamedChange {
    let identity = Identity { key: key.parse().unwrap(), user: Some([user; 32]), path: "/api/messages".to_owned() };
    NamedChange { identity, first_sent: first_sent.map(str::to_owned) }
}

/// Sends a change whose response is the number of changes that have run, including itself.
async fn send(changes: &Arc<Changes>, runs: &Arc<AtomicUsize>, change: NamedChange) -> (StatusCode, Bytes) {
    let runs = Arc::clone(runs);
    let work = async move { (runs.fetch_add(1, Ordering::SeqCst) + 1).to_string().into_response() };
    let response = changes.run_once(change, work).await;
    (response.status(), to_bytes(response.into_body(), usize::MAX).await.unwrap())
}

#[tokio::test]
async fn a_repetition_gets_the_first_response_unless_it_is_another_users() {
    let (changes, runs) = (Changes::new(), Arc::default());
    assert_eq!(send(&changes, &runs, named("a", 1, None)).await.1, "1");
    assert_eq!(send(&changes, &runs, named("a", 1, None)).await.1, "1");
    assert_eq!(send(&changes, &runs, named("b", 1, None)).await.1, "2");
    assert_eq!(send(&changes, &runs, named("a", 2, None)).await.1, "3");
}

#[tokio::test]
async fn a_change_runs_to_its_end_when_its_request_is_dropped() {
    let (changes, runs) = (Changes::new(), Arc::default());
    let (release, released) = oneshot::channel::<()>();
    let work = async { released.await.map(|()| "first").unwrap().into_response() };
    tokio::select! {
        biased;
        _ = changes.run_once(named("a", 1, None), work) => panic!("the change has not been released"),
        () = std::future::ready(()) => {}
    }
    release.send(()).unwrap();
    assert_eq!(send(&changes, &runs, named("a", 1, None)).await.1, "first");
}

#[tokio::test]
async fn a_repetition_runs_only_if_its_first_attempt_cannot_have_been_forgotten() {
    let (changes, runs) = (Changes::new(), Arc::default());
    let epoch = changes.epoch();
    assert_eq!(send(&changes, &runs, named("never arrived", 1, Some(&epoch))).await.1, "1");
    assert_eq!(send(&changes, &runs, named("other process", 1, Some("abc-0"))).await.0, StatusCode::CONFLICT);
    for number in 0..=CHANGES_MAX {
        send(&changes, &runs, named(&number.to_string(), 1, None)).await;
    }
    assert_eq!(changes.recent.lock().changes.len(), CHANGES_MAX);
    assert_eq!(send(&changes, &runs, named("never arrived", 1, Some(&epoch))).await.0, StatusCode::CONFLICT);
    assert_eq!(runs.load(Ordering::SeqCst), CHANGES_MAX + 2);
}
