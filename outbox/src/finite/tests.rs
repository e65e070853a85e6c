use std::collections::BTreeMap;

use serde::Serialize;

use crate::{Error, Event};

#[derive(Serialize)]
struct Newtype(f64);

#[derive(Serialize)]
struct Pair(u8, f64);

#[derive(Serialize)]
struct Order {
    total: f64,
}

#[derive(Serialize)]
enum Amount {
    Newtype(f64),
    Tuple(u8, f64),
    Struct { total: f64 },
}

/// Creates an event for each place in which serde can have a number.
fn events_with(number: f64, single_precision: f32) -> Vec<Result<Event, Error>> {
    let event = || Event::new("order", 42, "OrderPlaced");
    vec![
        event().json(&number),
        event().json(&single_precision),
        event().json(&Some(number)),
        event().json(&vec![1.0, number]),
        event().json(&(i128::from(u64::MAX), "text", number)),
        event().json(&BTreeMap::from([("total", number)])),
        event().json(&Newtype(number)),
        event().json(&Pair(1, number)),
        event().json(&Order { total: number }),
        event().json(&Amount::Newtype(number)),
        event().json(&Amount::Tuple(1, number)),
        event().json(&Amount::Struct { total: number }),
    ]
}

#[test]
fn a_payload_with_a_number_that_is_not_finite_is_refused() {
    let numbers = [(f64::NAN, f32::NAN), (f64::INFINITY, f32::INFINITY), (f64::NEG_INFINITY, f32::NEG_INFINITY)];
    for (number, single_precision) in numbers {
        for result in events_with(number, single_precision) {
            let Err(Error::Json(cause)) = result else { panic!("{number} has become {result:?}") };
            assert!(cause.to_string().contains("JSON cannot represent"), "{cause}");
        }
    }
}

#[test]
fn a_payload_with_finite_numbers_is_accepted() {
    for result in events_with(f64::MAX, f32::MIN) {
        result.unwrap();
    }
}
