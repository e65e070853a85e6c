use super::*;

#[test]
fn steps_keep_their_order_and_every_second_round_reverses_the_sides() {
    let steps = [Step::new("a", &[Side::Pillion, Side::Kafka], 'a'), Step::new("b", &[Side::Null], 'b')];
    let mut turns = Vec::new();
    let measure = |load: &char, turn: &mut Turn<'_>| {
        turns.push(format!("{}{load} {}", turn.round, turn.side.name()));
        Ok(())
    };
    Runner::new(2, Results::default()).run(&steps, measure).unwrap();
    assert_eq!(turns, ["1a pillion", "1a kafka", "1b null", "2a kafka", "2a pillion", "2b null"]);
}
