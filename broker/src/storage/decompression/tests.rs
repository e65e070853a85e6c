use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;

fn within(milliseconds: u64) -> Instant {
    Instant::now() + Duration::from_millis(milliseconds)
}

#[test]
fn a_full_pool_refuses_at_the_deadline_until_the_bytes_are_dropped() {
    let pool = DecompressionPool::of(Some(400));
    let bytes = pool.reserve(usize::MAX, within(60_000)).unwrap().attach(Bytes::from_static(b"batch"));
    let slice = bytes.slice(1..);
    drop(bytes);
    assert_eq!(pool.reserve(1, within(5)).unwrap_err(), Busy);
    drop(slice);
    pool.reserve(300, within(60_000)).unwrap();
    assert_eq!([pool.should_warn(), pool.should_warn()], [true, false]);
}

#[test]
fn concurrent_reservations_never_exceed_the_capacity_and_all_get_their_turn() {
    let (pool, in_use) = (DecompressionPool::of(Some(400)), AtomicUsize::new(0));
    std::thread::scope(|scope| {
        for bytes in [1, 100, 100, 150, 200, 300] {
            let (pool, in_use) = (&pool, &in_use);
            scope.spawn(move || {
                for _ in 0..50 {
                    let _reservation = pool.reserve(bytes, within(60_000)).unwrap();
                    assert!(in_use.fetch_add(bytes, Ordering::SeqCst) + bytes <= pool.capacity());
                    std::thread::yield_now();
                    in_use.fetch_sub(bytes, Ordering::SeqCst);
                }
            });
        }
    });
}
