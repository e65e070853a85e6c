//! The number of problems of each kind.

use std::time::Instant;

use crate::exposition::{Exposition, Kind};
use crate::problems::{Severity, codes, list};
use crate::watched::Watched;

pub(super) fn write(exposition: &mut Exposition, watched: &Watched) {
    let problems = list(watched, Instant::now());
    let help = "Current problems. `pillion status` shows their causes and fixes.";
    let mut family = exposition.family(Kind::Gauge, "pillion_problems", help);
    for code in codes::ALL {
        for severity in [Severity::Critical, Severity::Warning] {
            let count = problems.iter().filter(|it| it.code == code.name && it.severity == severity).count();
            if count > 0 || severity == code.severity {
                family.series(&[("code", code.name), ("severity", severity.name())], count);
            }
        }
    }
}
