use super::*;
use crate::load::Target;

#[test]
fn every_planned_command_parses() {
    let target = Target { bootstrap: "127.0.0.1:0".to_owned(), server_pid: Some(1) };
    for scale in [Scale::quick(), Scale::full()] {
        for plan in Phase::ALL.map(|phase| Plan::of(phase, &scale)).into_iter().chain([Plan::of_null(&scale)]) {
            for planned in plan.warm_up.iter().chain(&plan.loads) {
                Load::against(&target, &planned.command).unwrap();
            }
        }
    }
}
